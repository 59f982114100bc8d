"""Over actor calls, a message and its answer share one call. Tasks stand in for Ray's calls."""

import asyncio
from collections.abc import Callable
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from raycons.runtime.transport.actor import ActorClientTransport, ActorMemberTransport
from raycons.runtime.transport.actor_channel import (
    CALL_DEADLINE_S,
    FAR_CALLS,
    MAX_CALLS,
    decode_reply,
)
from raycons.runtime.transport.actor_mailbox import numbered
from raycons.runtime.transport.handshake import encode_greeting

from .test_actor import ANYWHERE, Play, alone, frames_of

ROUNDS = 50


class Pair:
    """Two members that count the calls to them; `delay_s` delays each result."""

    def __init__(self, factory: Any) -> None:
        self.calls = 0
        self.delay_s: Callable[[], float] = lambda: 0.0
        self.told = {id: factory.recorder() for id in (1, 2)}
        self.members = {
            id: ActorMemberTransport(
                factory.greeting(id, opening=Random().getrandbits(60)),
                told,
                factory.codec,
                resolve=self.handle,
                random=Random(id),
            )
            for id, told in self.told.items()
        }
        for member in self.members.values():
            factory.add(member.close)
            member.update_addresses({1: ANYWHERE, 2: ANYWHERE})

    def handle(self, id: int) -> Any:
        names = "deliver", "attend", "exchange"
        return SimpleNamespace(**{it: self._method(getattr(self.members[id], it)) for it in names})

    def _method(self, method: Any) -> Any:
        async def run(*arguments: bytes) -> Any:
            self.calls += 1
            result = await method(*arguments)
            await asyncio.sleep(self.delay_s())
            return result

        def remote(*arguments: bytes) -> Any:
            # As in Ray, a call keeps running when its caller stops waiting.
            return asyncio.shield(run(*arguments))

        return SimpleNamespace(options=lambda **_: SimpleNamespace(remote=remote))

    async def connect(self) -> Pair:
        for told in self.told.values():
            await told.until_named("connected")
        await self.pass_on(1, 2)
        await self.pass_on(2, 1)
        self.calls = 0
        return self

    async def pass_on(self, source: int, to: int) -> None:
        count = len(self.told[to].named("received"))
        self.members[source].send(to, 0, (1, b""))
        await self.told[to].until_named("received", count + 1)


@pytest.mark.parametrize(("leader", "follower"), [(1, 2), (2, 1)])
def test_a_round_trip_between_members_takes_one_call(
    play: Play, leader: int, follower: int
) -> None:
    async def scenario(factory: Any) -> None:
        pair = await Pair(factory).connect()
        for _ in range(ROUNDS):
            await pair.pass_on(leader, follower)
            await pair.pass_on(follower, leader)
        assert pair.calls <= ROUNDS + 2

    play(scenario)


def test_a_request_of_a_client_takes_one_call(play: Play) -> None:
    async def scenario(factory: Any) -> None:
        pair, told = await Pair(factory).connect(), factory.recorder()
        client = ActorClientTransport(
            factory.greeting(0, 0), told, factory.codec, resolve=pair.handle, random=Random(0)
        )
        factory.add(client.close)
        client.update_addresses({1: ANYWHERE})
        await told.until_named("connected")
        for count in range(1, ROUNDS + 1):
            client.send(1, (1, b"request"))
            *_, (id, _, _) = await pair.told[1].until_named("client_received", count)
            pair.members[1].respond(id, 0, (1, b"answer"))
            await told.until_named("received", count)
        assert pair.calls <= ROUNDS + 2

    play(scenario)


@pytest.mark.slow
@pytest.mark.parametrize(("rtt_s", "calls"), [(0.001, MAX_CALLS), (0.1, MAX_CALLS + FAR_CALLS)])
def test_a_distant_actor_gets_more_calls_at_once(play: Play, rtt_s: float, calls: int) -> None:
    async def scenario(factory: Any) -> None:
        pair = await Pair(factory).connect()
        channel = pair.members[1]._lines[2]
        assert channel._min_rtt_s < CALL_DEADLINE_S
        pair.delay_s = lambda: 3600.0
        await pair.pass_on(1, 2)
        channel._min_rtt_s = rtt_s
        while len(channel._listening) < calls:
            await pair.pass_on(1, 2)
        pair.members[1].send(2, 0, (1, b"waits"))
        await asyncio.sleep(0.03)
        assert len(channel._listening) == calls

    play(scenario)


@pytest.mark.slow
def test_frames_keep_their_order_when_results_arrive_out_of_order(play: Play) -> None:
    async def scenario(factory: Any) -> None:
        pair, random = await Pair(factory).connect(), Random(1)
        pair.delay_s = lambda: random.choice((0.0, 0.005))
        messages = [(1, b"%d" % number) for number in range(100)]
        for message in messages:
            pair.members[1].send(2, 0, message)
            pair.members[2].send(1, 0, message)
            await asyncio.sleep(0.001)
        for told in pair.told.values():
            _, *received = await told.until_named("received", 1 + len(messages))
            assert [message for _, _, message in received] == messages

    play(scenario)


def test_a_member_that_was_dropped_can_still_be_heard(play: Play) -> None:
    async def scenario(factory: Any) -> None:
        pair = await Pair(factory).connect()
        pair.members[1].update_addresses({})
        await asyncio.sleep(0)
        await pair.pass_on(2, 1)

    play(scenario)


def test_a_member_that_is_not_known_yet_is_heard_after_a_failed_call(play: Play) -> None:
    """Member 1 has missed the addition of member 2, and can learn of it only from member 2."""

    async def scenario(factory: Any) -> None:
        pair = Pair(factory)
        pair.members[1].update_addresses({})
        await pair.connect()
        pair.members[1]._lines[2].reset("a call failed")
        await pair.told[1].until_named("connected", 2)
        await pair.pass_on(2, 1)
        await pair.pass_on(1, 2)

    play(scenario)


def test_calls_that_were_overtaken_or_given_up_take_no_frames(play: Play) -> None:
    async def scenario(factory: Any) -> None:
        member, told = alone(factory)

        async def call(payload: bytes) -> bytes:
            greeting = encode_greeting(factory.greeting(0, 0))
            async with asyncio.timeout(5):
                return decode_reply(await member.exchange(b"token", greeting, payload)).frames

        given_up = asyncio.create_task(call(numbered(2, b"")))
        ((id,),) = await told.until_named("client_connected")
        assert await call(numbered(1, frames_of(b"late"))) == b""
        assert told.named("client_received") == [(id, 3, (1, b"late"))]
        await call(b"")
        member.respond(id, 3, (1, b"answer"))
        assert await given_up == b""
        assert await call(numbered(3, b"")) == frames_of(b"answer", incarnation=0)

    play(scenario)
