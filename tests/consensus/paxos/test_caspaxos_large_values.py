"""CASPaxos: flow control for large registers."""

from typing import Any

import pytest

from raycons.consensus.paxos.caspaxos.acceptor import LISTED_AT_ONCE, LISTED_BYTES, Register
from raycons.consensus.paxos.caspaxos.messages import (
    SMALL_BYTES,
    Accepted,
    Listing,
    Prepare,
    Query,
    Refusal,
    TooLarge,
)
from raycons.consensus.paxos.caspaxos.proposer import Proposer
from raycons.consensus.paxos.caspaxos.window import SLOWEST_BYTES_PER_S, WINDOW_BYTES, ValueWindow

from .test_caspaxos import (
    EPOCH,
    HIGH,
    KEY,
    LOW,
    accept,
    acceptor,
    answer,
    proposer,
    sent,
)


def submit_large(one: Proposer, *keys: bytes) -> None:
    """Submit changes that each fill the window. A request is the same object as its key."""
    for key in keys:
        one.submit(key, key, 0.0)
        one.expect(key, WINDOW_BYTES)


@pytest.mark.parametrize("asked", [Query(KEY, 1, EPOCH, True), Prepare(KEY, HIGH, 0, EPOCH, True)])
def test_an_acceptor_reports_only_the_size_of_an_unexpectedly_large_value(asked: Any) -> None:
    one, value = acceptor(), bytes(SMALL_BYTES + 1)
    one.receive(accept(LOW, value))
    assert one.receive(asked) == TooLarge(KEY, len(value))
    assert one.registers.get(KEY) == Register(LOW, LOW, value)


@pytest.mark.parametrize(("size_bytes", "count"), [(0, LISTED_AT_ONCE), (LISTED_BYTES // 2, 2)])
def test_a_page_of_registers_is_limited_in_count_and_size(size_bytes: int, count: int) -> None:
    one, keys = acceptor(), [b"%03d" % number for number in range(count + 1)]
    for key in keys:
        one.registers.put(key, Register(LOW, LOW, bytes(size_bytes)))
    page: Any = one.receive(Listing(1, b"", EPOCH))
    assert page.keys == tuple(keys[:count])


@pytest.mark.parametrize("start", [Proposer.submit, Proposer.read])
def test_a_request_restarts_once_and_with_more_time_if_its_value_is_large(start: Any) -> None:
    one = proposer()
    start(one, KEY, b"a", 0.0)
    assert [it.if_small for it in sent(one)] == [True]
    for id, repeated in (1, [False]), (2, []):
        one.receive(id, TooLarge(KEY, WINDOW_BYTES), 0.0)
        assert [it.if_small for it in sent(one)] == repeated
    assert one.next_deadline() > WINDOW_BYTES / SLOWEST_BYTES_PER_S


def test_large_registers_take_turns_and_small_ones_do_not_wait() -> None:
    one = proposer()
    for key in (b"first", b"second"):
        one.read(key, b"?", 0.0)
        one.expect(key, WINDOW_BYTES)
    [first] = sent(one)
    one.read(b"small", b"?", 0.0)
    assert [it.key for it in sent(one)] == [b"small"]
    answer(one, first, 0.0)
    [second] = sent(one)
    assert (second.key, one.has_large_values) == (b"second", True)
    answer(one, second, 0.0)
    assert (sent(one), one.has_large_values) == ([], False)


def test_a_withdrawn_request_takes_no_room_in_the_window() -> None:
    one, withdrawn = proposer(), b"second"
    submit_large(one, b"first", withdrawn, b"third")
    answer(one, sent(one)[0], 0.0)
    one.withdraw([(withdrawn, withdrawn)])
    answer(one, sent(one)[0], 0.0)
    assert [it.key for it in sent(one)] == [b"third"]


def test_a_change_that_needs_a_missing_acceptor_leaves_the_window_with_a_quorum() -> None:
    one = proposer()
    one.submit(b"tombstone", b"", 0.0, everywhere=True, deadline=60.0)
    one.expect(b"tombstone", WINDOW_BYTES)
    submit_large(one, b"next")
    answer(one, sent(one)[0], 0.0)
    [proposal] = sent(one)
    one.receive(1, Accepted(proposal.key, proposal.ballot), 0.0)
    assert sent(one) == []
    one.receive(2, Accepted(proposal.key, proposal.ballot), 0.0)
    assert ([it.key for it in sent(one)], one.waiting) == ([b"next"], 2)


def test_only_the_first_conflict_reorders_the_waiting_keys() -> None:
    keys = [b"%d" % number for number in range(8)]

    def order(conflicts: int) -> list[bytes]:
        one, prepared = proposer(), []
        submit_large(one, *keys)
        for turn in range(len(keys)):
            [asked] = [it for it in sent(one) if isinstance(it, Prepare)]
            prepared.append(asked.key)
            if turn < conflicts:
                one.receive(3, Refusal(asked.key, asked.ballot, HIGH), 0.0)
            else:
                answer(one, asked, 0.0)
                answer(one, sent(one)[0], 0.0)
        return prepared

    assert order(0) == keys
    assert order(2) == order(1) != keys


def test_the_window_shrinks_while_round_trips_are_long() -> None:
    window, size_bytes = ValueWindow(), WINDOW_BYTES // 8
    for number in range(20):
        window.defer(b"%d" % number, size_bytes)
    busy: set[bytes] = set()

    def start(key: bytes) -> bool:
        busy.add(key)
        return True

    for rtt_s, count in (0.01, 8), (0.1, 1), (0.1, 1), (0.01, 2):
        busy.clear()
        window.advance(busy.__contains__, start, rtt_s)
        assert len(busy) == count
