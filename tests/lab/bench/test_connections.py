"""A load's connections are ready when they are handed over, and cheap to open."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from raycons.lab.bench.harness.arena import Shape, throwaway_cluster
from raycons.lab.bench.harness.connections import MAX_OPENING, open_connections
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.cluster import connection
from raycons.runtime.cluster.settings import Protocol


@pytest.mark.usefixtures("ray_session")
@pytest.mark.parametrize("protocol", ["raft", "caspaxos"])
def test_each_connection_has_its_session_after_one_search_for_all(
    protocol: Protocol, monkeypatch: pytest.MonkeyPatch
) -> None:
    search, probe = AsyncMock(wraps=connection.find_members), AsyncMock(wraps=connection.probe)
    patient = ClientSettings(rediscovery_interval_s=60.0, attempt_timeout_s=60.0)
    monkeypatch.setattr(connection, "client_settings", lambda member: patient)
    count = MAX_OPENING + 2

    async def story() -> None:
        async with throwaway_cluster(Shape(replicas=1, protocol=protocol)) as cluster:
            monkeypatch.setattr(connection, "find_members", search)
            monkeypatch.setattr(connection, "probe", probe)
            async with open_connections(cluster, count) as handles:
                sessions = [handle.client._core.session for handle in handles]
                assert len({session.id for session in sessions if session}) == count
                assert (search.call_count, probe.call_count) == (1, 1)
            assert [handle for handle in handles if not handle.client.closed] == [cluster]

    asyncio.run(story())
