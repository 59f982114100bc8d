"""CASPaxos: collections of tombstones that meet other requests, or late answers."""

import pytest

from raycons.consensus.paxos.caspaxos.collection import Collector
from raycons.consensus.paxos.caspaxos.collection_pacing import COLLECTION_RTTS
from raycons.consensus.paxos.caspaxos.messages import (
    Forbid,
    Forbidden,
    Outgrown,
    Refusal,
)
from raycons.consensus.paxos.caspaxos.transition import Deleted, GaveUp

from .test_caspaxos import (
    HIGH,
    KEY,
    LOW,
    Settlement,
    answer,
    choose,
    distant_proposer,
    proposer,
    sent,
)

MEMBERS = frozenset({1, 2, 3})


class Rewritten(Settlement):
    deleted = False


def collecting(*keys: bytes) -> Collector:
    """Collection 101, in its first step."""
    collector = Collector(proposer(), b"settle", 100)
    collector.begin(keys, MEMBERS, MEMBERS, 0.0)
    return collector


def test_a_deletion_offers_its_register_for_collection() -> None:
    one = proposer()
    assert Deleted(KEY) not in choose(one, b"a")
    assert Deleted(KEY) in choose(one, b"delete")


def test_only_tombstones_on_all_acceptors_are_collected() -> None:
    collector = collecting(KEY, b"rewritten", b"busy")
    collector.settled(KEY, LOW, Settlement(), 0.0)
    collector.settled(b"rewritten", LOW, Rewritten(), 0.0)
    collector.settled(b"of an earlier collection", LOW, Settlement(), 0.0)
    assert collector.drain() == []
    collector.unsettled(b"busy", 0.0)
    assert {send.message.keys for send in collector.drain()} == {(KEY,)}


def test_a_collection_without_tombstones_is_abandoned_once() -> None:
    collector = collecting(KEY)
    collector.settled(KEY, LOW, Rewritten(), 0.0)
    collector.unsettled(b"of an earlier collection", 0.0)
    collector.tick(10.0)
    assert (collector.busy, collector.given_up, collector.drain()) == (False, 1, [])


def test_answers_to_an_earlier_collection_do_not_count() -> None:
    collector = collecting(KEY)
    collector.settled(KEY, LOW, Settlement(), 0.0)
    collector.drain()
    for number, kinds in (100, set()), (101, {Forbid}):
        for id in MEMBERS:
            collector.outgrown(id, Outgrown(number, 1), 0.0)
        assert {type(send.message) for send in collector.drain()} == kinds
    for number, collected in (100, 0), (101, 1):
        for id in MEMBERS:
            collector.forbidden(id, Forbidden(number))
        assert collector.collected == collected


def test_the_expected_duration_doubles_after_a_timeout() -> None:
    collector = Collector(distant_proposer(), b"settle", 100)
    collector.begin([KEY], MEMBERS, MEMBERS, 1.0)
    assert collector.duration_s == pytest.approx(COLLECTION_RTTS * 0.3)
    collector.tick(collector.next_deadline())
    assert collector.duration_s == pytest.approx(2 * COLLECTION_RTTS * 0.3)


def test_a_proposer_outgrows_a_key_that_it_has_never_used() -> None:
    one = proposer()
    one.outgrow([KEY], one.state.older(500))
    assert not one.pending
    one.submit(KEY, b"a", 0.0)
    assert [(it.ballot.round, it.age) for it in sent(one)] == [(501, 1)]


def test_a_change_on_all_acceptors_is_not_combined_with_a_later_request() -> None:
    one = proposer()
    one.submit(KEY, b"settle", 0.0, everywhere=True)
    [asked] = sent(one)
    one.submit(KEY, b"a", 0.0)
    assert one.drain(0.0) == []
    answer(one, asked, 0.0)
    assert [it.value for it in sent(one)] == [b"settle"]


@pytest.mark.parametrize(("now", "abandoned"), [(0.1, False), (0.2, True)])
def test_a_refused_change_on_all_acceptors_is_retried_until_its_deadline(
    now: float, abandoned: bool
) -> None:
    one = proposer()
    one.submit(KEY, b"settle", 0.0, everywhere=True, deadline=0.2)
    one.receive(3, Refusal(KEY, sent(one)[0].ballot, HIGH), now)
    assert (GaveUp(KEY, b"settle", True) in one.drain(now)) == abandoned
