"""Clients and one state machine on virtual time: waiters get the lock, and dead clients lose it."""

import heapq
import itertools
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any

import msgspec
import pytest

from raycons import errors
from raycons.runtime.client.claims.claim_handle import ClaimHandle
from raycons.runtime.client.claims.claim_request import ClaimRequest
from raycons.runtime.client.claims.claim_session import ClaimSession
from raycons.runtime.client.claims.leases import RETRY_S, ClientLease, LeaseKeeper
from raycons.runtime.member.protocol import AWAITED, Answer, Read
from raycons.runtime.member.serving.pending_polls import LONG_POLL_S, PendingPolls
from raycons.runtime.state_machines.kv.commands import Put, PutDone
from raycons.runtime.state_machines.kv.coordination import FencedWrite, RevokeLease
from raycons.runtime.state_machines.kv.formats import AnyOperation, Question, Replies
from tests.runtime.state_machines.test_leases import Group

TTL_S = 10.0
DELAY_S = 0.001
GRACE_S = 0.25


class World:
    """A group that never fails, behind a network that may lose what is sent."""

    def __init__(self, seed: int = 0) -> None:
        self.random = Random(seed)
        self.now = 0.0
        self.loss = 0.0
        self.group = Group()
        self.watches = PendingPolls(self.group.machine, self)  # type: ignore[arg-type]
        self.clients: dict[int, Client] = {}
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()
        self._ask_what_is_due()

    def _ask_what_is_due(self) -> None:
        self.after(1.0, self._ask_what_is_due)  # a leader does so, too

    def after(self, seconds: float, call: Callable[[], None]) -> None:
        heapq.heappush(self._events, (self.now + seconds, next(self._order), call))

    def run(self, seconds: float) -> None:
        until = self.now + seconds
        while self._events and self._events[0][0] <= until:
            self.now, _, call = heapq.heappop(self._events)
            self.group.now_us = round(self.now * 1e6) + 5
            call()
            self.serve()
        self.now = until

    def serve(self) -> None:
        machine, group = self.group.machine, self.group
        if renewal := machine.keep_alive_command(group.now_us, lambda id: self.clients[id].reached):
            (operation,) = msgspec.msgpack.decode(renewal, type=tuple[AnyOperation])
            group.do(operation)
        group.pass_time(0)
        for command in self.watches.due_revocations(self.now):
            (operation,) = msgspec.msgpack.decode(command, type=tuple[AnyOperation])
            self.group.do(operation)
        self.watches.serve(self.now)
        if self.watches.in_use:
            self.after(max(self.watches.next_deadline() - self.now, 0.01), lambda: None)

    def respond(self, client: int, message: Any) -> None:
        assert isinstance(message, Answer)
        self.clients[client].answered(message)


class Client:
    """A process: the ports of its claim session, until it dies."""

    def __init__(self, world: World, id: int) -> None:
        self.world = world
        self.id = id
        self.alive = True
        self.cut_off = False
        self.busy = False  # the process lives, but runs nothing of this
        self.missed: list[Callable[[], None]] = []
        self.deaf = False  # answers to operations are lost, and those to questions late
        self.unheard: list[Callable[[], None]] = []
        self.asks_late_s = 0.0
        self.questions: dict[int, Callable[[Any], None]] = {}
        self.leases = LeaseKeeper(self)
        self.claim_session = ClaimSession(self, self.leases, TTL_S)
        world.clients[id] = self

    def now(self) -> float:
        return self.world.now

    @property
    def reached(self) -> bool:
        return self.alive and not self.cut_off

    def call_later(self, seconds: float, call: Callable[[], None]) -> None:
        def run() -> None:
            if self.busy:
                self.missed.append(run)
            elif self.alive:
                call()

        self.world.after(seconds, run)

    def work(self, seconds: float) -> None:
        """A call that keeps the interpreter to itself."""
        self.busy = True
        self.world.run(seconds)
        self.busy = False
        missed, self.missed = self.missed, []
        for call in missed:
            call()

    def report_held_leases(self, leases: tuple[int, ...]) -> None:
        if not self.cut_off:
            self.world.group.machine.note_held_leases(self.id, msgspec.msgpack.encode(leases))

    def grace_s(self) -> float:
        return GRACE_S

    def submit(self, operation: AnyOperation, timeout_s: float, then: Any) -> None:
        random, loss = self.world.random, self.world.loss
        asked, answered = random.random() >= loss, random.random() >= loss
        if self.cut_off:
            asked = False
        if self.deaf:
            answered = False

        def arrive() -> None:
            result = self.world.group.do(operation)
            if answered:
                self.call_later(DELAY_S, lambda: then(result))

        if asked:
            self.world.after(DELAY_S * random.uniform(1, 50), arrive)
        if not (asked and answered):
            self.call_later(timeout_s, lambda: then(errors.OutcomeUnknown("lost")))

    def ask(self, question: Question, then: Any) -> None:
        request = len(self.questions) + 1
        self.questions[request] = then
        read = Read(request, 0, AWAITED, msgspec.msgpack.encode((question,)))
        if not self.cut_off:
            ask = partial(self.world.watches.add, self.id, read)
            self.call_later(DELAY_S + self.asks_late_s, lambda: ask(self.world.now))

    def answered(self, answer: Answer) -> None:
        (reply,) = msgspec.msgpack.decode(answer.body, type=Replies)
        hear = partial(self.questions[answer.request], reply)
        if self.deaf:
            self.unheard.append(hear)
        else:
            self.call_later(DELAY_S, hear)

    def hear(self) -> None:
        self.deaf = False
        for each in self.unheard:
            self.call_later(DELAY_S, each)

    def die(self) -> None:
        self.alive = False
        self.world.group.machine.note_held_leases(self.id, b"")
        self.world.watches.disconnected(self.id)
        self.world.after(0.0, lambda: None)  # the member's turn ends


class Locker(Client):
    """Wants one lock, and notes what it is told."""

    def __init__(self, world: World, id: int, name: bytes = b"lock") -> None:
        super().__init__(world, id)
        self.name = name
        self.tokens: list[int] = []
        self.losses: list[str] = []
        self.held: list[bool] = []  # whether it was, of each release
        self.holder: ClaimHandle | None = None

    def acquire(self, *, waits: bool = True, **wanted: Any) -> None:
        self.holder = holder = ClaimRequest(self.name, **wanted).new_handle(waits=waits)
        holder.granted, holder.lost = self.tokens.append, self.losses.append
        self.claim_session.claim(holder)

    def release(self) -> None:
        assert self.holder is not None
        self.claim_session.release(self.holder, self.held.append)


@pytest.fixture
def world() -> World:
    return World()


def lockers(world: World, count: int) -> list[Locker]:
    made = [Locker(world, id) for id in range(1, count + 1)]
    for locker in made:
        locker.acquire()
        world.run(0.5)
    return made


def test_a_lock_is_handed_on_when_it_is_released(world: World) -> None:
    first, second = lockers(world, 2)
    assert (len(first.tokens), len(second.tokens)) == (1, 0)
    first.release()
    world.run(0.1)
    assert second.tokens[0] > first.tokens[0]


def test_a_dead_holder_is_followed_after_the_grace_not_the_time_to_live(world: World) -> None:
    first, second = lockers(world, 2)
    first.die()
    world.run(0.2)
    assert not second.tokens
    world.run(0.2)
    assert second.tokens


def test_a_waiter_that_gave_up_or_died_blocks_nobody(world: World) -> None:
    first, quitter, dead, last = lockers(world, 4)
    quitter.release()
    dead.die()
    first.release()
    world.run(1.0)
    assert last.tokens
    assert not quitter.tokens


def test_a_cancelled_waiter_blocks_nobody(world: World) -> None:
    """No member was there for a moment, and then the lease lasts."""
    first, waiter, last = lockers(world, 3)
    question = max(waiter.questions)
    waiter.questions[question](errors.Unreachable("this process has left Ray"))
    waiter.questions[question] = lambda reply: None
    assert len(waiter.tokens) == 1
    first.release()
    world.run(1.0)
    assert last.tokens


def test_a_cut_off_holder_notices_its_loss_before_the_next_one_holds(
    world: World,
) -> None:
    first, second = lockers(world, 2)
    first.cut_off = True
    while not second.tokens:
        assert world.now < 3 * TTL_S
        world.run(0.05)
        assert first.losses or not second.tokens
    assert len(first.losses) == 1


def test_a_holder_that_is_busy_for_long_keeps_its_lock(world: World) -> None:
    first, second = lockers(world, 2)
    for _ in range(3):
        first.work(5 * TTL_S)
        world.run(0.01)  # just enough to ask how its lease stands
    world.run(TTL_S)
    assert not first.losses
    assert not second.tokens
    first.release()
    world.run(0.1)
    assert first.held == [True]
    assert second.tokens


def test_a_busy_holder_keeps_its_lock_if_a_renewal_timed_out_meanwhile(world: World) -> None:
    first, second = lockers(world, 2)
    first.deaf = True
    world.run(TTL_S / 2)  # the answer to the first renewal is lost
    first.hear()
    first.work(5 * TTL_S)
    world.run(TTL_S)
    assert not first.losses
    assert not second.tokens


def test_a_holder_that_is_busy_until_just_before_the_expiry_keeps_its_lock(world: World) -> None:
    first, second = lockers(world, 2)
    first.work(TTL_S - DELAY_S - world.now)  # the next renewal is answered after the expiry
    world.run(TTL_S)
    assert not first.losses
    assert not second.tokens


def test_a_slow_grant_does_not_extend_a_lease(world: World) -> None:
    client, losses = Client(world, 1), list[str]()
    client.leases.grant(TTL_S, lambda lease: None, losses.append)
    client.cut_off = True
    client.work(0.9 * TTL_S)  # the answer arrives only now
    world.run(0.11 * TTL_S)
    assert losses


def test_a_busy_holder_that_is_cut_off_is_replaced_and_notified(world: World) -> None:
    first, second = lockers(world, 2)
    first.cut_off = True
    first.work(2 * TTL_S)
    assert second.tokens
    world.run(TTL_S / 2)
    assert len(first.losses) == 1


def test_a_busy_holder_that_dies_is_followed_after_the_grace(world: World) -> None:
    first, second = lockers(world, 2)
    first.busy = True
    world.run(2 * TTL_S)
    assert not second.tokens
    first.die()
    world.run(2 * GRACE_S)
    assert second.tokens


def test_a_grant_that_was_read_late_is_confirmed_first(world: World) -> None:
    first, second = lockers(world, 2)
    first.release()
    second.cut_off = True
    second.work(2 * TTL_S)
    third = Locker(world, 3)
    third.acquire()
    world.run(0.1)
    assert third.tokens
    assert not second.tokens


def test_an_older_renewal_that_is_answered_later_shortens_no_lease() -> None:
    lease = ClientLease(1, TTL_S, lambda reason: None)
    lease.renewed(5.0)
    lease.renewed(4.0)
    assert lease.expires_at == 5.0 + TTL_S


def test_a_waiter_that_lost_its_lease_queues_again(world: World) -> None:
    first, second = lockers(world, 2)
    assert second.holder is not None
    world.group.do(RevokeLease(second.holder.claim[0]))
    world.run(1.0)
    first.release()
    world.run(1.0)
    assert second.tokens
    assert not second.losses


def test_a_stuck_holder_is_notified_when_its_time_limit_ends(world: World) -> None:
    first, second = Locker(world, 1), Locker(world, 2)
    first.acquire(at_most_s=2.0)
    world.run(0.5)
    second.acquire()
    world.run(1.0)
    assert not first.losses
    world.run(2.0)
    assert first.losses == ["it was held for more than 2 s"]
    assert second.tokens


def test_a_lock_for_a_long_time_is_not_lost_because_nothing_happens(world: World) -> None:
    [first] = lockers(world, 1)
    first.release()
    first.acquire(at_most_s=3 * LONG_POLL_S)
    world.run(2 * LONG_POLL_S)
    assert len(first.tokens) == 2
    assert not first.losses
    world.run(2 * LONG_POLL_S)
    assert len(first.losses) == 1


def test_a_late_release_reports_that_the_time_limit_had_ended(world: World) -> None:
    locker = Locker(world, 1)
    locker.acquire(at_most_s=1.0)
    world.run(0.5)
    locker.deaf = True
    world.run(2.0)
    locker.hear()
    locker.release()
    world.run(0.5)
    assert locker.held == [False]


def test_a_waiter_queues_again_if_its_grant_expired_before_it_arrived(world: World) -> None:
    first, second = Locker(world, 1), Locker(world, 2)
    first.acquire()
    world.run(0.5)
    second.asks_late_s = 3.0
    second.acquire(at_most_s=0.1)
    world.run(0.5)
    first.release()
    world.run(4.0)
    assert second.tokens[0] > first.tokens[0]


@pytest.mark.parametrize("seed", range(5))
def test_giving_up_between_two_attempts_leaves_no_claim(seed: int) -> None:
    world = World(seed)
    first, second = Locker(world, 1), Locker(world, 2)
    first.claim_session.claim(ClaimRequest(b"another").new_handle())
    world.run(0.5)
    first.deaf = True
    first.acquire()
    world.run(TTL_S / 2)
    first.hear()
    world.run(TTL_S / 2 + RETRY_S / 2)  # the first attempt has ended without an answer
    first.release()
    world.run(1.0)
    second.acquire()
    world.run(1.0)
    assert second.tokens


def test_acquire_without_waiting_gets_a_free_lock_and_fails_on_a_held_one(world: World) -> None:
    first, second = Locker(world, 1), Locker(world, 2)
    first.acquire(waits=False)
    world.run(0.5)
    second.acquire(waits=False)
    world.run(0.5)
    assert first.tokens[0] > 0
    assert second.tokens == [0]


def test_a_closed_client_gives_back_what_it_held(world: World) -> None:
    first, second = lockers(world, 2)
    first.claim_session.close()
    first.leases.close()
    world.run(0.1)
    assert second.tokens
    assert first.losses == ["the client was closed"]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_everybody_gets_its_turn_though_messages_are_lost(seed: int) -> None:
    world = World(seed)
    world.loss = 0.1
    everybody = [Locker(world, id) for id in range(1, 9)]
    for locker in everybody:
        locker.acquire()
    served: list[int] = []
    writes: list[int] = []
    for _ in range(4000):
        world.run(0.05)
        for locker in everybody:
            if locker.alive and locker.tokens and locker.id not in served:
                served.append(locker.id)
                fate = world.random.random()
                assert locker.holder is not None
                done = world.group.do(
                    FencedWrite((locker.holder.claim,), Put(b"log", b"%d" % locker.id))
                )
                if isinstance(done, PutDone):
                    writes.append(locker.tokens[0])
                if fate < 0.3:
                    locker.die()
                else:
                    locker.release()
        if len(served) == len(everybody):
            break
    assert len(served) == len(everybody)
    assert writes == sorted(writes)
    assert len(writes) > 4
