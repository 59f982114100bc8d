"""CASPaxos: requests that wait, are withdrawn or restart, and answers that come too late."""

import pytest

from raycons.config import RegisterSettings
from raycons.consensus.contract import NEVER
from raycons.consensus.paxos.caspaxos import rounds
from raycons.consensus.paxos.caspaxos.messages import (
    Accept,
    Accepted,
    Prepare,
    Query,
    Refusal,
)
from raycons.consensus.paxos.caspaxos.proposer import LONG_PAUSE_S
from raycons.consensus.quorum import Majority

from .test_caspaxos import (
    EPOCH,
    HIGH,
    KEY,
    LOW,
    acceptor,
    answer,
    choose,
    prepare,
    proposer,
    sent,
)


def test_a_repeated_prepare_is_answered_without_a_write() -> None:
    one = acceptor()
    promise, stored = one.receive(prepare(LOW)), one.registers.get(KEY)
    assert one.receive(prepare(LOW)) == promise
    assert one.registers.get(KEY) is stored


def test_reads_and_changes_of_a_key_have_separate_limits() -> None:
    one = proposer(patience=RegisterSettings(max_waiting=2))
    for request in (b"a", b"b"):
        assert not one.crowded(KEY, reads=False)
        one.submit(KEY, request, 0.0)
    assert (one.crowded(KEY, reads=False), one.crowded(KEY, reads=True)) == (True, False)


def test_requests_wait_until_the_configuration_lists_the_proposer() -> None:
    one, quorums = proposer(), Majority({1, 2})
    one.configure(EPOCH, None)
    one.submit(KEY, b"a", 0.0)
    assert (one.quorums, one.pending) == (None, False)
    one.configure(EPOCH + 1, quorums)
    assert (one.quorums, one.pending) == (quorums, True)


def test_an_acceptor_that_enters_the_epoch_late_is_asked_again_without_a_timeout() -> None:
    one = proposer()
    one.submit(KEY, b"a", 0.0)
    one.read(b"other", b"b", 0.0)
    first = [each for each in one.drain(0.0) if each.to == 2]
    assert [type(each.message) for each in first] == [Prepare, Query]
    for member in (2, 99):
        one.ask_again(member)
    assert one.drain(0.0) == first


def test_a_request_that_may_have_been_accepted_cannot_be_withdrawn() -> None:
    one, proposed, queued = proposer(), b"b", b"c"
    choose(one, b"a")
    one.submit(KEY, proposed, 0.0)
    one.receive(3, Refusal(KEY, sent(one)[0].ballot, HIGH), 0.0)
    one.submit(KEY, queued, 0.0)
    one.withdraw([(KEY, proposed), (KEY, queued)])
    answer(one, sent(one, 1.0)[0], 1.0)
    assert [it.value for it in sent(one, 1.0)] == [proposed]


def test_a_round_ends_after_phase_1_if_its_request_was_withdrawn() -> None:
    one, request = proposer(), b"a"
    one.submit(KEY, request, 0.0)
    [asked] = sent(one)
    one.withdraw([(KEY, request)])
    answer(one, asked, 0.0)
    assert (one.drain(0.0), one.next_deadline()) == ([], NEVER)


def test_late_answers_and_timers_of_a_finished_key_only_raise_the_next_ballot() -> None:
    one = proposer()
    one.submit(KEY, b"delete", 0.0, everywhere=True)
    for _ in range(2):
        [asked] = sent(one)
        answer(one, asked, 0.0, (1, 2, 3))
    one.drain(0.0)
    one.receive(3, Accepted(KEY, asked.ballot), 0.0)
    one.receive(3, Refusal(KEY, asked.ballot, HIGH), 0.0)
    one.tick(10.0)
    assert not one.pending
    one.submit(KEY, b"a", 10.0)
    assert sent(one, 10.0)[0].ballot > HIGH


def test_a_read_restarts_in_a_new_configuration() -> None:
    one = proposer()
    one.read(KEY, b"?", 0.0)
    [old] = sent(one)
    one.configure(EPOCH + 1, Majority({1, 2}))
    answer(one, old, 0.0)
    assert [(type(it), it.epoch) for it in sent(one)] == [(Query, EPOCH + 1)]
    assert one.waiting == 1


def test_a_late_refusal_of_a_chosen_change_makes_the_next_begin_with_phase_1() -> None:
    one = proposer()
    [decided] = choose(one, b"a")
    one.receive(3, Refusal(KEY, decided.ballot, HIGH), 0.0)
    one.submit(KEY, b"b", 0.0)
    assert [type(it) for it in sent(one)] == [Prepare]


@pytest.mark.parametrize("limit", ["CACHED_KEYS", "CACHE_BYTES"])
def test_a_full_cache_drops_its_oldest_key(limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rounds, limit, 1)
    one, keys = proposer(), (b"old", b"new")
    for key in keys:
        one.submit(key, b"a", 0.0)
        for _ in range(2):
            answer(one, sent(one)[0], 0.0)
    for key in keys:
        one.submit(key, b"b", 0.0)
    assert {it.key: type(it) for it in sent(one)} == {b"old": Prepare, b"new": Accept}


def test_a_long_pause_is_shortened_once_round_trips_are_fast_again() -> None:
    one, now, slow_s = proposer(), 0.0, 2 * LONG_PAUSE_S
    for _ in range(8):  # each sample at most doubles the estimate
        one.read(KEY, b"?", now)
        answer(one, sent(one, now)[0], now + slow_s)
        now += slow_s
    one.submit(KEY, b"a", now)
    one.receive(3, Refusal(KEY, sent(one, now)[0].ballot, HIGH), now)
    [probe] = sent(one, now)
    assert one.next_deadline() > now + slow_s
    now += 0.01
    answer(one, probe, now)
    assert (sent(one, now), one.next_deadline()) == ([], now + LONG_PAUSE_S)
