"""Snapshots whose pieces are lost, repeated or late, and senders that fall silent."""

import pytest
from msgspec.structs import replace

from raycons.consensus.configuration import Duty
from raycons.consensus.contract import (
    Outdated,
    SnapshotMeta,
    StageChunk,
    StreamSnapshot,
)
from raycons.consensus.messages import (
    SnapshotChunk,
    SnapshotReply,
)
from raycons.consensus.paxos.multipaxos.messages import (
    CatchUp,
    Chosen,
    Heartbeat,
)
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.paxos.multipaxos.snapshots import PATIENCE

from .group import SETTINGS
from .single import (
    THREE,
    effects,
    elect,
    propose,
    recipients,
    sends,
    started,
    sync,
)
from .test_apart import founders
from .test_phase_one import EARLIER
from .test_replica import HIGH, NOW, entry

STREAM, OTHER_STREAM = 77, 78
META = SnapshotMeta((5, EARLIER), 0, THREE, 0)
RETRY_S = 0.7  # just over two reply timeouts
PATIENCE_S = PATIENCE * SETTINGS.election_timeout_s

# --- sending --------------------------------------------------------------------------------------


def sending() -> MultiPaxosReplica:
    """A replica from which replica 3 has requested the second piece."""
    one = started(decided=5)
    one.receive(3, CatchUp(1), NOW)
    one.receive(3, SnapshotReply(0, STREAM, 1, False), NOW)
    assert effects(one, StreamSnapshot) == [StreamSnapshot(3, 0, 0), StreamSnapshot(3, STREAM, 1)]
    return one


@pytest.mark.parametrize("retry", [CatchUp(1), SnapshotReply(0, STREAM, 1, False)])
def test_a_piece_is_sent_again_only_after_a_timeout(retry: CatchUp | SnapshotReply) -> None:
    one = sending()
    one.receive(3, retry, NOW)
    assert effects(one, StreamSnapshot) == []
    one.receive(3, retry, NOW + RETRY_S)
    assert effects(one, StreamSnapshot, NOW + RETRY_S) == [StreamSnapshot(3, STREAM, 1)]


def test_a_receiver_can_restart_the_stream_at_once() -> None:
    one = sending()
    one.receive(3, SnapshotReply(0, STREAM, 0, False), NOW)
    assert effects(one, StreamSnapshot) == [StreamSnapshot(3, STREAM, 0)]


def test_a_stream_to_a_silent_receiver_ends() -> None:
    one, late = sending(), NOW + PATIENCE_S + 0.1
    one.drain(NOW + PATIENCE_S)
    assert one.streams_to(3)
    one.drain(late)
    one.receive(3, SnapshotReply(0, STREAM, 2, False), late)
    assert (effects(one, StreamSnapshot, late), one.streams_to(3)) == ([], False)


def test_an_acceptor_never_sends_its_empty_state_to_a_replica() -> None:
    one = started(founders(), decided=5, duty=Duty.ACCEPTOR, id=5)
    for id in (6, 8):
        one.learner.outgoing.begin(id, NOW)
    assert effects(one, StreamSnapshot) == [StreamSnapshot(6, 0, 0)]


# --- receiving ------------------------------------------------------------------------------------


def piece(sequence: int, stream: int = STREAM, meta: SnapshotMeta = META) -> SnapshotChunk:
    """One of the three pieces of a snapshot."""
    return SnapshotChunk(EARLIER, stream, meta, sequence, b"state", sequence == 2)


def receiving(*sequences: int) -> MultiPaxosReplica:
    """A replica that has received these pieces from replica 2."""
    one = started()
    for sequence in sequences:
        one.receive(2, piece(sequence), NOW)
    sync(one)
    return one


def heartbeat(one: MultiPaxosReplica, now: float) -> MultiPaxosReplica:
    """Leader 3 reports slots that the replica has to fetch."""
    one.receive(3, Heartbeat(HIGH, 20, 21, 1), now)
    return one


def requested(one: MultiPaxosReplica, now: float = NOW) -> list[tuple[int, int]]:
    """The recipient of each request for a piece, and that piece."""
    return [(send.to, send.message.next) for send in sends(one, SnapshotReply, now)]


def test_pieces_are_staged_once_and_in_order() -> None:
    one = started()
    for sequence in (0, 0, 2, 1, 1, 2):
        assert one.commit == 0
        one.receive(2, piece(sequence), NOW)
    assert [it.sequence for it in effects(one, StageChunk)] == [0, 1, 2]
    assert one.commit == 5


def test_a_piece_out_of_order_is_answered_with_a_request_for_the_missing_one() -> None:
    one = receiving(0)
    one.receive(2, piece(2), NOW)
    assert requested(one) == [(2, 1)]


@pytest.mark.parametrize(("sender", "sequence", "answers"), [(3, 0, []), (2, 1, [(2, 0)])])
def test_a_stray_piece_does_not_interrupt_a_stream(
    sender: int, sequence: int, answers: list[tuple[int, int]]
) -> None:
    one = receiving(0, 1)
    one.receive(sender, piece(sequence, OTHER_STREAM), NOW)
    assert requested(one) == answers
    one.receive(2, piece(2), NOW)
    assert one.commit == 5


def test_a_lost_piece_is_requested_again_after_a_timeout() -> None:
    one = receiving(0)
    assert requested(heartbeat(one, NOW)) == []
    assert requested(heartbeat(one, NOW + RETRY_S), NOW + RETRY_S) == [(2, 1)]


@pytest.mark.parametrize(("disconnected", "asked"), [(2, [3]), (3, [])])
def test_a_long_stream_is_abandoned_early_if_its_sender_disconnects(
    disconnected: int, asked: list[int]
) -> None:
    one, now = receiving(0), NOW + 2 * PATIENCE_S
    one.receive(2, piece(1), now)
    one.connection_lost(disconnected, now)
    now += PATIENCE_S + 0.1
    for _ in range(2):
        heartbeat(one, now)
    assert recipients(one, CatchUp, now) == asked


@pytest.mark.parametrize(("sender", "asked"), [(2, [3]), (3, [])])
def test_an_obsolete_snapshot_ends_only_the_stream_of_its_sender(
    sender: int, asked: list[int]
) -> None:
    one = receiving(0)
    one.receive(3, Chosen(tuple(entry(slot, EARLIER) for slot in range(1, 6)), 5), NOW)
    one.receive(sender, piece(1) if sender == 2 else piece(0, OTHER_STREAM), NOW)
    assert [send.message.installed for send in sends(one, SnapshotReply)] == [True]
    assert recipients(heartbeat(one, NOW), CatchUp) == asked


def test_a_declined_piece_ends_the_stream() -> None:
    one = receiving(0)
    one.admit_chunk = lambda chunk, now: False
    one.receive(2, piece(1), NOW)
    assert one.drain(NOW) == []
    assert recipients(heartbeat(one, NOW), CatchUp) == [3]


def test_a_leader_installs_no_snapshot() -> None:
    """Its followers would conclude that its own proposals in these slots were chosen."""
    one = elect(receiving(0, 1), 3)
    propose(one, b"mine")
    one.receive(2, piece(2), NOW)
    assert (one.commit, one.drain(NOW)) == (0, [])


def test_a_snapshot_in_a_newer_format_halts_the_replica() -> None:
    one = started()
    one.receive(2, piece(0, meta=replace(META, configuration=replace(THREE, version=2))), NOW)
    assert one.drain(NOW) == [Outdated(2, 1)]


def test_a_snapshot_with_an_upcoming_newer_format_halts_the_replica() -> None:
    one, upcoming = started(), ((4, replace(THREE, version=2)),)
    one.receive(2, piece(0, meta=replace(META, upcoming=upcoming)), NOW)
    assert one.drain(NOW) == [Outdated(2, 1)]


def test_a_followers_clock_restarts_from_an_installed_snapshot() -> None:
    one = receiving(0, 1)
    one.receive(2, piece(2), NOW + 3)
    assert one.replicated_time_us(NOW + 3) == META.time_us


# --- the slots after a snapshot -------------------------------------------------------------------


@pytest.mark.parametrize(("later_s", "asked"), [(RETRY_S, 2), (PATIENCE_S, 3)])
def test_only_the_donor_is_asked_for_a_while(later_s: float, asked: int) -> None:
    one, now = receiving(0, 1, 2), NOW + later_s
    assert recipients(heartbeat(one, now), CatchUp, now) == [asked]


def test_a_donor_that_disconnects_is_not_asked_again() -> None:
    one, now = receiving(0, 1, 2), NOW + RETRY_S
    one.connection_lost(2, now)
    assert recipients(heartbeat(one, now), CatchUp, now) == [3]


@pytest.mark.parametrize(("decided", "asked"), [(0, 2), (7, 2), (6, 3)])
def test_the_donor_is_asked_as_long_as_it_has_more_slots(decided: int, asked: int) -> None:
    one, now = receiving(0, 1, 2), NOW + PATIENCE_S
    one.receive(2, Chosen((entry(6, EARLIER),), decided), now - RETRY_S)
    one.drain(now)
    assert recipients(heartbeat(one, now), CatchUp, now) == [asked]
