"""While a member is down, a process retries as often with many clients as with one."""

import asyncio
from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from raycons.runtime.transport.actor import ActorClientTransport
from raycons.runtime.transport.actor_channel import ActorChannel
from raycons.runtime.transport.dialer import Dialer
from raycons.runtime.transport.reconnect_queue import WINDOW, ReconnectQueue
from raycons.runtime.transport.settings import TransportSettings

from .test_actor import ANYWHERE, Play
from .test_actor_mailbox import Pair

CLIENTS = 2 * WINDOW
FAST = TransportSettings(first_backoff_s=0.002, max_backoff_s=0.002)
NEVER = TransportSettings(first_backoff_s=3600.0, max_backoff_s=3600.0)


def count_calls(patch: pytest.MonkeyPatch, owner: type, name: str) -> list[object]:
    calls: list[object] = []
    method = getattr(owner, name)

    def counted(self: object) -> Any:
        calls.append(self)
        return method(self)

    patch.setattr(owner, name, counted)
    return calls


class Outage:
    """A member that is down, on either transport."""

    def __init__(self, factory: Any, patch: pytest.MonkeyPatch) -> None:
        self.factory, self.patch = factory, patch
        self.is_down = True

    async def tcp(self, settings: TransportSettings) -> Callable[[], Any]:
        """A function that adds a client, and returns its handler."""
        member, _ = await self.factory.member(1)
        connect = Dialer._connect

        async def connect_unless_down(dialer: Dialer) -> Any:
            if self.is_down:
                raise ConnectionRefusedError
            return await connect(dialer)

        def add_client() -> Any:
            client, handler = self.factory.client(settings=settings)
            client.update_addresses({1: member.address})
            return handler

        self.patch.setattr(Dialer, "_connect", connect_unless_down)
        self.attempts = count_calls(self.patch, Dialer, "_attempt")
        return add_client

    async def actor(self, settings: TransportSettings) -> Callable[[], Any]:
        """As `tcp`."""
        pair = await Pair(self.factory).connect()

        def add_client() -> Any:
            handler = self.factory.recorder()
            client = ActorClientTransport(
                self.factory.greeting(0, 0),
                handler,
                self.factory.codec,
                resolve=lambda id: None if self.is_down else pair.handle(id),
                random=Random(0),
                settings=settings,
            )
            self.factory.add(client.close)
            client.update_addresses({1: ANYWHERE})
            return handler

        self.attempts = count_calls(self.patch, ActorChannel, "_attempt")
        return add_client


@pytest.mark.slow
@pytest.mark.parametrize("transport", ["tcp", "actor"])
def test_one_client_retries_per_pause(
    play: Play, monkeypatch: pytest.MonkeyPatch, transport: str
) -> None:
    async def scenario(factory: Any) -> None:
        outage = Outage(factory, monkeypatch)
        add_client = await getattr(outage, transport)(FAST)
        pauses = count_calls(monkeypatch, ReconnectQueue, "_end_pause")
        handlers = [add_client() for _ in range(CLIENTS)]
        await factory.eventually(lambda: len(outage.attempts) >= CLIENTS + 5)
        assert len(outage.attempts) <= CLIENTS + len(pauses)
        assert len(set(pauses)) == 1  # all clients are in one queue
        outage.is_down = False
        for handler in handlers:
            await handler.until_named("connected")

    play(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("transport", ["tcp", "actor"])
def test_all_clients_follow_the_first_without_a_pause(
    play: Play, monkeypatch: pytest.MonkeyPatch, transport: str
) -> None:
    async def scenario(factory: Any) -> None:
        outage = Outage(factory, monkeypatch)
        add_client = await getattr(outage, transport)(NEVER)
        handlers = [add_client() for _ in range(CLIENTS)]
        for handler in handlers:
            await handler.until_named("lost")  # so failover does not wait for the queue
        outage.is_down = False
        for handler in [add_client(), *handlers]:
            await handler.until_named("connected")
        assert len(outage.attempts) == 2 * CLIENTS + 1

    play(scenario)


def test_a_returning_member_gets_a_window_of_clients_at_a_time() -> None:
    async def story() -> None:
        queue = ReconnectQueue(NEVER, Random(0))
        clients = [asyncio.Event() for _ in range(CLIENTS)]
        waits = [asyncio.create_task(queue.wait(client)) for client in clients]
        await asyncio.sleep(0)
        queue.reached(asyncio.Event())
        assert sum(client.is_set() for client in clients) == WINDOW
        queue.leave(clients[0])
        queue.reached(clients[1])
        assert sum(client.is_set() for client in clients) == WINDOW + 2
        for wait in waits:
            wait.cancel()
        await asyncio.wait(waits)
        assert queue._timer is None

    asyncio.run(story())
