"""The model of the store, which checks the answers to clients."""

import msgspec
import pytest

from raycons import errors
from raycons.lab.simulation.world import Violation
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv.commands import (
    Append,
    CompareAndSwap,
    Delete,
    DeleteDone,
    KeyValue,
    Operation,
    Put,
    PutDone,
    Range,
    RangeDone,
    Result,
    SwapDone,
    Txn,
    TxnDone,
)
from raycons.runtime.state_machines.kv.settings import too_large_failure
from raycons.selftest.simulation.checks.history import KEY_VALUE, HistoryChecker
from raycons.selftest.simulation.checks.oracle import Oracle
from raycons.selftest.simulation.checks.raft_invariants import RaftInvariants

encode = msgspec.msgpack.Encoder().encode
PAIR = KeyValue(b"k", b"one", 1, 1, 1)


def command(index: int, *operations: Operation) -> Command:
    return Command(index, 1, 0, 1, encode(operations))


def told(history: HistoryChecker, index: int, operation: Operation, result: Result) -> None:
    """A machine carries out `operation` in entry `index`, and says `result`."""
    history.on_command(KEY_VALUE, command(index, operation), encode((result,)))


@pytest.fixture
def history() -> HistoryChecker:
    """One key, put at revision 1."""
    history = HistoryChecker(RaftInvariants(), Oracle(max_value_bytes=8))
    told(history, 1, Put(b"k", b"one"), PutDone(1))
    return history


def test_right_answers_pass(history: HistoryChecker) -> None:
    told(history, 2, CompareAndSwap(b"k", b"one", b"two"), SwapDone(2, True))
    told(history, 3, CompareAndSwap(b"k", b"one", b"three"), SwapDone(2, False))
    done = TxnDone(3, True, (PutDone(3), DeleteDone(3, 1)))
    told(history, 4, Txn((), (Put(b"m", b"four"), Delete(b"k")), ()), done)
    history.on_success(Range(b"k"), RangeDone(3, (), 0, False), floor=0)
    history.on_success(Range(b"k"), RangeDone(1, (PAIR,), 1, False), floor=1)
    assert history.floor == 3


def test_an_append_is_held_to_what_the_key_held(history: HistoryChecker) -> None:
    told(history, 2, Append(b"k", b", two"), PutDone(2))
    full = Append(b"k", b"!")
    told(history, 3, full, too_large_failure(full, 8, 8))
    pair = KeyValue(b"k", b"one, two", 1, 2, 2)
    history.on_success(Range(b"k"), RangeDone(2, (pair,), 1, False), floor=0)
    twice = KeyValue(b"k", b"one, two, two", 1, 2, 2)
    with pytest.raises(Violation, match="linearizability"):
        history.on_success(Range(b"k"), RangeDone(2, (twice,), 1, False), floor=0)
    with pytest.raises(Violation, match="machine-answers"):
        told(history, 4, Append(b"k", b"?"), PutDone(3))


@pytest.mark.parametrize("answer", [PutDone(3), PutDone(1), SwapDone(2, True)], ids=repr)
def test_a_wrong_answer_is_seen(history: HistoryChecker, answer: Result) -> None:
    with pytest.raises(Violation, match="machine-answers"):
        told(history, 2, Put(b"k", b"two"), answer)


def test_an_effect_in_two_entries_is_seen(history: HistoryChecker) -> None:
    with pytest.raises(Violation, match="exactly-once"):
        told(history, 2, Put(b"k", b"one"), PutDone(2))


def test_replicas_that_answer_differently_are_seen(history: HistoryChecker) -> None:
    told(history, 1, Put(b"k", b"one"), PutDone(1))
    with pytest.raises(Violation, match="state-machine-safety"):
        told(history, 1, Put(b"k", b"one"), PutDone(2))
    with pytest.raises(Violation, match="state-machine-safety"):
        told(history, 1, Put(b"k", b"other"), PutDone(1))


def test_a_read_of_the_past_is_seen(history: HistoryChecker) -> None:
    told(history, 2, Put(b"k", b"two"), PutDone(2))
    history.on_success(Put(b"k", b"two"), PutDone(2), floor=0)
    with pytest.raises(Violation, match="linearizability"):
        history.on_success(Range(b"k"), RangeDone(1, (PAIR,), 1, False), floor=history.floor)


def test_a_read_of_the_future_or_of_what_never_was_is_seen(history: HistoryChecker) -> None:
    with pytest.raises(Violation, match="only 1 is committed"):
        history.on_success(Range(b"k"), RangeDone(2, (PAIR,), 1, False), floor=0)
    with pytest.raises(Violation, match="linearizability"):
        history.on_success(Range(b"k"), RangeDone(1, (), 0, False), floor=0)


def test_an_acknowledged_write_that_is_not_committed_is_seen(history: HistoryChecker) -> None:
    with pytest.raises(Violation, match="durability"):
        history.on_success(Put(b"k", b"never"), PutDone(2), floor=0)


def test_an_error_that_denies_an_effect_is_seen_before_and_after(history: HistoryChecker) -> None:
    denial = errors.Unavailable("nothing was done")
    with pytest.raises(Violation, match="errors-are-true"):
        history.on_failure(Put(b"k", b"one"), denial)
    history.on_failure(Put(b"k", b"two"), denial)
    with pytest.raises(Violation, match="errors-are-true"):
        told(history, 2, Put(b"k", b"two"), PutDone(2))


def test_an_unknown_outcome_may_go_either_way(history: HistoryChecker) -> None:
    doubt = errors.OutcomeUnknown("no answer")
    history.on_failure(Put(b"k", b"one"), doubt)
    history.on_failure(Put(b"k", b"two"), doubt)
    told(history, 2, Put(b"k", b"two"), PutDone(2))
    assert history.outcomes["OutcomeUnknown"] == 2


def test_an_error_that_no_client_should_get_is_seen(history: HistoryChecker) -> None:
    with pytest.raises(Violation, match="client-answers"):
        history.on_failure(Put(b"k", b"two"), errors.BadArgument("what"))
