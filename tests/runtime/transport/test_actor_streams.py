"""The clients of a process share actor calls, and remain separate clients for the member."""

from random import Random
from typing import Any

import pytest

from raycons.runtime.transport import actor_clients
from raycons.runtime.transport.actor import ActorClientTransport
from raycons.runtime.transport.actor_streams import OPEN
from raycons.runtime.transport.fair_queue import CALL_BYTES, CALL_STREAMS

from .test_actor import ANYWHERE, Play, alone
from .test_actor_mailbox import Pair
from .test_reconnect_queue import FAST


class Process(Pair):
    """Clients of one member, which echoes their messages."""

    def __init__(self, factory: Any, **options: Any) -> None:
        self.calls, self.delay_s = 0, lambda: 0.0
        self.factory = factory
        self.clients: dict[Any, Any] = {}  # the transports, with their handlers
        self.start_member(**options)

    def start_member(self, **options: Any) -> None:
        self.member, self.handler = alone(self.factory, **options)
        self.handler.on_received = self.member.respond
        self.members = {1: self.member}

    def add(self, pool: str | None = "pool") -> tuple[Any, Any]:
        handler = self.factory.recorder()
        client = ActorClientTransport(
            self.factory.greeting(0, 0),
            handler,
            self.factory.codec,
            resolve=self.handle,
            random=Random(0),
            settings=FAST,
            pool=pool,
        )
        self.factory.add(client.close)
        client.update_addresses({1: ANYWHERE})
        self.clients[client] = handler
        return client, handler

    async def echo(self, connections: int = 1) -> None:
        """Each client gets its own message back, once it has connected that often."""
        for handler in self.clients.values():
            await handler.until_named("connected", connections)
        counts = [len(handler.named("received")) for handler in self.clients.values()]
        for number, client in enumerate(self.clients):
            client.send(1, (1, b"%d" % number))
        for number, handler in enumerate(self.clients.values()):
            received = await handler.until_named("received", counts[number] + 1)
            assert received[-1] == (1, (1, b"%d" % number))


@pytest.mark.slow
def test_hundreds_of_clients_return_to_a_member_with_a_few_calls(play: Play) -> None:
    async def scenario(factory: Any) -> None:
        process = Process(factory)
        for _ in range(3 * CALL_STREAMS):
            process.add()
        await process.echo()
        await process.member.close()
        process.start_member()
        process.calls = 0
        await process.echo(connections=2)
        assert process.calls < 20
        assert len(process.member.clients.connected) == len(process.clients)

    play(scenario)


@pytest.mark.parametrize(("pool", "clients"), [("pool", 1), (None, 4)])
def test_a_request_of_a_single_or_independent_client_takes_one_call(
    play: Play, pool: str | None, clients: int
) -> None:
    async def scenario(factory: Any) -> None:
        process = Process(factory)
        for _ in range(clients):
            process.add(pool)
        await process.echo()
        process.calls = 0
        for _ in range(20):
            await process.echo()
        assert process.calls / clients == pytest.approx(20, abs=2)

    play(scenario)


def test_the_channel_ends_with_its_last_client(play: Play) -> None:
    async def scenario(factory: Any) -> None:
        process = Process(factory)
        (first, _), (last, _) = process.add(), process.add()
        channel = first._lines[1]._multiplexer.channel
        await process.echo()
        await first.close()
        del process.clients[first]
        await process.handler.until_named("client_disconnected")
        await process.echo()
        await last.close()
        del process.clients[last]
        assert channel.has_stopped
        process.add()
        await process.echo()

    play(scenario)


@pytest.mark.slow
def test_after_a_failed_call_the_member_keeps_only_the_clients_that_return(
    play: Play, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(factory: Any) -> None:
        process = Process(factory)
        (leaving, handler), _ = process.add(), process.add()
        await process.echo()
        left, stayed = process.member.clients.connected
        [channel] = process.member.clients._channels.values()
        handler.lost = lambda _: leaving.update_addresses({})
        del process.clients[leaving]
        leaving._lines[1]._multiplexer.channel.reset("a call failed")
        await process.echo(connections=2)
        assert process.handler.named("client_connected")[2:] == [(stayed,)]
        assert len(channel.reopen_timers) == 1
        assert await process.handler.until_named("client_disconnected") == [(left,)]

    monkeypatch.setattr(actor_clients, "GONE_S", 2.0)
    play(scenario)


def test_clients_reconnect_after_the_member_has_given_up_on_their_process(play: Play) -> None:
    async def scenario(factory: Any) -> None:
        process = Process(factory)
        process.add()
        await process.echo()
        [channel] = process.member.clients._channels.values()
        process.member.clients._drop(channel)
        await process.echo(connections=2)
        assert len(process.member.clients.connected) == 1

    play(scenario)


def test_a_stream_that_opens_after_its_client_has_left_is_closed(play: Play) -> None:
    async def scenario(factory: Any) -> None:
        process = Process(factory)
        client, _ = process.add()
        await process.echo()
        client._lines[1]._multiplexer.send(OPEN, 99)
        await process.handler.until_named("client_disconnected")
        await process.echo()

    play(scenario)


@pytest.mark.parametrize("reason", ["no room", "cut off"])
def test_a_refused_client_learns_why_and_retries(
    play: Play, monkeypatch: pytest.MonkeyPatch, reason: str
) -> None:
    async def scenario(factory: Any) -> None:
        process = Process(factory)
        _, admitted = process.add()
        await process.echo()
        with monkeypatch.context() as patch:
            if reason == "no room":
                patch.setattr(actor_clients, "MAX_CLIENTS", 1)
            else:
                process.member.gate.isolate(clients=True)
            client, handler = process.add()
            await handler.until_named("lost")
            assert reason in client.why_unreachable(1)
        process.member.gate.heal()
        await process.echo()
        assert not admitted.named("lost")

    play(scenario)


@pytest.mark.parametrize("fault", ["malformed", "slow", "raises"])
def test_a_faulty_client_does_not_affect_the_others(play: Play, fault: str) -> None:
    async def scenario(factory: Any) -> None:
        process = Process(factory, settings=factory.settings(client_buffer_bytes=1000))
        (client, faulty), (_, other) = process.add(), process.add()
        await process.echo()
        if fault == "raises":
            faulty.on_received = lambda *_: 1 / 0
        else:
            for _ in range(2):
                if fault == "malformed":
                    client.send(1, (1, b"garbage"))
                else:
                    process.member.respond(
                        min(process.member.clients.connected), 0, (1, bytes(999))
                    )
            await faulty.until_named("connected", 2)
        await process.echo()
        assert not other.named("lost")

    play(scenario)


def test_each_client_has_its_own_backlog(play: Play) -> None:
    async def scenario(factory: Any) -> None:
        process = Process(factory)
        *busy, idle = [process.add()[1] for _ in range(9)]
        await process.echo()
        member = process.member
        *busy_ids, idle_id = member.clients.connected
        for id in busy_ids:
            member.respond(id, 0, (1, bytes(CALL_BYTES)))
        member.flush()
        assert member.buffered_bytes(busy_ids[-1]) // CALL_BYTES == 1
        assert member.buffered_bytes(idle_id) == 0
        member.respond(idle_id, 0, (1, b"renewed"))
        await idle.until_named("received", 2)
        assert len(busy[-1].named("received")) == 1
        await busy[-1].until_named("received", 2)
        await factory.eventually(lambda: not any(map(member.buffered_bytes, busy_ids)))

    play(scenario)
