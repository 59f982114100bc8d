"""The pages for probes and for Prometheus, with etcd's names."""

import contextlib
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import partial
from urllib.parse import parse_qs

from raycons.errors import RayconsError
from raycons.features.etcd.hub import WatchHub
from raycons.features.etcd.identity import CLUSTER_VERSION, VERSION, GatewayIdentity
from raycons.features.etcd.monitor import LeaderMonitor
from raycons.features.etcd.server.contract import HttpPage
from raycons.features.etcd.server.json_messages import dumps
from raycons.features.etcd.store import EtcdStore
from raycons.runtime.system.own import resident_bytes
from raycons.version import __version__

_HEALTH_S = 2.0
_METRICS_S = 1.0
_NO_LEADER = "RAFT NO LEADER"
_JSON, _TEXT = "application/json", "text/plain; version=0.0.4; charset=utf-8"

_Check = Callable[[], Awaitable[str]]  # returns why it fails; "": it passes


@dataclass
class HttpEndpoints:
    """The pages of one gateway."""

    store: EtcdStore
    identity: GatewayIdentity
    monitor: LeaderMonitor
    hub: WatchHub
    started: dict[str, list[int]]  # counts the calls of each method, by its path

    def by_path(self) -> dict[str, Callable[[str], Awaitable[HttpPage]]]:
        """For `Routes`."""
        pages: dict[str, Callable[[str], Awaitable[HttpPage]]] = {
            "/version": self._version,
            "/health": self._health,
            "/metrics": self._metrics,
        }
        probes: dict[str, dict[str, _Check]] = {
            "/livez": {"serializable_read": _passes},  # a restart of the gateway helps no member
            "/readyz": {
                "data_corruption": _passes,  # a member stops if its data is corrupt
                "serializable_read": self._member_answers,
                "linearizable_read": self._leader_answers,
            },
        }
        for path, checks in probes.items():
            pages[path] = partial(_probe, checks)
            pages |= {f"{path}/{name}": partial(_probe, {name: checks[name]}) for name in checks}
        return pages

    async def _version(self, query: str) -> HttpPage:
        versions = {"etcdserver": VERSION, "etcdcluster": CLUSTER_VERSION, "raycons": __version__}
        return HttpPage(200, _JSON, dumps(versions))

    async def _health(self, query: str) -> HttpPage:
        options = parse_qs(query)
        reason = "" if options.get("serializable") == ["true"] else await self._leader_answers()
        needs_room = "NOSPACE" not in options.get("exclude", ())
        reason = reason or await self._member_answers(needs_room=needs_room)
        body = dumps({"health": "false" if reason else "true", "reason": reason})
        return HttpPage(503 if reason else 200, _JSON, body)

    async def _leader_answers(self) -> str:
        if self.store.leaderless.is_set():
            return _NO_LEADER
        try:
            await self.store.revision(_HEALTH_S)
        except RayconsError:
            return _NO_LEADER
        return ""

    async def _member_answers(self, *, needs_room: bool = False) -> str:
        try:
            status = await self.monitor.status(_HEALTH_S)
        except RayconsError:
            return _NO_LEADER
        return "ALARM NOSPACE" if needs_room and status.get("refuses_data") else ""

    async def _metrics(self, query: str) -> HttpPage:
        leader = self.store.client.leader
        gauges = {
            f'etcd_server_version{{server_version="{VERSION}"}}': 1,
            "etcd_server_has_leader": 0,
            "etcd_server_is_leader": int(leader == self.identity.member),
            "process_resident_memory_bytes": resident_bytes(),
            "etcd_debugging_mvcc_watcher_total": self.hub.watchers,
        }
        if self.store.client.reachable:
            with contextlib.suppress(RayconsError):
                status = await self.monitor.status(_METRICS_S)
                revision = await self.store.known_revision()
                gauges["etcd_server_has_leader"] = int(bool(status["leader"]))
                gauges["etcd_server_proposals_committed_total"] = status["commit"]
                gauges["etcd_server_proposals_applied_total"] = status["applied"]
                gauges["etcd_mvcc_db_total_size_in_bytes"] = status["store_bytes"]
                gauges["etcd_debugging_mvcc_current_revision"] = revision
        lines = [f"# TYPE {name.partition('{')[0]} gauge\n{name} {n}" for name, n in gauges.items()]
        lines.append("# TYPE grpc_server_started_total counter")
        for path, (count,) in self.started.items():
            _, service, method = path.split("/")
            labels = f'grpc_method="{method}",grpc_service="{service}"'
            lines.append(f"grpc_server_started_total{{{labels}}} {count}")
        return HttpPage(200, _TEXT, "\n".join((*lines, "")).encode())


async def _passes() -> str:
    return ""


async def _probe(checks: Mapping[str, _Check], query: str) -> HttpPage:
    """It lists the checks if one fails, or with `verbose`; `exclude` leaves one out."""
    options = parse_qs(query, keep_blank_values=True)
    excluded = options.get("exclude", ())
    reasons = {name: await check() for name, check in checks.items() if name not in excluded}
    listed = "".join(
        f"[-]{name} failed: {reason}\n" if reason else f"[+]{name} ok\n"
        for name, reason in reasons.items()
    )
    if any(reasons.values()):
        return HttpPage(503, _TEXT, listed.encode())
    return HttpPage(200, _TEXT, f"{listed if 'verbose' in options else ''}ok\n".encode())
