"""What format 4 added to queues: priorities, delays, expiry, results, transactions, schedules."""

from typing import Any

import msgspec
import pytest

from raycons.runtime.state_machines.kv.commands import (
    Compare,
    Failed,
    FailureCode,
    Put,
    Relation,
    Target,
    Txn,
)
from raycons.runtime.state_machines.kv.coordination import (
    ClaimState,
    GetClaimState,
    GetQueueLengths,
    Release,
    RetriedOrDiscarded,
    RevokeLease,
    Take,
)
from raycons.runtime.state_machines.kv.format3 import PushDeduplicated, ResumeClaim
from raycons.runtime.state_machines.kv.formats import AnyResults, Replies
from raycons.runtime.state_machines.kv.queues import idempotency_keys, ready_items
from raycons.runtime.state_machines.kv.queues.attempts import LOST, OVERDUE
from raycons.runtime.state_machines.kv.queues.messages import (
    ClaimedMany,
    Disposition,
    Enqueue,
    Enqueued,
    EnqueueOptions,
    FinishItems,
    GetItemState,
    ItemsFinished,
    ItemState,
    ItemStatus,
    ListItems,
    ListSchedules,
    QueueTransaction,
    QueueTransactionDone,
    RetryOrDiscard,
    SetSchedule,
    TakeMany,
    TakeShared,
    Tick,
    Unschedule,
)

from .dict_state import rows
from .test_leases import SECOND_US
from .test_queues import JOBS, Queue

HOUR_US = 3600 * SECOND_US


class Work(Queue):
    """A queue with one worker, whose lease does not run out."""

    def __init__(self) -> None:
        super().__init__()
        self.worker = self.lease(10**6 * HOUR_US)
        self.number = 1  # of its next claim
        self.held: tuple[int, ...] = ()  # the numbers of the claims that it made last

    def do(self, operation: Any, version: int = 4) -> Any:
        return super().do(operation, version)

    def ask(self, question: Any) -> Any:
        return super().ask(question)

    def put(self, *values: bytes, key: bytes = b"", **terms: int) -> int:
        done = self.do(Enqueue(JOBS, values, (key,) if key else (), EnqueueOptions(**terms)))
        assert isinstance(done, Enqueued)
        return done.known[0][1] if done.known else done.first

    def get_many(self, most: int = 1, **options: Any) -> list[bytes]:
        taken = self.do(TakeMany(self.worker, self.number, JOBS, False, most=most, **options))
        items = [taken.item, *getattr(taken, "beside", ())] if taken.item else []
        self.held = tuple(range(self.number, self.number + len(items)))
        self.number += most
        return [item.value for item in items]

    def finish(
        self, ending: Disposition = Disposition.DONE, *results: bytes, error: str = ""
    ) -> None:
        assert self.do(
            FinishItems(self.worker, self.held, ending, results, error)
        ) == ItemsFinished(())

    def drain(self) -> list[bytes]:
        values = []
        while some := self.get_many(7):
            values += some
            self.finish()
        return values

    def stage(self, item_id: int) -> ItemState:
        return ItemState(self.ask(GetItemState(JOBS, item_id)).stage)

    def leftovers(self) -> list[bytes]:
        """The stored keys of queues, other than those of known keys."""
        return [key for _, key, _ in rows(self.state) if key[0] in b"\x08\x09\x30\x31\x32\x33"]


@pytest.fixture
def work() -> Work:
    return Work()


# --- order ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("restarts", [False, True])
def test_a_higher_priority_goes_first_and_each_keeps_its_order(
    work: Work, restarts: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ready_items, "_LOOK_AHEAD", 2)
    monkeypatch.setattr(ready_items, "_MAX_KEPT", 3)
    priorities = [0, -1, 2**31 - 1, 0, 1, -(2**31 - 1), 1, -1, 0] * 2
    for number, priority in enumerate(priorities):
        work.put(b"%d" % number, priority=priority)
    if restarts:
        work.restart()
    expected = sorted(range(len(priorities)), key=lambda number: -priorities[number])
    assert work.drain() == [b"%d" % number for number in expected]
    assert not work.leftovers()


def test_an_item_that_returns_has_its_old_place_within_its_priority(work: Work) -> None:
    work.put(b"a", b"b", priority=1)
    assert work.get_many() == [b"a"]
    work.put(b"urgent", priority=2)
    work.push(b"plain")
    work.finish(Disposition.FAILED)
    assert work.drain() == [b"urgent", b"a", b"b", b"plain"]


# --- times ----------------------------------------------------------------------------------------


def test_a_delay_ends_in_an_entry_which_serves_a_waiting_claim(work: Work) -> None:
    item_id = work.put(b"later", after_us=30 * SECOND_US)
    work.take(work.worker, 99)
    work.restart()
    assert work.ask(GetQueueLengths(b"")).queues[0].delayed == 1
    work.machine.keep_alive_command(work.now_us, lambda _: False)
    assert work.machine.next_due_us(work.now_us) == work.now_us + 30 * SECOND_US
    assert not work.machine.has_urgent_work
    work.pass_time(30 * SECOND_US - 1)
    assert work.stage(item_id) is ItemState.DELAYED
    work.pass_time(1)
    assert work.ask(GetClaimState(work.worker, 99)).item.value == b"later"


def test_the_leader_looks_again_at_once_after_a_short_delay_was_set(work: Work) -> None:
    work.put(b"soon", after_us=SECOND_US // 10)
    assert work.machine.has_urgent_work
    work.pass_time(SECOND_US)
    assert not work.machine.has_urgent_work


def test_attempts_wait_for_their_delays_and_the_last_error_is_kept(work: Work) -> None:
    item_id = work.put(b"mail")
    for attempt, delay_s in enumerate([1, 10, 10, 0]):
        assert work.get_many(most_deliveries=4, delays_us=(SECOND_US, 10 * SECOND_US))
        work.restart()
        work.finish(Disposition.FAILED, error=f"attempt {attempt}")
        if delay_s:
            work.pass_time(delay_s * SECOND_US - 1)
            assert not work.get_many()
            work.pass_time(1)
    (listed,) = work.ask(ListItems(JOBS, only_dead_letters=True)).items
    assert (listed.item_id, listed.deliveries, listed.error) == (item_id, 4, "attempt 3")
    assert work.ask(GetItemState(JOBS, item_id)) == ItemStatus(
        ItemState.DEAD_LETTER, None, "attempt 3"
    )


def test_the_error_says_so_if_a_worker_was_lost_or_too_slow(work: Work) -> None:
    item_id = work.put(b"a")
    work.take(dead := work.lease())
    work.do(RevokeLease(dead))
    assert work.ask(GetItemState(JOBS, item_id)).error == LOST
    work.get_many(at_most_us=1)
    work.pass_time(2)
    assert work.ask(GetItemState(JOBS, item_id)).error == OVERDUE


def test_finished_work_counts_though_its_item_waits_for_the_next_attempt(work: Work) -> None:
    work.put(b"a", priority=3)
    cut_off = work.lease()
    taken = work.do(TakeMany(cut_off, 1, JOBS, delays_us=(HOUR_US,)))
    work.do(RevokeLease(cut_off))
    assert work.do(ResumeClaim(work.worker, 1, cut_off, taken.token)).item.deliveries == 0
    work.do(Release(work.worker, 1, done=True))
    assert not work.leftovers()


def test_an_expired_item_is_not_granted_even_before_its_timer_is_handled(work: Work) -> None:
    item_id = work.put(b"stale", expires_us=SECOND_US, keep_us=HOUR_US)
    work.put(b"fresh")
    work.now_us += SECOND_US
    assert work.drain() == [b"fresh"]
    assert work.stage(item_id) is ItemState.EXPIRED


def test_many_expired_items_leave_in_several_entries_and_hold_up_nobody(work: Work) -> None:
    for _ in range(2):
        work.put(*[b"stale"] * 1000, expires_us=SECOND_US)
    work.put(b"fresh")
    work.now_us += SECOND_US
    assert work.take(work.worker, 99) is None
    assert work.length()[0] > 1000
    work.pass_time(0)
    assert work.ask(GetClaimState(work.worker, 99)).item.value == b"fresh"
    assert work.length() == (0, 1, 0)


def test_an_item_expires_while_it_is_delayed_but_not_while_it_is_taken(work: Work) -> None:
    delayed = work.put(b"delayed", after_us=HOUR_US, expires_us=SECOND_US, keep_us=HOUR_US)
    taken = work.put(b"taken", expires_us=SECOND_US, keep_us=HOUR_US)
    work.get_many()
    work.pass_time(2 * SECOND_US)
    assert (work.stage(delayed), work.stage(taken)) == (ItemState.EXPIRED, ItemState.TAKEN)
    work.finish(Disposition.DECLINED)
    work.pass_time(0)
    assert work.stage(taken) is ItemState.EXPIRED
    work.pass_time(2 * HOUR_US)
    assert not work.leftovers()


def test_the_end_of_an_item_is_kept_though_two_of_its_timers_were_due_at_once(work: Work) -> None:
    item_id = work.put(b"a", after_us=1, expires_us=2, keep_us=HOUR_US)
    work.pass_time(5)
    assert work.stage(item_id) is ItemState.EXPIRED


# --- keys and results -----------------------------------------------------------------------------


def test_a_result_is_kept_for_its_time_and_a_repeated_put_finds_it(work: Work) -> None:
    item_id = work.put(b"a", key=b"order 7", keep_us=HOUR_US)
    question = msgspec.msgpack.encode((GetItemState(JOBS, item_id, waits=True),))
    assert work.machine.long_poll(1, question) is None
    work.get_many()
    assert not work.machine.woken_tickets()
    work.finish(Disposition.DONE, b"sent")
    assert work.machine.woken_tickets() == [1]
    answer = msgspec.msgpack.decode(work.machine.long_poll(1, question) or b"", type=Replies)
    assert answer == (ItemStatus(ItemState.DONE, b"sent"),)
    work.restart()
    work.pass_time(HOUR_US - 1)
    assert work.put(b"again", key=b"order 7") == item_id
    assert work.stage(item_id) is ItemState.DONE
    work.pass_time(SECOND_US + 1)
    assert work.stage(item_id) is ItemState.UNKNOWN
    assert not work.leftovers()


def test_both_formats_know_each_others_keys_until_a_week_after_the_end(work: Work) -> None:
    work.do(PushDeduplicated(JOBS, b"old", b"old"), version=3)
    work.put(b"new", key=b"new", after_us=2 * idempotency_keys.RETENTION_US)
    assert work.put(b"twice", key=b"old") == 0
    work.pass_time(2 * idempotency_keys.RETENTION_US)
    assert work.do(PushDeduplicated(JOBS, b"twice", b"new")).item_id == 0
    assert work.drain() == [b"old", b"new"]
    work.pass_time(idempotency_keys.RETENTION_US + 1)
    work.put(b"anew", key=b"new")
    assert work.drain() == [b"anew"]


def test_format_4_keeps_the_key_of_a_discarded_item_and_frees_items_that_fail_together(
    work: Work,
) -> None:
    item_id = work.put(b"a", key=b"key")
    work.do(RetryOrDiscard(JOBS, (item_id,), retry=False))
    assert work.put(b"again", key=b"key") == item_id
    work.put(b"b", b"c")
    work.get_many(2, most_deliveries=1)
    work.finish(Disposition.FAILED)
    assert work.length() == (2, 0, 0)


@pytest.mark.slow
@pytest.mark.parametrize(("version", "fields"), [(2, 3), (3, 3), (4, 4), (5, 6)])
def test_an_answer_has_the_fields_of_its_format_and_ends_at_its_size(
    work: Work, version: int, fields: int
) -> None:
    work.put(*[bytes(1 << 20)] * 10)
    takes = [Take(work.worker, number, JOBS) for number in range(1, 11)]
    answers = msgspec.msgpack.decode(work.apply(msgspec.msgpack.encode(takes), version))
    assert [len(item) for *_, item in answers] == [fields] * 9


def test_items_that_are_taken_together_have_the_fields_of_format_4(work: Work) -> None:
    work.put(b"a", b"b")
    take = msgspec.msgpack.encode([TakeMany(work.worker, 1, JOBS, most=2)])
    ((*_, first, (second,)),) = msgspec.msgpack.decode(work.apply(take, 4))
    assert (first[1:], second[1:]) == ([0, b"a", 0], [0, b"b", 0])


def test_chosen_items_are_retried_or_discarded_but_never_a_taken_one(work: Work) -> None:
    first = work.put(b"a", b"b", b"c", b"d", keep_us=HOUR_US)
    for _ in range(2):
        work.get_many(most_deliveries=1)
        work.finish(Disposition.FAILED)
    assert work.get_many() == [b"c"]
    assert work.do(RetryOrDiscard(JOBS, (first + 1, first + 3), retry=True)) == RetriedOrDiscarded(
        1
    )
    assert work.do(
        RetryOrDiscard(JOBS, (first, first + 2, first + 3), retry=False)
    ) == RetriedOrDiscarded(2)
    stages = [work.stage(first + step) for step in range(4)]
    assert stages == [ItemState.DISCARDED, ItemState.FREE, ItemState.TAKEN, ItemState.DISCARDED]


# --- many items -----------------------------------------------------------------------------------


def test_three_returns_of_an_item_with_others_are_excused_unless_they_are_undone(
    work: Work,
) -> None:
    work.put(b"a")
    seen = []
    for death in range(5):
        lease = work.lease(HOUR_US)
        taken = work.do(TakeShared(lease, 1, JOBS, False, 0, 2, is_concurrent=True), version=5)
        seen.append((taken.item.deliveries, taken.item.is_suspect))
        work.do(RevokeLease(lease), version=5)
        if death in (2, 3):
            former, lease = lease, work.lease(HOUR_US)
            resumed = work.do(ResumeClaim(lease, 1, former, taken.token), version=5)
            assert resumed.item == taken.item
            work.do(RevokeLease(lease), version=5)
    assert (seen, work.length()) == ([(0, False)] * 3 + [(0, True), (1, True)], (0, 0, 1))


def test_a_repeated_request_for_many_items_gets_the_same_ones(work: Work) -> None:
    work.put(b"a", b"b", b"c", b"d", keep_us=HOUR_US)
    asked = TakeMany(work.worker, 1, JOBS, most=3)
    taken = work.do(asked)
    assert isinstance(taken, ClaimedMany)
    work.restart()
    assert work.do(asked) == taken
    assert work.ask(GetClaimState(work.worker, 3)) == ClaimState(
        taken.token + 2, False, taken.beside[1]
    )
    assert work.do(
        FinishItems(work.worker, (1, 2, 3, 4), Disposition.DONE, late=(1,))
    ) == ItemsFinished((4,))
    assert work.do(asked) == ClaimState(0, False)
    assert work.length() == (1, 0, 0)


@pytest.mark.slow
def test_one_command_handles_a_limited_number_of_items_each_with_its_own_id(work: Work) -> None:
    body = msgspec.msgpack.encode([Enqueue(JOBS, (b"a",) * 1000)] * 5)
    assert len(msgspec.msgpack.decode(work.apply(body), type=AnyResults)) == 4
    work.put(b"a")
    assert len(work.drain()) == 4001


def test_the_items_of_one_answer_are_limited_in_size(work: Work) -> None:
    for _ in range(6):
        work.put(bytes(2**20))
    assert len(work.get_many(6)) == 4


@pytest.mark.parametrize(
    "operation",
    [
        Enqueue(b"", (b"a",)),
        Enqueue(JOBS, (b"a",) * 1001),
        Enqueue(JOBS, (b"a", b"b"), (b"key",)),
        Enqueue(JOBS, (b"a",), (b"",)),
        Enqueue(JOBS, (b"a",), (), EnqueueOptions(priority=2**31)),
        Enqueue(JOBS, (b"a",), (), EnqueueOptions(after_us=-1)),
        Enqueue(JOBS, (b"a",), (), EnqueueOptions(keep_us=2**64 - 1)),
        TakeMany(4096, 1, JOBS, most=0),
        TakeMany(4096, 2**64 - 1, JOBS, most=2),
        TakeMany(4096, 1, JOBS, delays_us=(2**64 - 1,)),
        FinishItems(4096, (1, 1), Disposition.DONE),
        FinishItems(4096, (1, 2), Disposition.DONE, (b"one",)),
        RetryOrDiscard(JOBS, (-1,), False),
        RetryOrDiscard(bytes(70_000), (1,), False),
        SetSchedule(JOBS, bytes(2000), b"rule", 0, b"a"),
        QueueTransaction(Txn((), (Put(b"a", b"1"),), ()), (), (Enqueue(b"", (b"a",)),)),
        QueueTransaction(Txn((), (Put(b"", b"1"),), ()), (Enqueue(JOBS, (b"a",)),), ()),
    ],
)
def test_an_invalid_operation_is_refused_and_changes_nothing(work: Work, operation: Any) -> None:
    work.put(b"a", b"b")
    before = rows(work.state)
    assert isinstance(work.do(operation), Failed)
    assert rows(work.state) == before


# --- transactions ---------------------------------------------------------------------------------


def test_items_and_keys_change_together_or_not_at_all(work: Work) -> None:
    work.put(b"order")
    work.get_many()
    absent = Compare(b"paid", Target.VERSION, Relation.EQUAL, 0)
    txn = Txn((absent,), (Put(b"paid", b"1"),), ())
    done, ship = FinishItems(work.worker, work.held, Disposition.DONE), Enqueue(JOBS, (b"ship",))
    unheld = work.do(
        QueueTransaction(txn, (ship, FinishItems(work.worker, (77,), Disposition.DONE)), ())
    )
    assert unheld.reason is FailureCode.NOT_HELD
    assert (work.get(b"paid"), work.length()) == (None, (0, 1, 0))
    both = QueueTransaction(txn, (done, ship, ship), (Enqueue(JOBS, (b"paid twice",)),))
    assert isinstance(work.do(both), QueueTransactionDone)
    assert (work.get(b"paid"), work.length()) == (b"1", (2, 0, 0))
    assert not work.do(both).done.succeeded
    assert work.drain() == [b"ship", b"ship", b"paid twice"]


# --- schedules ------------------------------------------------------------------------------------


def test_a_tick_enters_once_whoever_proposes_it(work: Work) -> None:
    id = work.do(SetSchedule(JOBS, b"report", b"rule", 100, b"a")).id
    assert work.do(Tick(JOBS, b"report", id, (100, 200, 200))).last_us == 200
    work.restart()
    for ticks_us in [(200, 300), (200,), (250,)]:
        assert work.do(Tick(JOBS, b"report", id, ticks_us)).last_us == 300
    taken = work.do(TakeMany(work.worker, 1, JOBS, most=5))
    assert [item.tick_us for item in (taken.item, *taken.beside)] == [200, 300]


def test_a_late_proposal_of_a_paused_proposer_does_not_enter(work: Work) -> None:
    old = work.do(SetSchedule(JOBS, b"report", b"rule", 0, b"a")).id
    new = work.do(SetSchedule(JOBS, b"report", b"another rule", 0, b"a")).id
    work.do(Tick(JOBS, b"report", old, (100,)))
    work.do(Tick(JOBS, b"report", new, (100,), until_us=work.now_us - 1))
    assert work.do(Unschedule(JOBS, b"report")).ended
    assert work.do(Tick(JOBS, b"report", new, (100,))).id == 0
    assert work.length() == (0, 0, 0)


def test_a_schedule_that_is_set_again_keeps_its_missed_ticks_unless_its_rule_changes(
    work: Work,
) -> None:
    work.do(SetSchedule(JOBS, b"report", b"rule", 100, b"a"))
    known_ids = tuple(each.id for each in work.ask(ListSchedules()).schedules)
    assert work.machine.long_poll(1, msgspec.msgpack.encode((ListSchedules(known_ids),))) is None
    assert work.do(SetSchedule(JOBS, b"report", b"rule", 500, b"b")).last_us == 100
    assert work.machine.woken_tickets() == [1]
    assert work.do(SetSchedule(JOBS, b"report", b"another", 500, b"b")).last_us == 500
    assert work.do(SetSchedule(JOBS, b"report", b"a third", 50, b"b")).last_us == 500
