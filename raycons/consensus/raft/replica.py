"""A Raft replica: events in, effects out.

This file compares terms, dispatches messages and drains effects. The package's docstring
introduces the others.

Section numbers refer to Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm"
(extended version), and to Ongaro's dissertation.

Known limit: if a replica's disk lost entries that it acknowledged to an *earlier* leader, the
present leader cannot see that from the log alone. A disk restored from an image is detected by the
incarnation that its store reports when it connects.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from raycons.consensus.contract import Effect, WriteNumber
from raycons.consensus.events import ReplicaEvents
from raycons.consensus.messages import (
    ReadIndex,
    ReadIndexReply,
    Retire,
    SnapshotChunk,
    SnapshotReply,
    TimeoutNow,
)
from raycons.consensus.quorum import ReplicaId
from raycons.consensus.raft.messages import (
    Append,
    Appended,
    AppendRejected,
    Heartbeat,
    HeartbeatReply,
    PreVote,
    PreVoteReply,
    RequestVote,
    VoteReply,
)
from raycons.consensus.raft.upgrade import Upgrades

Handler = Callable[["RaftReplica", ReplicaId, Any, float], None]


class RaftReplica(ReplicaEvents, Upgrades):
    """One replica of one group; implements `consensus.contract.Replica`."""

    # --- events -----------------------------------------------------------------------------------

    def is_congested(self, now: float) -> bool:
        """See ReplicaEvents."""
        index = self.log.last_index + 1
        return not self.congestion.admits(index, self.commit, self.uncommitted_bytes, now)

    def receive(self, sender: ReplicaId, message: Any, now: float) -> None:
        """A message from a peer arrived."""
        if self.halted:
            return
        kind = type(message)
        if kind in _ELECTION:
            _ELECTION[kind](self, sender, message, now)
            return
        if message.term > self.term:
            self.adopt_term(message.term)
            leader = sender if kind in _FROM_LEADER else 0
            self.become_follower(leader, now, f"replica {sender} is in term {message.term}")
        elif message.term < self.term:
            # The answer tells a leader of an older term that it was replaced.
            if kind in _FROM_LEADER:
                self.reply(sender, HeartbeatReply(self.term, 0, 0.0, self.log.last_index))
            return
        if kind in _FROM_LEADER:
            _FROM_LEADER[kind](self, sender, message, now)
        else:
            _OTHERS[kind](self, sender, message, now)

    def durable(self, number: WriteNumber, now: float) -> None:
        """Write `number` and all before it are on disk."""
        more = self.note_durable(number, now)
        if self.role == "candidate":
            self.own_vote_durable(now)
        elif more and self.role == "leader":
            self.advance_commit(now)

    def connection_lost(self, peer: ReplicaId, now: float) -> None:
        """The last live connection to `peer` closed: messages in flight may be lost."""
        if self.role == "leader":
            self.wake(now)
            self.ask_all_followers(now)
            progress = self.progress.get(peer)
            if progress is not None and not self.streams_to(peer):
                progress.become_probe(progress.match + 1)
        elif peer == self.leader and self.role == "follower":
            self.leader_connection_dropped(now)

    def drain(self, now: float) -> list[Effect]:
        """The effects of all events since the last drain."""
        if self.role == "leader":
            self.broadcast_appends(now)
            if self.waiting_reads:
                self.begin_read_round(now)
        else:
            if self.acknowledge is not None:
                self.send_acknowledgement()
            if self.unasked_reads:
                self.ask_leader(now)
        if self.flush_writes(now):
            self.log.trim(self.settings.max_tail_bytes, self.log.last_index)
        effects = self._sends + self._effects
        self._sends, self._effects, self._persist_at = [], [], 0
        return effects


# The handlers of election messages compare terms themselves; `receive` does it for the others.
_ELECTION: dict[type, Handler] = {
    PreVote: RaftReplica.receive_pre_vote,
    PreVoteReply: RaftReplica.receive_pre_vote_reply,
    RequestVote: RaftReplica.receive_request_vote,
    VoteReply: RaftReplica.receive_vote_reply,
}
_FROM_LEADER: dict[type, Handler] = {
    Append: RaftReplica.receive_append,
    Heartbeat: RaftReplica.receive_heartbeat,
    SnapshotChunk: RaftReplica.receive_snapshot_chunk,
}
_OTHERS: dict[type, Handler] = {
    Appended: RaftReplica.receive_appended,
    AppendRejected: RaftReplica.receive_append_rejected,
    HeartbeatReply: RaftReplica.receive_heartbeat_reply,
    ReadIndex: RaftReplica.receive_read_index,
    ReadIndexReply: RaftReplica.receive_read_index_reply,
    SnapshotReply: RaftReplica.receive_snapshot_reply,
    TimeoutNow: RaftReplica.receive_timeout_now,
    Retire: RaftReplica.receive_retire,
}
