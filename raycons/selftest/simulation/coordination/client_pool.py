"""All clients of a run that share locks, with their model and lease checker; most seeds have
none.
"""

from collections import Counter
from collections.abc import Mapping

from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.environment.discovery import ListedProcess
from raycons.lab.simulation.environment.network import Network
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import World
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv.machine import KeyValueMachine
from raycons.selftest.simulation.checks.contract import ProtocolInvariants
from raycons.selftest.simulation.checks.history import KEY_VALUE, HistoryChecker
from raycons.selftest.simulation.checks.observer import observe_commands
from raycons.selftest.simulation.checks.oracle import Oracle
from raycons.selftest.simulation.coordination.lease_checker import LeaseChecker
from raycons.selftest.simulation.coordination.lock_clients import (
    FIRST_ENDPOINT,
    GRACE_S,
    LockClient,
)
from raycons.selftest.simulation.coordination.model import CoordinationOracle
from raycons.selftest.simulation.coordination.queue_checker import QueueChecker
from raycons.selftest.simulation.coordination.queue_model import QueueOracle
from raycons.selftest.simulation.coordination.queue_producer import QUEUE


class LockClientPool:
    """Creates the clients, and the model that checks their answers."""

    def __init__(
        self, world: World, network: Network, scenario: Scenario, invariants: ProtocolInvariants
    ) -> None:
        self.clients: list[LockClient] = []
        self._world, self._network, self._scenario = world, network, scenario
        self._oracle: CoordinationOracle | None = None
        max_value_bytes = scenario.key_value.max_value_bytes
        if scenario.sharing is None:
            self.history = HistoryChecker(invariants, Oracle(max_value_bytes))
            return
        self._lease_checker = LeaseChecker(world, network, scenario, GRACE_S)
        self._oracle = QueueOracle(max_value_bytes, self._lease_checker)
        self._queue_checker = QueueChecker(QUEUE) if scenario.sharing.queues else None
        self._lease_checker.granted = self._oracle.granted
        self.history = HistoryChecker(invariants, self._oracle)

    def create_clients(self, members: Mapping[ReplicaId, ListedProcess]) -> list[LockClient]:
        """Create the clients of a group."""
        sharing = self._scenario.sharing
        if sharing is not None:
            self.clients = [
                LockClient(
                    FIRST_ENDPOINT - number,
                    self._world,
                    self._network,
                    self._scenario,
                    members,
                    self.history,
                    self._lease_checker,
                )
                for number in range(sharing.clients)
            ]
        return self.clients

    def observe(self, machine: KeyValueMachine) -> None:
        """Check a replica's state machine: its answers, and who holds and waits for each name."""
        if self._oracle is None:
            observe_commands(machine, KEY_VALUE, self.history)
        else:
            observe_commands(
                machine,
                KEY_VALUE,
                _MachineProbe(machine, self.history, self._oracle, self._queue_checker),
            )

    @property
    def ttl_s(self) -> float:
        """The time to live of the clients' leases."""
        return 0.0 if self._scenario.sharing is None else self._scenario.sharing.ttl_s

    def hold_forever(self) -> None:
        """Have every client claim and keep a name of its own from now on."""
        for client in self.clients:
            client.callers[0].hold_forever()

    @property
    def all_hold(self) -> bool:
        """Whether every client holds a claim."""
        return all(client.callers[0].holds for client in self.clients)

    def counts(self) -> Counter[str]:
        """The number of each kind of event that only these clients cause."""
        return Counter() if self._oracle is None else self._oracle.counts


class _MachineProbe:
    """Observes one replica's state machine, and also queries it."""

    def __init__(
        self,
        machine: KeyValueMachine,
        history: HistoryChecker,
        oracle: CoordinationOracle,
        queue_checker: QueueChecker | None,
    ) -> None:
        self._machine = machine
        self._history = history
        self._oracle = oracle
        self._queue_checker = queue_checker

    def on_command(self, origin: str, command: Command, answer: bytes) -> None:
        if self._queue_checker is not None:
            self._queue_checker.on_applied(command, self._machine.query)
        before = self._oracle.last
        self._history.on_command(origin, command, answer)
        if self._oracle.last != before:  # this replica is the first to apply the command
            self._oracle.compare(self._machine.query)
