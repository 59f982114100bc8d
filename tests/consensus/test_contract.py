"""The properties and hooks that a Raft replica offers its driver and experiments."""

import pytest

from raycons.consensus.contract import ENTRY_OVERHEAD_BYTES, InstallSnapshot, SnapshotMeta
from raycons.consensus.messages import SnapshotChunk, SnapshotReply
from raycons.consensus.raft.messages import Append, Appended
from raycons.consensus.raft.replica import RaftReplica

from .runner import Run
from .test_durability import CONFIGURATION, entry, follower, sends
from .test_reads import elect


def play(*lines: str) -> Run:
    run = Run()
    for line in lines:
        run.line(line)
    return run


def test_a_leader_reports_its_members_and_their_positions() -> None:
    run = play("cluster 3 lease 150ms", "elect 1", "disconnected 1 from 3", "change 1 remove 3")
    leader = run.world.replica(1)
    assert (leader.listed.voters, leader.listed.outgoing) == ({1, 2}, {1, 2, 3})
    assert [leader.progress[id].condition for id in (2, 3)] == ["replicate", "probe"]
    assert [leader.position_of(id) for id in (2, 9)] == [1, 0]
    assert (leader.ballot, leader.lease_s) == ("", 0.15)


def test_the_newest_entry_need_not_be_committed() -> None:
    world = play("cluster 3", "elect 1", "partition 1 | 2 3", "propose 1 a b c").world
    assert [world.replica(id).newest_entry for id in (1, 2)] == [(4, 1), (1, 1)]


def test_an_acknowledgement_that_commits_needs_a_drain_and_a_later_one_does_not() -> None:
    world = play("cluster 3", "elect 1", "propose 1 a").world
    leader = world.replica(1)
    leader.receive(2, Appended(1, 2), world.now)
    assert leader.pending
    world.drain(1)
    leader.receive(3, Appended(1, 2), world.now)
    assert not any(replica.pending for replica in world.running())


def test_an_acknowledgement_that_opens_a_full_window_needs_a_drain() -> None:
    world = play(
        "set max_inflight_messages=1", "cluster 3", "hold 3->1", "elect 1", "propose 1 a"
    ).world
    leader = world.replica(1)
    leader.receive(3, Appended(1, 1), world.now)
    assert leader.pending
    assert [send.to for send in leader.drain(world.now)] == [3]


def test_a_snapshot_starts_over_after_the_driver_declines_a_piece() -> None:
    meta = SnapshotMeta((5, 1), 0, CONFIGURATION, 0)
    first, last = (SnapshotChunk(1, 77, meta, n, b"state", final=n == 1) for n in range(2))
    replica = follower()
    replica.receive(1, first, 0.0)
    replica.drain(0.0)
    replica.admit_chunk = lambda chunk, now: False
    replica.receive(1, last, 0.0)
    assert replica.drain(0.0) == []

    replica.admit_chunk = lambda chunk, now: True
    replica.receive(1, last, 0.0)
    assert [send.message.next for send in sends(replica.drain(0.0), SnapshotReply)] == [0]
    replica.receive(1, first, 0.0)
    replica.receive(1, last, 0.0)
    assert InstallSnapshot in map(type, replica.drain(0.0))


def test_an_inherited_change_waits_for_the_no_op_under_any_commit_rule(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(RaftReplica, "may_commit", lambda replica, index: True)
    play(
        "set max_append_bytes=1",
        "cluster 3",
        "elect 1",
        "change 1 remove 1",
        "deliver 1->2",
        "crash 1",
        "lose 3->2 appended every 2",  # that of the no-op
        "elect 2",
        "expect commit 2: 2",
        "expect configuration 2: 2 3 | 1 2 3",
        "heal",
        "wait 200ms",
        "expect configuration 2: 2 3",
    )


def test_a_snapshot_is_incoming_until_the_log_matches_the_leaders() -> None:
    replica = follower()
    meta = SnapshotMeta((5, 1), 0, CONFIGURATION, 0)
    replica.receive(1, SnapshotChunk(1, 77, meta, 0, b"state", final=False), 0.0)
    assert replica.incoming == 77
    replica.receive(1, Append(1, (0, 0), (), 0), 0.0)
    assert replica.incoming == 0


def test_an_overtaken_append_does_not_lower_the_acknowledgement() -> None:
    replica = follower([entry(1, 1), entry(2, 1)])
    for previous in (2, 1):
        replica.receive(1, Append(1, (previous, 1), (), 0), 0.0)
    assert [send.message for send in sends(replica.drain(0.0), Appended)] == [Appended(1, 2)]


def test_only_a_leader_counts_time_and_uncommitted_bytes() -> None:
    replica = elect(follower())
    replica.propose(b"command", 0, 1, 1.0)
    assert replica.replicated_time_us(2.0) == 2_000_000
    assert replica.uncommitted_bytes == len(b"command") + ENTRY_OVERHEAD_BYTES
    replica.become_follower(0, 2.0, "stepped down")
    assert (replica.replicated_time_us(3.0), replica.uncommitted_bytes) == (1_000_000, 0)
