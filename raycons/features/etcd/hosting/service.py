"""Keeps an etcd gateway on every host with a member; a task of the cluster's supervisor.

It shares no lock with repair, so a gateway that hangs delays nothing else. Ray restarts a gateway
whose process has ended. This task follows members to other hosts, and changes the settings.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from typing import Any, Literal, NamedTuple

from raycons.config import WITH_A_LOG
from raycons.consensus.configuration import Configuration
from raycons.errors import ClusterError, OutcomeUnknown, RayconsError, Unavailable, Unsupported
from raycons.features.etcd.hosting.actor import (
    gateway_name,
    reload_gateway,
    run_gateway,
    running_gateways,
    stop_gateway,
    stop_gateways,
)
from raycons.features.etcd.hosting.gateway_config import (
    FIELD,
    GatewayConfig,
    GatewayHost,
    GatewayReport,
    gateway_config_of,
    gateway_hosts,
    newest_gateway_config,
)
from raycons.features.etcd.settings import EtcdSettings
from raycons.runtime.cluster.member_actors import PAUSE_S, STATUS_S, MemberActors
from raycons.runtime.cluster.reports import Statuses
from raycons.runtime.cluster.status import configuration_of, has_quorum, leader_status
from raycons.runtime.cluster.supervision.service import Service
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.ray_support.lookup import call_in_thread
from raycons.runtime.transport.contract import PeerId

log = logging.getLogger(__name__)

GatewayRequest = EtcdSettings | Literal[False] | None  # False: no gateways; None: as they are

RECONCILE_S = 2.0  # between two checks of the members and the gateways, if there are gateways


class _QuorumView(NamedTuple):
    """The members at a moment at which a quorum answers, so that one has the newest config."""

    actors: MemberActors
    configuration: Configuration
    statuses: Statuses


class GatewayService(Service):
    """The gateways of the cluster `name`, whose members `actors` returns; None: it has none now."""

    def __init__(self, name: str, actors: Callable[[], MemberActors | None]) -> None:
        self._name = name
        self._current_actors = actors
        self._turn = asyncio.Lock()
        self._load_config(None)
        self._task = asyncio.get_running_loop().create_task(self._reconcile_forever())

    def _load_config(self, actors: MemberActors | None) -> None:
        self.notes = ()  # about gateways that do not answer
        self._members = actors
        self._order = GatewayConfig()
        self._homes: dict[PeerId, GatewayHost] = {}  # also of members that are silent now
        self._actors: dict[str, Any] = {}
        self._were_awaited = False  # since the members started: all answered, or a start failed
        self._idle_with: list[PeerId] | None = None  # no gateways: these members need no check

    def learn(self, actors: MemberActors, statuses: Statuses) -> None:
        if actors is not self._members:
            self._load_config(actors)
        self._order = max(
            self._order, newest_gateway_config(statuses), key=lambda order: order.number
        )
        self._homes |= gateway_hosts(statuses)

    async def serve(self, wish: GatewayRequest, timeout_s: float) -> None:
        """Return once the gateways are as wished, and all of them listen.

        A program that has no wish, and finds the cluster running, waits for no gateway.

        Raises ClusterError if one does not listen, Unsupported if the cluster can have none, and
        Unavailable without a quorum: nothing was changed then. Raises OutcomeUnknown if too few
        members have confirmed a change.
        """
        if wish is None and (self._order.settings is None or self._were_awaited):
            return
        deadline = boottime() + timeout_s
        async with self._turn:
            while (group := await self._quorum_view()) is None:
                if boottime() >= deadline:
                    raise Unavailable.timed_out(
                        f"cluster {self._name!r} has no leader at present: try again"
                    )
                await asyncio.sleep(PAUSE_S)
            if wish is not None and (wish or None) != self._order.settings:
                await self._change(group, wish or None, deadline)
                return
            if wish:
                await self._reload(deadline)
            problems = await self._reconcile(group, self._order, deadline)
            self._were_awaited = True
            if problems:
                raise ClusterError(
                    f"{'; '.join(problems)}. Cluster {self._name!r} retries automatically; start "
                    "it with etcd=PORT for another port, or with etcd=False for none"
                )

    async def halt(self) -> None:
        """End the gateways, because the members are about to be stopped; the order stays."""
        async with self._turn:
            self._load_config(None)
            await stop_gateways(self._name)

    async def _change(
        self, group: _QuorumView, settings: EtcdSettings | None, deadline: float
    ) -> None:
        """Try the new settings first: members store only a config that has worked."""
        protocol = group.actors.cluster_spec.settings.protocol
        if settings is not None and protocol not in WITH_A_LOG:
            raise Unsupported(needs_log_error(protocol))
        order = GatewayConfig(self._order.number + 1, settings)
        await stop_gateways(self._name)
        if problems := await self._reconcile(group, order, deadline):
            await stop_gateways(self._name)
            await self._reconcile(group, self._order, deadline)
            raise ClusterError(
                f"{'; '.join(problems)}. The settings for etcd's protocol were not changed"
            )
        log.info("event=gateways-ordered cluster=%s order=%s", self._name, order.encoded())
        self._order, self._idle_with = order, None
        if not has_quorum(group.configuration, await self._distribute_config(group)):
            raise OutcomeUnknown(
                f"too few members of cluster {self._name!r} have stored the settings for etcd's "
                "protocol; the others get them once they respond, unless the cluster is stopped "
                "first"
            )

    async def _reload(self, deadline: float) -> None:
        """The settings are the same, but a password or a certificate may be new."""
        names = await call_in_thread(running_gateways, self._name)
        left_s = max(PAUSE_S, deadline - boottime())
        said = await asyncio.gather(*(reload_gateway(name, left_s) for name in names))
        if problems := [f"{name}: {why}" for name, why in zip(names, said, strict=True) if why]:
            raise ClusterError(f"gateways have not reloaded their files: {'; '.join(problems)}")

    # --- without being asked ----------------------------------------------------------------------

    async def _reconcile_forever(self) -> None:
        while True:
            await asyncio.sleep(RECONCILE_S)
            try:
                async with self._turn:
                    await self._reconcile_once()
            except RayconsError as error:
                log.warning("event=gateways-postponed cluster=%s error=%s", self._name, error)
            except Exception:
                log.exception("event=gateways-failed cluster=%s", self._name)

    async def _reconcile_once(self) -> None:
        actors = self._current_actors()
        if actors is None or (actors is self._members and actors.ids == self._idle_with):
            return
        group = await self._quorum_view()
        if group is None:
            return
        keeping = await self._distribute_config(group)
        await self._reconcile(group, self._order, boottime() + STATUS_S)
        if self._order.settings is None and keeping == group.statuses.keys():
            self._idle_with = sorted(keeping)

    async def _quorum_view(self) -> _QuorumView | None:
        actors = self._current_actors()
        if actors is None:
            return None
        statuses = await actors.statuses()
        self.learn(actors, statuses)
        view = leader_status(statuses)
        serving = [id for id, said in statuses.items() if said["state"] == "serving"]
        if view is None or not has_quorum(configuration_of(view), serving):
            return None
        return _QuorumView(actors, configuration_of(view), statuses)

    async def _distribute_config(self, group: _QuorumView) -> set[PeerId]:
        """Give the config to the members that lack it; returns those that have it."""
        order, statuses = self._order, group.statuses
        keeping = {id for id, said in statuses.items() if gateway_config_of(said) == order}
        lacking = [id for id, said in statuses.items() if id not in keeping and FIELD in said]
        kept = await asyncio.gather(
            *(group.actors.store_gateway_config(id, order.encoded()) for id in lacking)
        )
        return keeping | {id for id, has in zip(lacking, kept, strict=True) if has}

    # --- the actors -------------------------------------------------------------------------------

    async def _reconcile(
        self, group: _QuorumView, order: GatewayConfig, deadline: float
    ) -> tuple[str, ...]:
        """Start and end gateways, and wait until they listen; returns why some do not."""
        listed = group.configuration.ids
        running = await call_in_thread(running_gateways, self._name)
        self._actors = {name: each for name, each in self._actors.items() if name in running}
        if order.settings is None:
            needless = running
        elif listed <= self._homes.keys():
            needed = {self._name_at(order, self._homes[id]) for id in listed}
            needless = [name for name in running if name not in needed]
        else:  # a member has been silent since this supervisor started, and may be on any host
            needless = [name for name in running if not name.startswith(self._name_at(order))]
        await asyncio.gather(*map(stop_gateway, needless))
        problems: list[str] = []
        if order.settings is not None:
            homes = gateway_hosts(group.statuses)
            at = {home.address: home for id, home in homes.items() if id in listed}
            said = await asyncio.gather(
                *(self._ensure_gateway(group.actors, order, home, deadline) for home in at.values())
            )
            problems = [
                f"{address} is not serving etcd's protocol: {problem}"
                for address, problem in zip(at, said, strict=True)
                if problem
            ]
            self._were_awaited |= not problems
        self.notes = tuple(problems)
        return self.notes

    def _name_at(self, order: GatewayConfig, home: GatewayHost | None = None) -> str:
        """A gateway's name; without a `home`, what those of all hosts begin with."""
        return gateway_name(self._name, order.number, home.address if home else "")

    async def _ensure_gateway(
        self, actors: MemberActors, order: GatewayConfig, home: GatewayHost, deadline: float
    ) -> str:
        """Start the gateway of a host unless it exists; returns why it does not listen, or ""."""
        import ray

        assert order.settings is not None
        name = self._name_at(order, home)
        if name not in self._actors:
            self._actors[name] = await call_in_thread(
                run_gateway, name, home.node, actors.cluster_spec, order.settings
            )
        actor = self._actors[name]
        try:
            async with asyncio.timeout(max(PAUSE_S, deadline - boottime())):
                while True:
                    with contextlib.suppress(ray.exceptions.ActorUnavailableError):
                        report: GatewayReport = await actor.report.remote()
                        return report.problem
                    await asyncio.sleep(PAUSE_S)  # Ray restarts it
        except TimeoutError:
            return "its gateway is starting, paused or overloaded"
        except ray.exceptions.RayError as error:
            self._actors.pop(name, None)
            return f"its gateway has ended ({str(error).strip().splitlines()[-1]})"


def needs_log_error(protocol: str) -> str:
    """The error for a protocol that has no revisions."""
    return (
        f"etcd's protocol needs a total order of all changes, which {protocol} does not have: use "
        "a cluster with raft or multipaxos"
    )
