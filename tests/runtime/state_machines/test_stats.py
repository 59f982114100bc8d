"""Questions for monitoring: right after any operation, and with work that does not grow."""

from random import Random
from typing import Any

import msgspec
import pytest

from raycons.runtime.state_machines.kv.commands import Put
from raycons.runtime.state_machines.kv.coordination import (
    GetQueueLengths,
    Push,
    PutAttached,
    Release,
    RetryOrDiscardAll,
    RevokeLease,
    Take,
)
from raycons.runtime.state_machines.kv.formats import Question, Replies
from raycons.runtime.state_machines.kv.queues.messages import (
    Enqueue,
    EnqueueOptions,
    SetPaused,
    TakeMany,
)
from raycons.runtime.state_machines.kv.rate_limits.messages import (
    BorrowPermits,
    RateRule,
    WaiterGroup,
)
from raycons.runtime.state_machines.kv.stats.messages import (
    GetTtls,
    ItemCounts,
    LimitRow,
    ListHolders,
    ListLimits,
    ListQueues,
    QueueFilter,
    QueueRow,
)
from tests.work import counted_calls

from .dict_state import rows
from .test_leases import SECOND_US, Group

JOBS = b"queue/jobs"


class Asked(Group):
    def ask(self, question: Question) -> Any:
        answer = self.machine.query(msgspec.msgpack.encode((question,)))
        return msgspec.msgpack.decode(answer, type=Replies)[0]

    def row(self) -> QueueRow:
        (row,) = self.ask(ListQueues(JOBS, 1)).rows
        return row

    def names(self, only: QueueFilter) -> list[bytes]:
        return [row.name for row in self.ask(ListQueues(b"", 100, only)).rows]


@pytest.fixture
def group() -> Asked:
    return Asked()


def test_the_oldest_item_ages_without_entries_and_over_a_restart(group: Asked) -> None:
    group.do(Enqueue(JOBS, (b"a",)))
    group.pass_time(3 * SECOND_US)
    group.do(Push(JOBS, b"b"))
    group.restart()
    group.pass_time(4 * SECOND_US)
    assert group.row().oldest_us == 7 * SECOND_US
    group.do(Take(group.lease(), 1, JOBS))
    assert group.row().oldest_us == 4 * SECOND_US


@pytest.mark.parametrize("restarts", [False, True])
def test_the_oldest_item_may_starve_behind_higher_priorities(group: Asked, restarts: bool) -> None:
    starving = group.do(Enqueue(JOBS, (b"a",), terms=EnqueueOptions(priority=-1))).first
    group.pass_time(SECOND_US)
    for priority in (0, 5):
        group.do(Enqueue(JOBS, (b"b",) * 300, terms=EnqueueOptions(priority=priority)))
    if restarts:
        group.restart()
        group.pass_time(0)
    assert (group.row().oldest, group.row().oldest_us) == (starving, SECOND_US)


def test_a_delayed_or_retried_item_ages_from_when_it_is_free(group: Asked) -> None:
    group.do(Enqueue(JOBS, (b"a",), terms=EnqueueOptions(after_us=60 * SECOND_US)))
    assert group.row().oldest_us is None
    group.pass_time(60 * SECOND_US)
    assert group.row().oldest_us == 0
    lease = group.lease()
    group.do(Take(lease, 1, JOBS, most_deliveries=1))
    group.do(Release(lease, 1))
    group.pass_time(SECOND_US)
    group.do(RetryOrDiscardAll(JOBS, retry=True))
    assert group.row().oldest_us == 0


def test_a_retried_item_does_not_hide_the_age_of_those_behind_it(group: Asked) -> None:
    group.do(Enqueue(JOBS, (b"fails", b"waits")))
    lease = group.lease()
    group.do(Take(lease, 1, JOBS, most_deliveries=1))
    group.do(Release(lease, 1))
    group.pass_time(5 * SECOND_US)
    before = group.row()
    group.do(RetryOrDiscardAll(JOBS, retry=True))
    assert group.row().oldest == before.oldest - 1
    assert group.row().oldest_us == group.row().idle_us == before.oldest_us == 5 * SECOND_US


def test_a_paused_queue_is_listed_also_without_items_and_is_not_idle(group: Asked) -> None:
    assert group.names(QueueFilter.ALL) == []
    group.do(SetPaused(JOBS, True))
    assert group.row().paused
    group.do(Push(JOBS, b"a"))
    assert group.names(QueueFilter.IDLE) == [] and group.row().oldest_us == 0
    group.do(SetPaused(JOBS, False))
    assert group.names(QueueFilter.IDLE) == [JOBS]


def test_an_item_of_an_earlier_format_has_no_age(group: Asked) -> None:
    group.do(Enqueue(JOBS, (b"a",)), version=4)
    assert (group.row().counts.free, group.row().oldest_us) == (1, None)


def test_a_queue_is_idle_from_the_end_of_its_last_claim(group: Asked) -> None:
    group.do(Enqueue(JOBS, (b"a", b"b")))
    lease = group.lease()
    group.do(Take(lease, 1, JOBS))
    group.pass_time(5 * SECOND_US)
    assert group.row().idle_us is None
    (holder,) = group.ask(ListHolders(JOBS, 10)).rows
    assert holder.item and holder.age_us == 5 * SECOND_US
    group.do(Release(lease, 1, done=True))
    group.pass_time(SECOND_US)
    assert (group.row().idle_us, group.row().oldest_us) == (SECOND_US, 6 * SECOND_US)
    assert group.ask(ListQueues(b"", 0)).done == 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_the_index_agrees_with_the_lengths_and_changes_no_state(seed: int) -> None:
    random, group, unasked = Random(seed), Asked(), Asked()
    lease, _ = group.lease(10**12), unasked.lease(10**12)
    for number in range(1, 150):
        name = b"queue/%d" % random.randrange(4)
        operation = random.choice(
            [
                Enqueue(
                    name, (b"v",), terms=EnqueueOptions(random.randrange(2), random.choice([0, 9]))
                ),
                Take(lease, number, name, most_deliveries=1),
                TakeMany(lease, 1000 * number, name, waits=False, most=2),
                *[Release(lease, random.randrange(number), done=random.random() < 0.5)] * 3,
                RetryOrDiscardAll(name, retry=random.random() < 0.5),
            ]
        )
        for each in (group, unasked):
            each.do(operation)
            each.pass_time(5)
        listed = group.ask(ListQueues(b"", 100))
        lengths = {
            name: ItemCounts(*rest[:4])
            for name, *rest in map(_fields, group.ask(GetQueueLengths(b"")).queues)
        }
        assert {row.name: row.counts for row in listed.rows} == lengths
        assert listed.counts == ItemCounts(
            *map(sum, zip(*map(_fields, lengths.values()), strict=True))
        )
        assert group.names(QueueFilter.FAILED) == sorted(n for n, c in lengths.items() if c.failed)
        assert group.names(QueueFilter.IDLE) == sorted(
            n for n, c in lengths.items() if c.free and not c.taken
        )
    group.do(RevokeLease(lease))
    unasked.do(RevokeLease(lease))
    assert rows(group.state) == rows(unasked.state)


_fields = msgspec.structs.astuple


@pytest.mark.slow
def test_a_page_of_queues_takes_the_same_work_among_many() -> None:
    def work(queues: int, items: int) -> int:
        group = Asked()
        for number in range(queues):
            group.do(Enqueue(b"queue/%04d" % number, (b"v",) * (items if number < 10 else 1)))
        group.ask(ListQueues(b"", 10))
        group.do(Push(b"queue/0001", b"v"))
        with counted_calls() as calls:
            group.ask(ListQueues(b"", 10))
        return calls.count

    assert work(2000, 1000) <= 1.05 * work(20, 2)


def test_rate_limits_are_listed_with_their_use_until_it_has_passed(group: Asked) -> None:
    for name in (b"a", b"b"):
        for taker, permits in ((1, 7), (2, 5)):
            rules, item_ids = (RateRule(10, SECOND_US),), (WaiterGroup(permits, 0),)
            group.do(BorrowPermits(name, rules, taker, 1, 0, 0, 0, 1000, permits, item_ids))
    listed = group.ask(ListLimits(b"", 1))
    assert (listed.rows, listed.next) == ((LimitRow(b"a", 10, SECOND_US, 7, 5),), b"b")
    group.pass_time(2 * SECOND_US)
    assert group.ask(ListLimits(b"", 10)).rows == ()


def test_keys_have_their_own_time_to_live_or_that_of_their_lease(group: Asked) -> None:
    group.do(Put(b"plain", b""))
    group.do(PutAttached(Put(b"timed", b""), ttl_us=60 * SECOND_US))
    group.do(PutAttached(Put(b"leased", b""), lease=group.lease(10 * SECOND_US)))
    group.pass_time(SECOND_US)
    left_us = group.ask(GetTtls((b"plain", b"timed", b"leased", b"absent"))).left_us
    assert left_us == (None, 59 * SECOND_US, 9 * SECOND_US, None)
