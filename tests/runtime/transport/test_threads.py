"""A lookup that hangs in a Ray that the process has left holds up no client."""

import asyncio
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from raycons.errors import Unavailable
from raycons.runtime.cluster import connection
from raycons.runtime.member.ray_support import rediscovery
from raycons.runtime.transport import threads
from tests.waiting import eventually

from .test_actor import Play
from .test_actor_streams import Process


class DeadHead:
    """Answers no lookup until `answering` is set."""

    def __init__(self) -> None:
        self.connection, self.checks = b"old", 0
        self.asked, self.answering = threading.Event(), threading.Event()

    def connection_id(self) -> bytes:
        self.checks += 1
        return self.connection

    def look_up(self, name: object) -> object:
        self.asked.set()
        self.answering.wait(300)
        return name

    async def leave_during_lookup(self) -> None:
        assert await asyncio.to_thread(self.asked.wait, 30)
        self.connection = b"new"


@pytest.fixture
def head(monkeypatch: pytest.MonkeyPatch) -> Iterator[DeadHead]:
    head = DeadHead()
    monkeypatch.setattr(threads, "ray_connection_id", head.connection_id)
    monkeypatch.setattr(threads, "CHECK_S", 0.001)
    yield head
    head.answering.set()


def test_a_lookup_waits_for_a_head_that_returns(head: DeadHead) -> None:
    async def story() -> None:
        lookup = asyncio.create_task(threads.call_while_connected(head.look_up, "member"))
        await asyncio.to_thread(eventually, lambda: head.checks > 10)
        head.answering.set()
        assert await lookup == "member"

    asyncio.run(story())


def test_a_search_ends_when_the_process_leaves_its_ray(
    head: DeadHead, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        search = asyncio.create_task(rediscovery.find_members("prod", "", [1]))
        await head.leave_during_lookup()
        assert await asyncio.wait_for(search, 10) == {}

    monkeypatch.setattr(rediscovery, "actor_named", head.look_up)
    asyncio.run(story())


@pytest.mark.parametrize("query", ["running_members", "actor_named"])
def test_a_check_for_the_cluster_ends_when_the_process_leaves_its_ray(
    head: DeadHead, monkeypatch: pytest.MonkeyPatch, query: str
) -> None:
    async def story() -> None:
        check = asyncio.create_task(connection.cluster_exists("prod"))
        await head.leave_during_lookup()
        with pytest.raises(Unavailable, match="has disconnected"):
            await asyncio.wait_for(check, 10)

    monkeypatch.setattr(connection, "running_members", lambda name: [])
    monkeypatch.setattr(connection, query, head.look_up)
    asyncio.run(story())


def test_old_and_new_clients_connect_in_the_next_ray(head: DeadHead, play: Play) -> None:
    class Rejoining(Process):
        def handle(self, id: int) -> Any:
            return head.look_up(None) if head.connection == b"old" else super().handle(id)

    async def scenario(factory: Any) -> None:
        process = Rejoining(factory)
        process.add("old")
        await head.leave_during_lookup()
        process.add("new")
        await process.echo()

    play(scenario)
