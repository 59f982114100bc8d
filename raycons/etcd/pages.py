"""The pages for probes and for Prometheus, with etcd's names."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from urllib.parse import parse_qs

from raycons.errors import RayconsError
from raycons.etcd.hub import Hub
from raycons.etcd.identity import CLUSTER_VERSION, VERSION, Identity
from raycons.etcd.maintenance import Maintenance
from raycons.etcd.server.contract import Page
from raycons.etcd.store import NOW, Store
from raycons.member.footprint import resident_bytes
from raycons.version import __version__

_HEALTH_S = 2.0
_JSON, _TEXT = "application/json", "text/plain; version=0.0.4; charset=utf-8"


class Pages:
    """`started` counts the calls of each method, by its path."""

    def __init__(
        self,
        store: Store,
        identity: Identity,
        maintenance: Maintenance,
        hub: Hub,
        started: dict[str, list[int]],
    ) -> None:
        self._store = store
        self._identity = identity
        self._maintenance = maintenance
        self._hub = hub
        self._started = started

    def by_path(self) -> dict[str, Callable[[str], Awaitable[Page]]]:
        """For `Routes`."""
        return {
            "/version": self._version,
            "/health": self._health,
            "/livez": self._live,
            "/readyz": self._ready,
            "/metrics": self._metrics,
        }

    async def _version(self, query: str) -> Page:
        versions = {"etcdserver": VERSION, "etcdcluster": CLUSTER_VERSION, "raycons": __version__}
        return Page(200, _JSON, _compact(versions))

    async def _health(self, query: str) -> Page:
        options = parse_qs(query)
        reason = await self._trouble(
            serializable=options.get("serializable") == ["true"],
            needs_room="NOSPACE" not in options.get("exclude", ()),
        )
        body = _compact({"health": "false" if reason else "true", "reason": reason})
        return Page(503 if reason else 200, _JSON, body)

    async def _live(self, query: str) -> Page:
        return Page(200, _TEXT, b"ok\n")

    async def _ready(self, query: str) -> Page:
        reason = await self._trouble(serializable=False, needs_room=False)
        return Page(503 if reason else 200, _TEXT, f"{reason or 'ok'}\n".encode())

    async def _trouble(self, *, serializable: bool, needs_room: bool) -> str:
        try:
            if not serializable:
                await self._store.revision(_HEALTH_S)
            status = await self._maintenance.inspect()
        except RayconsError:
            return "RAFT NO LEADER"
        return "ALARM NOSPACE" if needs_room and status.get("refuses_data") else ""

    async def _metrics(self, query: str) -> Page:
        leader = self._store.client.leader
        gauges = {
            f'etcd_server_version{{server_version="{VERSION}"}}': 1,
            "etcd_server_has_leader": 0,
            "etcd_server_is_leader": int(leader == self._identity.member),
            "process_resident_memory_bytes": resident_bytes(),
            "etcd_debugging_mvcc_watcher_total": self._hub.watchers,
        }
        if self._store.client.reachable:
            try:
                status = await self._maintenance.inspect()
                found = await self._store.show(NOW, serializable=True)
            except RayconsError:
                pass
            else:
                gauges["etcd_server_has_leader"] = int(bool(status["leader"]))
                gauges["etcd_server_proposals_committed_total"] = status["commit"]
                gauges["etcd_server_proposals_applied_total"] = status["applied"]
                gauges["etcd_mvcc_db_total_size_in_bytes"] = status["store_bytes"]
                gauges["etcd_debugging_mvcc_current_revision"] = found.revision
        lines = [f"# TYPE {name.partition('{')[0]} gauge\n{name} {n}" for name, n in gauges.items()]
        lines.append("# TYPE grpc_server_started_total counter")
        for path, (count,) in self._started.items():
            _, service, method = path.split("/")
            labels = f'grpc_method="{method}",grpc_service="{service}"'
            lines.append(f"grpc_server_started_total{{{labels}}} {count}")
        return Page(200, _TEXT, "\n".join((*lines, "")).encode())


def _compact(fields: dict[str, str]) -> bytes:
    return json.dumps(fields, separators=(",", ":")).encode()
