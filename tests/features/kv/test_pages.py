"""Ranges that members answer in parts."""

import pickle

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raycons.features.kv.entries import Entries
from raycons.features.kv.pages import LimitedRangePager, RangePager
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv import KeyValueMachine, KeyValueSettings
from raycons.runtime.state_machines.kv.commands import Put, Range, RangeDone, RangePart, Results
from tests.runtime.state_machines.dict_state import DictState

KEYS = [b"k%02d" % number for number in range(12)]


def machine(part_work: int = 5000) -> KeyValueMachine:
    made = KeyValueMachine(DictState(), KeyValueSettings(part_work=part_work))
    made.load()
    puts = msgspec.msgpack.encode([Put(key, b"x") for key in KEYS])
    made.apply(Command(1, 1, 0, 1, puts))
    return made


def answer(asked: KeyValueMachine, query: Range) -> RangeDone:
    (done,) = msgspec.msgpack.decode(asked.query(msgspec.msgpack.encode([query])), type=Results)
    assert isinstance(done, RangeDone)
    return done


@pytest.mark.slow
@given(limit=st.integers(0, 14), work=st.integers(1, 60), descending=st.booleans())
def test_the_first_entries_and_the_count_of_the_others(
    limit: int, work: int, descending: bool
) -> None:
    asked = machine(work)
    first = LimitedRangePager(Range(b"k", b"l", limit, descending=descending))
    while first.query is not None:
        first.advance(answer(asked, first.query))
    expected = KEYS[::-1] if descending else KEYS
    shown = expected[: limit or None]
    assert [pair.key for pair in first.pairs] == shown
    assert (first.uncounted is None) == (len(shown) == len(KEYS))
    if first.uncounted is not None:
        others, counted = RangePager(first.uncounted), 0
        while others.query is not None:
            part = answer(asked, others.query)
            others.advance(part)
            counted += part.count
        assert len(shown) + counted == len(KEYS)


def test_a_page_costs_its_entries_and_a_long_range_a_part_at_a_time() -> None:
    asked = machine(part_work=10_000)
    state = asked._state
    assert isinstance(state, DictState)
    first = LimitedRangePager(Range(b"k", b"l", 3))
    assert first.query is not None
    before = state.reads
    first.advance(answer(asked, first.query))
    assert first.query is None
    assert state.reads - before == 4  # one more shows that there are others
    asked = machine(part_work=10)
    state = asked._state
    assert isinstance(state, DictState)
    before = state.reads
    part = answer(asked, Range(b"k", b"l", count_only=True, partial=True))
    assert state.reads - before == 6
    assert part == RangePart(12, (), 5, True, KEYS[5])


def test_a_count_is_determined_when_it_is_read_and_passed_on() -> None:
    asked: list[int] = []

    def count_all() -> int:
        asked.append(1)
        return 12

    page: Entries[bytes] = Entries.counted_later((), 7, 0.0, count_all)
    assert (len(page), page.revision, page.more, asked) == (0, 7, True, [])
    assert pickle.loads(pickle.dumps(page)) == page == Entries((), 7, 12, True)
    assert (page.count, asked) == (12, [1])
