"""What a leader sends to peers that are slow, disconnected, or behind its compacted log."""

import pytest
from msgspec.structs import replace

from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    CatchUp,
    HeartbeatReply,
)
from raycons.consensus.paxos.multipaxos.state import OPEN_WINDOWS

from .group import SETTINGS
from .single import (
    THREE,
    elect,
    propose,
    recipients,
    started,
)
from .test_apart import PROXIES, Apart, founders
from .test_replica import NOW


def test_a_follower_outside_the_last_quorum_gets_its_entries_later() -> None:
    one = elect(started(settings=replace(SETTINGS, thrift_s=0.01)), 2)
    propose(one, b"a")
    one.receive(2, Accepted(one.term, ((1, 1),), 0), NOW)
    one.propose(b"b", 0, 1, NOW)
    assert recipients(one, Accept) == [2]
    assert recipients(one, Accept, NOW + 0.01) == [3]


@pytest.mark.parametrize(("peer", "repeated"), [(3, [3]), (99, [])])
def test_accepts_are_repeated_only_if_a_member_disconnects(peer: int, repeated: list[int]) -> None:
    one = elect(started(), 2)
    propose(one, b"a")
    one.drain(NOW)
    one.connection_lost(peer, NOW)
    assert one.pending == bool(repeated)
    assert recipients(one, Accept) == repeated


def test_the_status_of_a_peer_shows_a_gap_in_its_acknowledgements() -> None:
    one = elect(started(), 2)
    propose(one, b"a", b"b")
    for slot, condition in (2, "repeat"), (1, "pipeline"):
        one.receive(3, Accepted(one.term, ((slot, slot),), 0), NOW)
        assert one.progress[3].condition == condition


def test_a_follower_behind_the_compacted_log_gets_no_accepts_until_it_has_caught_up() -> None:
    one = elect(started(), 2)
    propose(one, b"a")
    one.receive(2, Accepted(one.term, ((1, 1),), 0), NOW)
    one.log.compact(1)
    one.propose(b"b", 0, 1, NOW)
    assert recipients(one, Accept) == [2]
    one.receive(3, HeartbeatReply(one.term, one.rounds.newest, 0.0, 1, 1), NOW)
    assert recipients(one, Accept) == [3]


@pytest.mark.parametrize(("windows", "peers"), [(1, [2, 3]), (OPEN_WINDOWS, [2])])
def test_the_receiver_of_a_snapshot_gets_only_accepts_that_it_can_store(
    windows: int, peers: list[int]
) -> None:
    one = elect(started(decided=windows * THREE.window), 2)
    one.receive(3, CatchUp(1), NOW)
    one.propose(b"a", 0, 1, NOW)
    assert recipients(one, Accept) == peers


def test_a_proposer_skips_the_slots_that_it_has_discarded() -> None:
    group = Apart(founders())
    group.elect(1)
    group.cut_off(7)
    group.propose(1, b"a")
    for _ in range(6):
        group.beat(1)
    assert group[1].log.base.index == 1
    group.cut_off(*PROXIES)
    for id in PROXIES:
        group[1].connection_lost(id, group.now)
    group.propose(1, b"b")
    group.run()
    assert [held.entry.data for held in group.nodes[7].slots.values()] == [b"b"]


@pytest.mark.parametrize(("known", "distance_s"), [(5, 0.5), (0, 0.0)])
def test_slow_answers_count_as_distance_only_if_the_peer_has_caught_up(
    known: int, distance_s: float
) -> None:
    one, now = elect(started(decided=5), 2), NOW
    for _ in range(8):
        one.tick(now)
        now += 0.5
        one.receive(3, HeartbeatReply(one.term, one.rounds.newest, 0.0, known, known), now)
    assert one.round_trips.excessive_s({3}, now) == distance_s


def test_the_distance_of_a_peer_is_its_shortest_round_trip() -> None:
    one, now = elect(started(), 2), NOW
    for rtt_s in 0.5, 0.25, 0.75:
        one.tick(now)
        now += rtt_s
        one.receive(3, HeartbeatReply(one.term, one.rounds.newest, 0.0, 0, 0), now)
    assert one.progress[3].distance_s == 0.25
