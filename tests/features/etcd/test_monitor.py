"""The status that a gateway reports agrees with its refusals."""

import asyncio
from types import SimpleNamespace
from typing import Any

from raycons.features.etcd.monitor import LeaderMonitor


def test_the_status_names_no_leader_while_none_answers() -> None:
    async def inspect(member: int, timeout_s: float | None) -> dict[str, Any]:
        return {"id": 5, "leader": 1}  # as a replica with separate roles, also without a quorum

    client = SimpleNamespace(reachable=[5], inspect=inspect)
    store = SimpleNamespace(client=client, leaderless=asyncio.Event())
    monitor = LeaderMonitor(store, SimpleNamespace(member=5))
    assert asyncio.run(monitor.status()) == {"id": 5, "leader": 1}
    store.leaderless.set()
    assert asyncio.run(monitor.status()) == {"id": 5, "leader": 0}
