"""All clients of a run that share locks, with their model and their checks."""

from typing import Any

from raycons.lab.simulation.lock_scenario import LockScenario
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv.machine import KeyValueMachine
from raycons.selftest.simulation.checks.common import ProtocolInvariants
from raycons.selftest.simulation.checks.history import HistoryChecker
from raycons.selftest.simulation.coordination.lease_checker import LeaseChecker
from raycons.selftest.simulation.coordination.lock_clients import (
    FIRST_ENDPOINT,
    GRACE_S,
    LockClient,
)
from raycons.selftest.simulation.coordination.queue_checker import QueueChecker
from raycons.selftest.simulation.coordination.queue_model import QueueOracle
from raycons.selftest.simulation.coordination.queue_producer import QUEUE
from raycons.selftest.simulation.group import Group


class LockClientPool:
    """Creates the clients, and the model that checks their answers."""

    def __init__(
        self, group: Group, sharing: LockScenario, invariants: ProtocolInvariants[Any]
    ) -> None:
        self.clients: list[LockClient] = []
        self.ttl_s = sharing.ttl_s  # of the clients' leases
        self._group, self._size = group, sharing.clients
        self._lease_checker = LeaseChecker(group.world, group.network, group.scenario, GRACE_S)
        self.oracle = QueueOracle(group.scenario.key_value.max_value_bytes, self._lease_checker)
        self._queue_checker = QueueChecker(QUEUE) if sharing.queues else None
        self._lease_checker.granted = self.oracle.granted
        self.history = HistoryChecker(invariants, self.oracle)

    def create_clients(self) -> list[LockClient]:
        """Create the clients, once the group has members."""
        self.clients = [
            LockClient(FIRST_ENDPOINT - number, self._group, self.history, self._lease_checker)
            for number in range(self._size)
        ]
        return self.clients

    def on_command(
        self, machine: KeyValueMachine, place: str, command: Command, answer: bytes
    ) -> None:
        """Check a replica's state machine: its answer, and who holds and waits for each name."""
        if self._queue_checker is not None:
            self._queue_checker.on_applied(command, machine.query)
        before = self.oracle.last
        self.history.on_command(place, command, answer)
        if self.oracle.last != before:  # this replica is the first to apply the command
            self.oracle.compare(machine.query)

    def hold_forever(self) -> None:
        """Have every client claim and keep a name of its own from now on."""
        for client in self.clients:
            client.callers[0].hold_forever()

    @property
    def all_hold(self) -> bool:
        return all(client.callers[0].holds for client in self.clients)
