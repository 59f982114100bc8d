"""Waiting questions: the state machine wakes each one when it may have an answer."""

import msgspec
import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from raycons.runtime.state_machines.kv.commands import Delete, Failed, FailureCode, Put, Range, Txn
from raycons.runtime.state_machines.kv.coordination import (
    Change,
    ChangesDone,
    ClaimState,
    DeferredWrite,
    GetChanges,
    GetClaimState,
    LeasesRenewed,
    Release,
    RenewLeases,
    Revoked,
    RevokeLease,
    WaitForLeaseEnd,
)
from raycons.runtime.state_machines.kv.formats import Question, Replies, Reply
from raycons.runtime.state_machines.kv.mvcc.recent import RecentChanges
from raycons.runtime.state_machines.kv.waiters import ends_wait

from .test_kv_model import ends, user_keys
from .test_leases import Group

TICKET = 7


def ask(group: Group, question: Question, ticket: int = TICKET) -> Reply | None:
    answer = group.machine.long_poll(ticket, msgspec.msgpack.encode((question,)))
    if answer is None:
        return None
    (reply,) = msgspec.msgpack.decode(answer, type=Replies)
    return reply


@pytest.fixture
def group() -> Group:
    return Group()


def test_a_watch_waits_for_the_next_change_of_its_keys(group: Group) -> None:
    group.do(Put(b"jobs/1", b"old"))
    watch = GetChanges(b"jobs/", b"jobs0", after=1)
    assert ask(group, watch) is None
    group.do(Put(b"elsewhere", b""))
    assert group.machine.woken_tickets() == []
    group.do(Txn((), (Put(b"jobs/2", b"new"), Delete(b"jobs/1")), ()))
    assert group.machine.woken_tickets() == [TICKET]
    deleted, put = Change(b"jobs/1", None, 3, 0, 0), Change(b"jobs/2", b"new", 3, 3, 1)
    assert ask(group, watch) == ChangesDone(3, (deleted, put), False)
    assert group.machine.woken_tickets() == []


def test_a_change_beside_very_many_others_wakes_its_watch(group: Group) -> None:
    assert ask(group, GetChanges(b"jobs/1", None, after=0)) is None
    many = [Put(b"many/%d" % number, b"") for number in range(5000)]
    steps = (Put(b"jobs/1", b"new"), Range(b"jobs/1"), *many)
    group.do(DeferredWrite(Txn((), steps, ())), version=3)
    assert group.machine.woken_tickets() == [TICKET]


def test_a_watch_does_not_miss_a_deletion_that_is_no_longer_in_memory() -> None:
    recent = RecentChanges(0, most_bytes=40_000)
    keys = [b"%03d" % number for number in range(200)]
    for revision, key in enumerate(keys, 1):
        recent.add(revision, b"a", b"")
        recent.add_range_deletion(revision, key, key + b"~")
    recent.trim()
    asked = [GetChanges(key, None, after) for after, key in enumerate(keys)]
    assert not any(map(recent.has, asked))


def test_a_waiter_is_woken_by_its_own_grant_alone(group: Group) -> None:
    holder, first, second = (group.lease() for _ in range(3))
    for lease in (holder, first, second):
        group.token(lease)
    assert ask(group, GetClaimState(first, 1), 1) is None
    assert ask(group, GetClaimState(second, 1), 2) is None
    group.do(RevokeLease(holder))
    assert group.machine.woken_tickets() == [1]
    granted = ask(group, GetClaimState(first, 1), 1)
    assert isinstance(granted, ClaimState)
    assert granted.token > 0


def test_a_holder_is_woken_when_its_lock_is_lost(group: Group) -> None:
    holder = group.lease()
    held = GetClaimState(holder, 1, group.token(holder))
    assert ask(group, held) is None
    group.do(RevokeLease(holder))
    assert group.machine.woken_tickets() == [TICKET]
    refused = ask(group, held)
    assert isinstance(refused, Failed)
    assert refused.reason is FailureCode.LEASE_ENDED


def test_a_replica_that_is_behind_the_client_waits_until_it_has_caught_up(group: Group) -> None:
    assert ask(group, GetChanges(b"a", None, after=2)) is None
    group.do(Put(b"a", b"1"))
    group.do(Put(b"a", b"2"))
    assert ask(group, GetChanges(b"a", None, after=2)) is None
    group.do(Put(b"a", b"3"))
    assert ask(group, GetChanges(b"a", None, after=2)) == ChangesDone(
        3, (Change(b"a", b"3", 3, 1, 3),), False
    )


def test_a_replaced_state_wakes_everybody(group: Group) -> None:
    assert ask(group, GetChanges(b"a", None, after=0)) is None
    group.machine.load()
    assert group.machine.woken_tickets() == [TICKET]


def test_a_question_that_was_withdrawn_before_a_snapshot_gets_its_changes(group: Group) -> None:
    watch = GetChanges(b"a", None, after=0)
    deposed = group.machine
    assert ask(group, watch) is None
    deposed.cancel_poll(TICKET)
    group.restart()  # another leader writes to the same state
    group.do(Put(b"a", b"1"))
    deposed.load()
    group.machine = deposed
    assert ask(group, watch) == ChangesDone(1, (Change(b"a", b"1", 1, 1, 1),), False)


def test_a_cancelled_question_is_not_woken(group: Group) -> None:
    assert ask(group, GetChanges(b"a", None, after=0)) is None
    group.machine.cancel_poll(TICKET)
    group.do(Put(b"a", b"1"))
    assert group.machine.woken_tickets() == []


def test_an_owner_is_connected_until_its_question_is_lost(group: Group) -> None:
    lease = group.lease()
    assert ask(group, WaitForLeaseEnd(lease, grace_us=250)) is None
    lost = group.machine.poller_disconnected(TICKET)
    assert lost is not None
    grace_us, command = lost
    assert grace_us == 250
    (end,) = msgspec.msgpack.decode(command, type=tuple[RevokeLease])
    group.do(RenewLeases((lease,)))  # over another connection
    assert group.do(end) == Revoked(0, False)
    assert ask(group, WaitForLeaseEnd(lease, 250)) is None
    group.do(RevokeLease(lease))
    assert group.machine.woken_tickets() == [TICKET]
    assert ask(group, WaitForLeaseEnd(lease, 250)) == LeasesRenewed((lease,))


class AgainstAskingEverybody(RuleBasedStateMachine):
    """Nobody is forgotten whose question has an answer."""

    def __init__(self) -> None:
        super().__init__()
        self.group = Group()
        self.leases = [self.group.lease() for _ in range(3)]
        self.waiting: dict[int, Question] = {}
        self.woken: list[int] = []
        self.last_ticket = 0

    def wait(self, question: Question) -> None:
        self.last_ticket += 1
        if ask(self.group, question, self.last_ticket) is None:
            self.waiting[self.last_ticket] = question

    @rule(key=user_keys | st.just(b""), end=ends)
    def watch(self, key: bytes, end: bytes | None) -> None:
        self.wait(GetChanges(key or b"a", end, self.group.machine.revision))

    @rule(place=st.integers(0, 2), number=st.integers(1, 2))
    def stand(self, place: int, number: int) -> None:
        token = self.group.token(self.leases[place], number)
        self.wait(GetClaimState(self.leases[place], number, token))

    @rule(place=st.integers(0, 2), number=st.integers(1, 2))
    def release(self, place: int, number: int) -> None:
        self.group.do(Release(self.leases[place], number, settled=9))

    @rule(key=user_keys)
    def put(self, key: bytes) -> None:
        self.group.do(Put(key, b""))

    @rule(key=user_keys, end=ends)
    def delete(self, key: bytes, end: bytes | None) -> None:
        self.group.do(Delete(key, end))

    @rule(data=st.data())
    def answer(self, data: st.DataObject) -> None:
        for ticket in [*self.woken]:
            if data.draw(st.booleans()):
                self.woken.remove(ticket)
                question = self.waiting.pop(ticket)
                if ask(self.group, question, ticket) is None:
                    self.waiting[ticket] = question

    @invariant()
    def all_who_have_an_answer_are_woken(self) -> None:
        if self.waiting:
            data = msgspec.msgpack.encode([*self.waiting.values()])
            replies = msgspec.msgpack.decode(self.group.machine.query(data), type=Replies)
            self.woken += self.group.machine.woken_tickets()
            for (ticket, question), reply in zip(self.waiting.items(), replies, strict=True):
                assert ticket in self.woken or not ends_wait(reply, question)


AgainstAskingEverybody.TestCase.settings = settings(
    max_examples=60, stateful_step_count=30, derandomize=True
)
TestAgainstAskingEverybody = pytest.mark.slow(AgainstAskingEverybody.TestCase)
