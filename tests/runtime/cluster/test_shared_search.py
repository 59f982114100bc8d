"""The clients of a process share their searches for the members. Ray is simulated here."""

import asyncio
from itertools import pairwise
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from raycons.errors import ClusterLost, Unavailable
from raycons.runtime.cluster import connection, search_backoff
from raycons.runtime.cluster.connection import ClusterLocator, search_members
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.transport import fallback_client
from raycons.runtime.transport.contract import Address
from tests.runtime.transport.test_fallback import Way

SPEC = ClusterSpec(name="prod", uuid="u", secret=b"s", settings=ClusterSettings())

Searches = list[asyncio.Future[Any]]


@pytest.fixture
def searches(monkeypatch: pytest.MonkeyPatch) -> Searches:
    """The searches that have reached Ray; the test completes them."""
    begun: Searches = []

    async def find(*_: object) -> Any:
        begun.append(asyncio.Future())
        return await begun[-1]

    monkeypatch.setattr(connection, "find_live_members", find)
    monkeypatch.setattr(connection, "_search_backoff", search_backoff.SearchBackoff())
    return begun


async def settle() -> None:
    for _ in range(5):
        await asyncio.sleep(0)


def test_a_hundred_clients_ask_ray_once_and_nothing_is_cached(searches: Searches) -> None:
    async def story() -> None:
        for number in (1, 2):
            calls = (ClusterLocator(SPEC).find_addresses() for _ in range(100))
            waiting = asyncio.gather(*calls, return_exceptions=True)
            await settle()
            assert len(searches) == number
            searches[-1].set_exception(ClusterLost(f"search {number}"))
            assert {str(error) for error in await waiting} == {f"search {number}"}

    asyncio.run(story())


@pytest.mark.parametrize("other", [{"name": "test"}, {"uuid": "v"}, {"secret": b""}])
def test_clients_that_accept_different_members_search_separately(
    searches: Searches, other: dict[str, Any]
) -> None:
    async def story() -> None:
        both = asyncio.gather(search_members(SPEC), search_members(replace(SPEC, **other)))
        await settle()
        for id, search in enumerate(searches):
            search.set_result({id: None})
        assert [list(found) for found in await both] == [[0], [1]]

    asyncio.run(story())


def test_a_search_outlives_its_first_client_but_not_its_last(searches: Searches) -> None:
    async def story() -> None:
        first, last = (asyncio.create_task(search_members(SPEC)) for _ in range(2))
        await settle()
        first.cancel()
        await settle()
        assert not searches[0].done()
        last.cancel()
        later = asyncio.create_task(search_members(SPEC))
        await settle()
        assert searches[0].cancelled()
        searches[1].set_result({})
        assert await later == {}

    asyncio.run(story())


def test_a_process_backs_off_with_jitter_while_the_members_are_down(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now, searched_at, found_at = 0.0, [], []

    async def find(*_: object) -> Any:
        searched_at.append(now)
        if now < 30:
            raise Unavailable("they are down")
        found_at.append(now)
        return {}

    async def story() -> None:
        nonlocal now
        while not found_at:
            now += 0.02
            [result] = await asyncio.gather(search_members(SPEC), return_exceptions=True)
            assert found_at or str(result) == "they are down"

    monkeypatch.setattr(connection, "find_live_members", find)
    monkeypatch.setattr(connection, "_search_backoff", search_backoff.SearchBackoff())
    monkeypatch.setattr(search_backoff, "monotonic", lambda: now)
    asyncio.run(story())
    pauses = [round(later - earlier, 2) for earlier, later in pairwise(searched_at)]
    assert len(pauses) <= 35  # of 1,500 calls
    assert pauses[0] < 0.2
    assert max(pauses) < 2.1
    assert len(set(pauses[5:])) > 2


def test_clients_share_the_wait_for_a_member_and_do_not_fall_back_meanwhile(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    lookups, calls = [], Way("call", [])

    async def find_none(*_: object) -> Any:
        lookups.append(None)
        return {}

    async def refuses(at: Address) -> bool:
        return False

    async def story() -> None:
        clients = [connection._fallback_transport(SPEC, Mock()) for _ in range(100)]
        for client in clients:
            client.update_addresses({1: Address("host", 1)})
            await settle()
        assert (len(lookups), calls.known) == (1, set())
        for client in clients:
            await client.close()

    monkeypatch.setattr(fallback_client, "GRACE_S", 0.0)
    monkeypatch.setattr(connection, "pause_s", lambda failures: 3600.0)
    monkeypatch.setattr(connection, "find_members", find_none)
    monkeypatch.setattr(connection, "_accepts_connections", refuses)
    monkeypatch.setattr(connection, "_tcp_transport", lambda *_: Way("socket", []))
    monkeypatch.setattr(connection, "_actor_transport", lambda *_: calls)
    asyncio.run(story())
