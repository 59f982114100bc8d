"""A register's record: the effects of operations, each of which happens once."""

from typing import Any

import pytest

from raycons.config import RegisterSettings
from raycons.runtime.state_machines.kv.commands import (
    FORGOTTEN,
    Append,
    Compact,
    CompareAndSwap,
    Delete,
    DeleteDone,
    Failed,
    FailureCode,
    KeyValue,
    Put,
    PutDone,
    Range,
    RangeDone,
    SwapDone,
    Txn,
)
from raycons.runtime.state_machines.kv.settings import KeyValueSettings
from raycons.runtime.state_machines.register import Quiesce, Quiesced, RegisterMachine, Request

KEY = b"k"
SESSION = 10


def registry(**bounds: int) -> RegisterMachine:
    return RegisterMachine(KeyValueSettings(), RegisterSettings(**bounds))


def ask(operation: Any, number: int = 1, *, session: int = SESSION, mark: int = 1) -> Request:
    return Request(operation, session, number, 0, mark)


def carry_out(
    value: bytes, *requests: Any, round: int = 1, erased: int = 0, **bounds: int
) -> tuple[bytes, list[Any]]:
    changed = registry(**bounds).change(value, erased, round, requests)
    return changed.value, list(changed.outcomes)


def test_operations_are_carried_out_in_order() -> None:
    value, told = carry_out(
        b"",
        ask(Put(KEY, b"a"), 1),
        ask(CompareAndSwap(KEY, b"b", b"c"), 2),
        ask(CompareAndSwap(KEY, b"a", b"b"), 3),
        ask(Delete(KEY), 4),
        ask(Delete(KEY), 5),
        ask(CompareAndSwap(KEY, None, b"d"), 6),
    )
    assert told == [
        PutDone(1),
        SwapDone(1, False),
        SwapDone(2, True),
        DeleteDone(3, 1),
        DeleteDone(3, 0),
        SwapDone(4, True),
    ]
    [found] = registry().look(value, [ask(Range(KEY), session=0)])
    assert found == RangeDone(4, (KeyValue(KEY, b"d", 4, 4, 1),), 1, False)


def test_an_append_adds_once_and_not_beyond_the_limit() -> None:
    one = RegisterMachine(KeyValueSettings(max_value_bytes=3), RegisterSettings())
    first = ask(Append(KEY, b"ab"), 1)
    second = ask(Append(KEY, b"c"), 2)
    third = ask(Append(KEY, b"d"), 3)
    update = one.change(b"", 0, 1, [first, second, first, third])
    value, told = update.value, update.outcomes
    [found] = one.look(value, [ask(Range(KEY), session=0)])
    assert found == RangeDone(2, (KeyValue(KEY, b"abc", 1, 2, 2),), 1, False)
    assert told[:3] == [PutDone(1), PutDone(2), PutDone(1)]
    refused = told[3]
    assert isinstance(refused, Failed)
    assert (refused.reason, refused.bound) == (FailureCode.TOO_LARGE, 3)
    told = one.change(value, 0, 2, [ask(Put(KEY, b""), 4), third]).outcomes
    assert told == [PutDone(3), refused], "a retry is answered as before, though it would fit now"


def test_revisions_are_at_least_the_rounds_of_their_ballots() -> None:
    value, told = carry_out(b"", ask(Put(KEY, b"a"), 1), ask(Put(KEY, b"b"), 2), round=40)
    assert told == [PutDone(40), PutDone(41)]
    _, told = carry_out(value, ask(Put(KEY, b"c"), 3), round=41)
    assert told == [PutDone(42)]


def test_a_request_that_comes_again_is_answered_as_before() -> None:
    value, [first] = carry_out(b"", ask(Put(KEY, b"a"), 1))
    value, _ = carry_out(value, ask(Put(KEY, b"b"), 2), round=2)
    value, [again] = carry_out(value, ask(Put(KEY, b"a"), 1), round=3)
    assert again == first
    [found] = registry().look(value, [ask(Range(KEY), session=0)])
    assert found.pairs[0].value == b"b"
    # And in one and the same change.
    _, told = carry_out(
        b"", ask(CompareAndSwap(KEY, None, b"a"), 1), ask(CompareAndSwap(KEY, None, b"a"), 1)
    )
    assert told[0] == told[1] == SwapDone(1, True)


def test_answers_below_the_clients_mark_are_forgotten_and_not_given_again() -> None:
    value, _ = carry_out(b"", ask(Put(KEY, b"a"), 1))
    value, _ = carry_out(value, ask(Put(KEY, b"b"), 2, mark=2))
    _, told = carry_out(value, ask(Put(KEY, b"a"), 1))
    assert told == [FORGOTTEN]


def test_an_evicted_session_is_distinguished_from_a_new_one() -> None:
    value, _ = carry_out(b"", ask(Put(KEY, b"a"), session=10))
    value, _ = carry_out(value, ask(Put(KEY, b"b"), session=20), max_sessions=1)
    _, told = carry_out(
        value,
        ask(Put(KEY, b"a"), session=10),
        ask(Put(KEY, b"c"), session=15),
        ask(Put(KEY, b"d"), session=30),
    )
    assert told == [FORGOTTEN, PutDone(3), PutDone(4)]


def test_the_oldest_sessions_go_first_where_answers_take_too_much_room() -> None:
    many = [ask(Put(KEY, b"x"), session=10, number=number) for number in range(1, 21)]
    value, _ = carry_out(b"", *many)
    value, _ = carry_out(value, ask(Put(KEY, b"b"), session=20), max_answer_bytes=50)
    _, told = carry_out(value, ask(Put(KEY, b"b"), session=20), ask(Put(KEY, b"c"), session=10))
    assert told == [PutDone(21), FORGOTTEN]


def test_swaps_that_fail_leave_no_copies_of_the_value_in_the_record() -> None:
    value, _ = carry_out(b"", ask(Put(KEY, b"x" * 100_000)))
    failing = [ask(CompareAndSwap(KEY, b"", b"y"), session=session) for session in range(20, 40)]
    value, told = carry_out(value, *failing)
    assert told == [SwapDone(1, False)] * 20
    assert len(value) < 101_000


def test_an_absent_register_refuses_sessions_from_before_the_last_erasure() -> None:
    _, told = carry_out(b"", ask(Put(KEY, b"a"), session=10), erased=10)
    assert told == [FORGOTTEN]
    _, told = carry_out(b"", ask(Put(KEY, b"a"), session=11), erased=10)
    assert told == [PutDone(1)]
    one = registry()
    one.change(b"", 10, 1, [])
    assert one.highest == 10  # the next session is above it


def test_settling_a_tombstone_changes_nothing_and_reports_what_outlives_it() -> None:
    value, _ = carry_out(b"", ask(Put(KEY, b"a"), session=30), round=9)
    same, told = carry_out(value, Quiesce("collect"))
    assert (same, told) == (value, [Quiesced(False, 30, 9)])
    value, _ = carry_out(value, ask(Delete(KEY), session=20), round=11)
    _, told = carry_out(value, Quiesce("collect"))
    assert told == [Quiesced(True, 30, 11)]
    _, told = carry_out(b"", Quiesce("collect"), erased=7)
    assert told == [Quiesced(True, 7, 0)]


@pytest.mark.parametrize(
    ("operation", "named"),
    [
        (Txn((), (), ()), "a transaction"),
        (Range(b"a", b"b"), "a range of keys"),
        (Range(b"a", revision=4), "an older revision"),
        (Delete(b"a", b"b"), "deletion of a range"),
        (Compact(3), "a compaction"),
    ],
)
def test_what_a_register_cannot_do_is_refused_with_its_name_and_a_remedy(
    operation: Any, named: str
) -> None:
    refusal = registry().validate(operation)
    assert isinstance(refusal, Failed)
    assert refusal.reason is FailureCode.UNSUPPORTED
    assert named in refusal.message
    assert 'protocol="raft"' in refusal.message


def test_bounds_hold_as_in_the_other_protocols() -> None:
    one = RegisterMachine(KeyValueSettings(max_key_bytes=2, max_value_bytes=3), RegisterSettings())
    assert one.validate(Put(b"k", b"123")) is None
    for broken in (Put(b"", b"1"), Put(b"key", b"1"), Put(b"k", b"1234"), Delete(b""), Range(b"")):
        refusal = one.validate(broken)
        assert refusal is not None, broken
        assert refusal.reason is FailureCode.INVALID
