"""A simulated proxy leader. No invariant watches it: its errors show at the other members."""

from collections import deque
from random import Random

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.simulation.environment.network import Network
from raycons.lab.simulation.processes.member_process import GROUP, EventCounter, MemberProcess
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import World
from raycons.runtime.member.proxy_engine import ProxyEngine
from raycons.runtime.state_machines.contract import Machine, State
from raycons.runtime.store.contract import Batch


class VirtualProxy(MemberProcess):
    """One proxy leader's process and disk."""

    engine: ProxyEngine | None  # type: ignore[assignment]  # another one, behind the same ports
    is_leader = False
    replica = None
    slow_heartbeats = 0

    def __init__(
        self,
        id: ReplicaId,
        world: World,
        network: Network,
        scenario: Scenario,
        counted: EventCounter,
    ) -> None:
        super().__init__(
            id, world, network, scenario, _unused_machine_factory, counted, duty=Duty.PROXY
        )
        self.earlier: deque[tuple[int, Batch]] = deque()
        self.logged_configurations: list[tuple[Index, Configuration]] = []

    def create(self, configuration: Configuration) -> None:
        """Create the store of a new proxy leader, which connects from now on."""
        self.bootstrap(configuration)
        self._network.add(self)

    def _open_engine(self, random: Random) -> ProxyEngine:  # type: ignore[override]
        return ProxyEngine(group=GROUP, store=self.disk, ports=self, version=self._scenario.version)

    @property
    def is_healthy(self) -> bool:
        """Whether the member is in service and its disk undamaged."""
        return not (self.destroyed or self.disk.is_corrupt)


def _unused_machine_factory(state: State) -> Machine:
    raise NotImplementedError
