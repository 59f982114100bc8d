"""The supervisor's actor: each cluster has one, so two concurrent `start`s cannot both create it.

The cluster serves without its supervisor; only repair waits.
"""

from collections.abc import Collection

from raycons.features.api.metrics import MetricsService
from raycons.features.autostart import Autostart
from raycons.features.etcd.hosting.service import GatewayRequest, GatewayService
from raycons.features.queues.service import TickerService
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.settings import COMPARED, ClusterSettings
from raycons.runtime.cluster.supervision.initial_state import InitialState
from raycons.runtime.store.host import default_root
from raycons.runtime.transport.contract import PeerId

# What the features do in the supervisor, in the order in which they are halted.
SERVICES = (Autostart, TickerService, MetricsService, GatewayService)


class Supervisor:
    """The Ray actor; it only forwards, because Ray pickles an actor's class by value."""

    def __init__(self, name: str) -> None:
        from raycons.runtime.cluster.supervision.supervising import SupervisorLoop
        from raycons.runtime.member.monitoring.logs import log_to_file
        from raycons.runtime.member.ray_support.naming import supervisor_name
        from raycons.runtime.member.ray_support.raylet import exit_with_raylet

        log_to_file(supervisor_name(name))
        exit_with_raylet()
        self._supervising = SupervisorLoop(name, SERVICES)

    async def start(
        self, settings: ClusterSettings, timeout_s: float, asked: Collection[str] = COMPARED
    ) -> ClusterSpec:
        """Create, resume or find the cluster."""
        return await self._supervising.start(settings, timeout_s, asked)

    async def restore(
        self, settings: ClusterSettings, timeout_s: float, seed: InitialState
    ) -> ClusterSpec:
        """Create the cluster from a backup."""
        return await self._supervising.restore(settings, timeout_s, seed)

    async def resume(
        self, settings: ClusterSettings, timeout_s: float, asked: Collection[str]
    ) -> ClusterSpec:
        """Resume or find the cluster, for its archiver; raises ClusterNotFound if there is none."""
        return await self._supervising.start(settings, timeout_s, asked, may_create=False)

    async def found(
        self, settings: ClusterSettings, timeout_s: float, uuid: str, seed: InitialState
    ) -> ClusterSpec:
        """Create members with this identity, for the archiver."""
        return await self._supervising.found(settings, timeout_s, uuid, seed)

    async def serve_etcd(self, wish: GatewayRequest, timeout_s: float) -> None:
        """Start, change or end the gateways for etcd's protocol."""
        await self._supervising.service(GatewayService).serve(wish, timeout_s)

    async def add_member(self, timeout_s: float) -> PeerId:
        """Add a voter."""
        return await self._supervising.add_member(timeout_s)

    async def remove_member(self, id: PeerId, timeout_s: float) -> None:
        await self._supervising.remove_member(id, timeout_s)

    async def notes(self) -> tuple[str, ...]:
        """The repairs that are in progress or wait."""
        return self._supervising.notes()

    async def waits_for(self) -> str:
        """What a start waits for; "": there is none."""
        return self._supervising.waits_for

    async def default_root(self) -> str:
        """The default data root of this Ray's members."""
        return str(default_root())

    async def halt(self) -> None:
        await self._supervising.halt()
