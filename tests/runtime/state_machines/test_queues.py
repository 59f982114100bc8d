"""Queues: one client at a time has an item, which leaves only when the client has finished it."""

import msgspec
import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from raycons.runtime.state_machines.kv.commands import Failed, Put
from raycons.runtime.state_machines.kv.coordination import (
    Claim,
    ClaimState,
    DeadLetters,
    FencedWrite,
    GetClaimState,
    GetQueueLengths,
    ListDeadLetters,
    Push,
    Pushed,
    QueueLengths,
    Release,
    RetriedOrDiscarded,
    RetryOrDiscardAll,
    Revoked,
    RevokeLease,
    Take,
)
from raycons.runtime.state_machines.kv.formats import Replies, Reply
from raycons.runtime.state_machines.kv.queues import ready_items

from .test_leases import SECOND_US, Group

JOBS = b"queue/jobs"


class Queue(Group):
    """A group with one queue."""

    def push(self, *values: bytes) -> list[int]:
        item_ids = []
        for value in values:
            pushed = self.do(Push(JOBS, value))
            assert isinstance(pushed, Pushed)
            item_ids.append(pushed.item_id)
        return item_ids

    def take(
        self, lease: int, number: int = 1, *, waits: bool = True, most: int = 0, at_most_us: int = 0
    ) -> bytes | None:
        taken = self.do(Take(lease, number, JOBS, waits, at_most_us, most))
        assert isinstance(taken, ClaimState)
        return None if taken.item is None else taken.item.value

    def ask(self, question: GetClaimState | GetQueueLengths | ListDeadLetters) -> Reply:
        answer = self.machine.query(msgspec.msgpack.encode((question,)))
        (reply,) = msgspec.msgpack.decode(answer, type=Replies)
        return reply

    def length(self) -> tuple[int, int, int]:
        lengths = self.ask(GetQueueLengths(b"queue/"))
        assert isinstance(lengths, QueueLengths)
        if not lengths.queues:
            return 0, 0, 0
        ((name, *sizes),) = map(msgspec.structs.astuple, lengths.queues)
        assert name == JOBS
        return tuple(sizes[:3])  # type: ignore[return-value]


@pytest.fixture
def queue() -> Queue:
    return Queue()


def test_items_are_taken_in_order_and_leave_when_their_taker_is_done(queue: Queue) -> None:
    queue.push(b"a", b"b")
    lease = queue.lease()
    assert [queue.take(lease, number) for number in (1, 2)] == [b"a", b"b"]
    assert queue.length() == (0, 2, 0)
    assert queue.do(Release(lease, 1, done=True)) == Revoked(2, True)
    assert queue.length() == (0, 1, 0)
    queue.do(Release(lease, 2, done=True))
    assert queue.length() == (0, 0, 0)
    assert queue.take(lease, 3, waits=False) is None


def test_an_item_returns_to_its_old_place_when_the_lease_of_its_taker_ends(queue: Queue) -> None:
    item_ids = queue.push(b"a", b"b")
    dead, living = queue.lease(), queue.lease()
    assert queue.take(dead) == b"a"
    queue.do(RevokeLease(dead))
    taken = queue.do(Take(living, 1, JOBS))
    assert isinstance(taken, ClaimState)
    assert taken.item is not None
    assert (taken.item.item_id, taken.item.deliveries, taken.item.value) == (item_ids[0], 1, b"a")
    assert queue.take(living, 2) == b"b"


def test_who_waits_first_gets_the_next_item_in_the_entry_that_adds_it(queue: Queue) -> None:
    first, second = queue.lease(), queue.lease()
    assert queue.take(first) is None
    assert queue.take(second) is None
    queue.push(b"a")
    standing = queue.ask(GetClaimState(first, 1))
    assert isinstance(standing, ClaimState)
    assert standing.item is not None
    assert standing.item.value == b"a"
    assert queue.ask(GetClaimState(second, 1)) == ClaimState(0, True)
    queue.do(Release(first, 1))  # gives it back
    assert queue.take(second) == b"a"  # the claim that waited, asked for again


def test_an_item_that_comes_back_too_often_is_dead_lettered_until_someone_decides(
    queue: Queue,
) -> None:
    (item_id,) = queue.push(b"poison")
    lease = queue.lease()
    for number in (1, 2):
        assert queue.take(lease, number, most=2) == b"poison"
        queue.do(Release(lease, number))
    assert queue.take(lease, 3, waits=False) is None
    assert queue.length() == (0, 0, 1)
    aside = queue.ask(ListDeadLetters(JOBS))
    assert isinstance(aside, DeadLetters)
    assert [(item.item_id, item.deliveries) for item in aside.items] == [(item_id, 2)]
    assert queue.ask(ListDeadLetters(JOBS, item_id)) == DeadLetters(())

    assert queue.do(RetryOrDiscardAll(JOBS, retry=True)) == RetriedOrDiscarded(1)
    assert queue.take(lease, 4, most=1) == b"poison"
    queue.do(Release(lease, 4))
    assert queue.do(RetryOrDiscardAll(JOBS, retry=False)) == RetriedOrDiscarded(1)
    assert queue.do(RetryOrDiscardAll(JOBS, retry=False)) == RetriedOrDiscarded(0)
    assert queue.length() == (0, 0, 0)


def test_an_item_that_is_held_too_long_is_taken_away_and_writes_with_it_are_refused(
    queue: Queue,
) -> None:
    queue.push(b"a")
    stuck, next_one = queue.lease(), queue.lease()
    assert queue.take(stuck, at_most_us=SECOND_US) == b"a"
    assert not isinstance(queue.do(FencedWrite(((stuck, 1),), Put(b"k", b"v"))), Failed)
    queue.pass_time(2 * SECOND_US)
    assert queue.take(next_one) == b"a"
    assert isinstance(queue.do(FencedWrite(((stuck, 1),), Put(b"k", b"w"))), Failed)
    assert queue.do(Release(stuck, 1, done=True)) == Revoked(queue.machine.revision, False)
    assert queue.length() == (0, 1, 0)


def test_a_queue_and_a_lock_of_one_name_do_not_mix(queue: Queue) -> None:
    queue.take(queue.lease())
    assert isinstance(queue.do(Claim(queue.lease(), 1, JOBS)), Failed)


def test_a_large_item_is_refused(queue: Queue) -> None:
    assert isinstance(queue.do(Push(JOBS, bytes(2**20 + 1))), Failed)
    assert isinstance(queue.do(Push(b"", b"a")), Failed)


def test_empty_queues_take_no_memory(queue: Queue) -> None:
    lease = queue.lease()
    for number in range(1, 10):
        name = b"queue/%d" % number
        assert queue.do(Take(lease, number, name, False)) == ClaimState(0, False)
        queue.do(Take(lease, 10 + number, name))
        queue.do(Release(lease, 10 + number))
    assert not queue.machine._queues._queues


@pytest.mark.slow
def test_taking_costs_the_same_in_a_long_queue(queue: Queue) -> None:
    queue.push(*(b"%d" % number for number in range(2000)))
    queue.restart()
    lease = queue.lease()
    reads = queue.state.reads
    for number in range(1, 1001):
        assert queue.take(lease, number) == b"%d" % (number - 1)
        queue.do(Release(lease, number, done=True))
    assert queue.state.reads - reads < 1100


class AgainstAList(RuleBasedStateMachine):
    """Random commands and restarts, against a model in which a queue is a sorted list."""

    def __init__(self) -> None:
        super().__init__()
        self.look_ahead, ready_items._LOOK_AHEAD = ready_items._LOOK_AHEAD, 3
        self.queue = Queue()
        self.free: dict[int, bytes] = {}  # by place
        self.taken: dict[tuple[int, int], int] = {}  # by claim
        self.values: dict[int, bytes] = {}
        self.leases = [self.queue.lease() for _ in range(3)]
        self.waiting: list[tuple[int, int]] = []
        self.last_number = 0

    def teardown(self) -> None:
        ready_items._LOOK_AHEAD = self.look_ahead

    def serve(self) -> None:
        while self.waiting and self.free:
            item_id = min(self.free)
            del self.free[item_id]
            self.taken[self.waiting.pop(0)] = item_id

    @rule(values=st.lists(st.binary(max_size=3), min_size=1, max_size=5))
    def push(self, values: list[bytes]) -> None:
        for item_id, value in zip(self.queue.push(*values), values, strict=True):
            self.values[item_id] = value
            self.free[item_id] = value
            self.serve()

    @rule(which=st.integers(0, 2))
    def take(self, which: int) -> None:
        self.last_number += 1
        claim = (self.leases[which], self.last_number)
        value = self.queue.take(*claim)
        self.waiting.append(claim)
        self.serve()
        assert value == (self.values[self.taken[claim]] if claim in self.taken else None)

    @precondition(lambda self: self.taken)
    @rule(which=st.integers(0, 99), done=st.booleans())
    def release(self, which: int, done: bool) -> None:
        claim = list(self.taken)[which % len(self.taken)]
        item_id = self.taken.pop(claim)
        self.queue.do(Release(*claim, done=done))
        if not done:
            self.free[item_id] = self.values[item_id]
        self.serve()

    @rule(which=st.integers(0, 2))
    def end_lease(self, which: int) -> None:
        ended = self.leases[which]
        self.queue.do(RevokeLease(ended))
        self.leases[which] = self.queue.lease()
        self.waiting = [claim for claim in self.waiting if claim[0] != ended]
        for claim in [claim for claim in self.taken if claim[0] == ended]:
            item_id = self.taken.pop(claim)
            self.free[item_id] = self.values[item_id]
        self.serve()

    @rule()
    def restart(self) -> None:
        self.queue.restart()

    @invariant()
    def every_item_is_where_the_model_has_it(self) -> None:
        assert self.queue.length() == (len(self.free), len(self.taken), 0)
        for claim, item_id in self.taken.items():
            standing = self.queue.ask(GetClaimState(*claim))
            assert isinstance(standing, ClaimState)
            assert standing.item is not None
            assert standing.item.item_id == item_id


TestAgainstAList = pytest.mark.slow(AgainstAList.TestCase)
TestAgainstAList.settings = settings(max_examples=60, stateful_step_count=40, deadline=None)
