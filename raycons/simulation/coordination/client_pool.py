"""All clients of a run that share locks, with their model and referee; most seeds have none."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from raycons.consensus.quorum import ReplicaId
from raycons.machines.contract import Command
from raycons.machines.kv.machine import KeyValueMachine
from raycons.simulation.checks.contract import Watch
from raycons.simulation.checks.history import KEY_VALUE, History
from raycons.simulation.checks.observer import watch
from raycons.simulation.checks.oracle import Oracle
from raycons.simulation.coordination.lease_checker import Referee
from raycons.simulation.coordination.lock_clients import FIRST, GRACE_S, Contender
from raycons.simulation.coordination.model import CoordinationOracle
from raycons.simulation.coordination.queue_checker import Auditor
from raycons.simulation.coordination.queue_model import QueueOracle
from raycons.simulation.coordination.queue_producer import QUEUE
from raycons.simulation.environment.discovery import Listed
from raycons.simulation.environment.network import Network
from raycons.simulation.scenario import Scenario
from raycons.simulation.world import World


class Sharers:
    """Creates the clients, and the model that checks their answers."""

    def __init__(
        self, world: World, network: Network, scenario: Scenario, invariants: Watch
    ) -> None:
        self.clients: list[Contender] = []
        self._world, self._network, self._scenario = world, network, scenario
        self._oracle: CoordinationOracle | None = None
        max_value_bytes = scenario.key_value.max_value_bytes
        if scenario.sharing is None:
            self.history = History(invariants, Oracle(max_value_bytes))
            return
        self._referee = Referee(world, network, scenario, GRACE_S)
        self._oracle = QueueOracle(max_value_bytes, self._referee)
        self._auditor = Auditor(QUEUE) if scenario.sharing.queues else None
        self._referee.granted = self._oracle.granted
        self.history = History(invariants, self._oracle)

    def join(self, members: Mapping[ReplicaId, Listed]) -> list[Contender]:
        """Create the clients of a group."""
        sharing = self._scenario.sharing
        if sharing is not None:
            self.clients = [
                Contender(
                    FIRST - number,
                    self._world,
                    self._network,
                    self._scenario,
                    members,
                    self.history,
                    self._referee,
                )
                for number in range(sharing.clients)
            ]
        return self.clients

    def watch(self, machine: KeyValueMachine) -> None:
        """Check a replica's state machine: its answers, and who holds and waits for each name."""
        if self._oracle is None:
            watch(machine, KEY_VALUE, self.history)
        else:
            watch(
                machine, KEY_VALUE, _Spectator(machine, self.history, self._oracle, self._auditor)
            )

    @property
    def ttl_s(self) -> float:
        """The time to live of the clients' leases."""
        return 0.0 if self._scenario.sharing is None else self._scenario.sharing.ttl_s

    def keep(self) -> None:
        """Have every client claim and keep a name of its own from now on."""
        for client in self.clients:
            client.hands[0].keep()

    @property
    def all_hold(self) -> bool:
        """Whether every client holds a claim."""
        return all(client.hands[0].holds for client in self.clients)

    def counts(self) -> Counter[str]:
        """The number of each kind of event that only these clients cause."""
        return Counter() if self._oracle is None else self._oracle.counts


class _Spectator:
    """Observes one replica's state machine, and also queries it."""

    def __init__(
        self,
        machine: KeyValueMachine,
        history: History,
        oracle: CoordinationOracle,
        auditor: Auditor | None,
    ) -> None:
        self._machine = machine
        self._history = history
        self._oracle = oracle
        self._auditor = auditor

    def witnessed(self, place: str, command: Command, answer: bytes) -> None:
        """See Witness."""
        if self._auditor is not None:
            self._auditor.applied(command, self._machine.query)
        before = self._oracle.last
        self._history.witnessed(place, command, answer)
        if self._oracle.last != before:  # this replica is the first to apply the command
            self._oracle.compare(self._machine.query)
