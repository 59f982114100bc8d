"""How a leader measures delay and loss on its links; the scenarios `loss_*` show its reaction."""

from collections.abc import Collection

import pytest

from raycons.consensus.common.degradation import LOSS_WINDOW_BEATS, RECOVERY_WINDOWS
from raycons.consensus.common.rounds import REMEMBERED_ROUNDS
from raycons.consensus.raft.messages import HeartbeatReply
from raycons.consensus.round_trips import LASTING_S, PeerRoundTrips

from .paxos.multipaxos.test_apart import ACCEPTORS, PROPOSERS, REPLICAS, Apart, founders
from .test_durability import follower
from .test_reads import elect


def test_only_a_lasting_delay_is_excessive() -> None:
    trips = PeerRoundTrips(election_timeout_s=1.0)
    trips.add(2, sent_at=-0.5, now=0.0)
    assert trips.excessive_s({2}, LASTING_S) == 0.0
    trips.add(2, sent_at=LASTING_S - 0.5, now=LASTING_S)
    assert trips.excessive_s({2}, LASTING_S) == 0.5
    assert trips.excessive_s({3}, LASTING_S) == 0.0


@pytest.mark.parametrize(("round", "measured"), [(1, False), (2, True)])
def test_the_echo_of_a_forgotten_round_measures_nothing(round: int, measured: bool) -> None:
    leader = elect(follower())
    for now in range(REMEMBERED_ROUNDS + 1):
        leader.leadership.beat(now)
    leader.receive(1, HeartbeatReply(2, round, 0.0, 1), now)
    assert bool(leader.round_trips.timeout_s(now, unknown_s=0.0)) == measured


@pytest.mark.parametrize(("rounds", "losses"), [((1, 3), 1), ((1, 3, 3), 1), ((1, 3, 2), 0)])
def test_an_echo_that_was_overtaken_is_no_loss(rounds: tuple[int, ...], losses: int) -> None:
    leader = elect(follower())
    for now in range(3):
        leader.leadership.beat(now)
    for round in rounds:
        leader.receive(1, HeartbeatReply(2, round, 0.0, 1), 3.0)
    assert leader.progress[1].health.lost_at.count(3.0) == losses


# --- with separate roles --------------------------------------------------------------------------


@pytest.fixture
def group() -> Apart:
    group = Apart(founders())
    group.elect(1)
    group.beat(1)
    return group


def leader_of(group: Apart) -> int:
    (id,) = (id for id in PROPOSERS if group[id].role == "leader")
    return id


def lose_heartbeats(group: Apart, peers: Collection[int]) -> None:
    """Lose one heartbeat to each peer in turn, and then let the leader react."""
    for peer in (*peers, 0, 0, 0):
        group.cut_off(peer)
        group.beat(leader_of(group))


def test_a_leader_hands_over_if_most_links_lose_a_few_messages(group: Apart) -> None:
    lose_heartbeats(group, ACCEPTORS + REPLICAS)
    assert leader_of(group) == 1
    lose_heartbeats(group, ACCEPTORS + REPLICAS)
    assert leader_of(group) == 2


def test_a_leader_stays_if_a_few_links_lose_many_messages(group: Apart) -> None:
    lose_heartbeats(group, 4 * REPLICAS)
    assert leader_of(group) == 1


def test_a_trial_lasts_while_many_links_are_lossy_even_with_a_clean_quorum(group: Apart) -> None:
    lose_heartbeats(group, ACCEPTORS + REPLICAS + REPLICAS)
    lose_heartbeats(group, REPLICAS)
    for _ in range(RECOVERY_WINDOWS):
        assert group[2].lossy_leader == 1
        for _ in range(LOSS_WINDOW_BEATS):
            group.beat(2)
    assert group[2].lossy_leader == 0


def test_a_leader_that_does_not_avoid_lossy_links_stays(
    group: Apart, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(group[1], "avoids_lossy_links", False)
    lose_heartbeats(group, 2 * (ACCEPTORS + REPLICAS))
    assert leader_of(group) == 1
