"""The clients of a process share their searches for the members. Ray is simulated here."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from raycons.cluster import connection
from raycons.cluster.connection import ClusterLocator, search_members
from raycons.cluster.member_actors import ClusterSpec
from raycons.cluster.settings import ClusterSettings
from raycons.errors import ClusterLost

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
