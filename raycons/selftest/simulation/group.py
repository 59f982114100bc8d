"""A simulated group and its members, under any protocol."""

from collections import Counter, deque
from typing import Any, NoReturn

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.environment.network import EndpointId, Network
from raycons.lab.simulation.processes.member_process import MakeMachine, MemberProcess
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import World
from raycons.runtime.store.contract import Batch
from raycons.selftest.simulation.rare_events import COUNTED_REASONS


class Group:
    """What the members, the clients and the nemesis of a run share."""

    def __init__(self, world: World, scenario: Scenario, events: Counter[str]) -> None:
        self.world = world
        self.scenario = scenario
        self.network = Network(world, world.random("network"), scenario.weather, scenario.rtt_s)
        self.members: dict[ReplicaId, Any] = {}  # all that ever existed
        self.for_clients = world, self.network, scenario, self.members  # see `ClientProcess`
        self._events = events

    def count_event(self, name: str, fields: dict[str, Any]) -> None:
        if name == "role-changed":
            self._events[f"became-{fields['role']}"] += 1
            if fields["reason"] in COUNTED_REASONS:
                self._events[f"because {fields['reason']}"] += 1
        else:
            self._events[name] += 1


def _no_machine(state: object) -> NoReturn:
    raise AssertionError("this member has no replicated state machine")


class GroupMember(MemberProcess):
    """A member's process and disk; with an `address`, an impostor, whose events don't count."""

    def __init__(
        self,
        id: ReplicaId,
        group: Group,
        make_machine: MakeMachine = _no_machine,
        duty: Duty = Duty.ALL,
        address: EndpointId | None = None,
    ) -> None:
        counted = group.count_event if address is None else lambda name, fields: None
        world, network, scenario = group.world, group.network, group.scenario
        super().__init__(id, world, network, scenario, make_machine, counted, address, duty)
        self.doubtful = False  # its disk has lost synced data: no quorum may count on it
        # Copies of the store as earlier incarnations left it, the newest last.
        self.earlier: deque[tuple[int, Batch]] = deque(maxlen=3)

    def create(self, configuration: Configuration) -> None:
        """Make the store of a fresh replica, which connects from now on."""
        self.bootstrap(configuration)
        self._network.add(self)

    def crash(self) -> None:
        if self.running:
            super().crash()
            if "impostor" in self._scenario.rates and self.address == self.id:
                self.earlier.append((self.greeting.incarnation, self.disk.as_batch()))

    @property
    def is_healthy(self) -> bool:
        """Whether the member is in service and its disk undamaged."""
        return not (self.destroyed or self.disk.is_corrupt or self.doubtful)

    @property
    def is_leader(self) -> bool:
        """Whether it considers itself the leader."""
        return False
