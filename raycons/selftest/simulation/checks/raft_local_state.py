"""Checks what a replica concludes from the messages of others, as soon as it does so.

    match-is-acknowledged    a leader's match index of a follower is what that follower acknowledged
                             in the leader's term, and never falls
    commit-is-verified       a follower commits only as far as its log agrees with the message
    own-disk                 a replica counts only the durable part of its own log
    vote-once                a replica remembers its vote until its term ends
    terms-are-told           a leader of an earlier term gets an answer with the newer term
    election-timer           only a granted vote postpones an election (Raft paper, section 5.2)
    lease-exclusivity        when a leader is elected, no earlier leader holds a lease
    read-index               a read sees everything that was committed when it began

A wrong conclusion does harm only if something rare follows within milliseconds: a commit, a crash
or a read. These checks find the mistake even if nothing follows.
"""

from typing import Any

from raycons.consensus.contract import Send, Term
from raycons.consensus.messages import SnapshotReply
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.raft.messages import (
    Append,
    Appended,
    Heartbeat,
    PreVote,
    RequestVote,
    VoteReply,
)
from raycons.consensus.raft.replica import RaftReplica
from raycons.lab.simulation.world import Violation
from raycons.selftest.simulation.checks.common import LocalStateChecker
from raycons.selftest.simulation.checks.raft_disk_mirror import RaftDiskMirror

# A replica's role, commit index and election deadline when a message arrived. A plain tuple,
# because most messages need one.
StateBefore = tuple[str, Index, float]


class RaftLocalStateChecker(LocalStateChecker):
    """All replicas' acknowledgements and votes, and what others concluded from them."""

    checked = frozenset((Appended, SnapshotReply, Append, Heartbeat, PreVote, RequestVote))
    _read_invariant, _committed = "read-index", "committed"

    def __init__(self) -> None:
        super().__init__()
        self._votes: dict[ReplicaId, tuple[Term, ReplicaId]] = {}  # last vote of each replica
        self._acknowledged: dict[tuple[ReplicaId, Term], Index] = {}
        self._matches: dict[tuple[ReplicaId, ReplicaId], tuple[Term, Index]] = {}

    def on_stopped(self, id: ReplicaId) -> None:
        super().on_stopped(id)
        self._votes.pop(id, None)

    # --- messages ---------------------------------------------------------------------------------

    def on_acknowledged(self, id: ReplicaId, message: Appended) -> None:
        word = (id, message.term)
        self._acknowledged[word] = max(self._acknowledged.get(word, 0), message.matched)

    def on_received(
        self, replica: RaftReplica, sender: ReplicaId, message: Any, before: StateBefore
    ) -> None:
        """Check what a replica concluded from a message of one of the `checked` types."""
        kind = type(message)
        if kind is Appended or kind is SnapshotReply:
            self._check_match(replica, sender)
        elif kind is Append:
            self._check_leader_change(replica, sender, message)
            self._check_append(replica, message, before)
        elif kind is Heartbeat:
            self._check_leader_change(replica, sender, message)
            self._check_heartbeat(replica, message, before)
        else:
            self._check_timer(replica, sender, before)

    def _check_match(self, replica: RaftReplica, sender: ReplicaId) -> None:
        progress = replica.progress.get(sender)
        if progress is None:
            return
        match, term = progress.match, replica.term
        if match > self._acknowledged.get((sender, term), 0):
            raise Violation(
                "match-is-acknowledged",
                f"leader {replica.id} of term {term} believes that {sender} holds {match}, which "
                f"acknowledged {self._acknowledged.get((sender, term), 0)} in that term",
            )
        known_in, known = self._matches.get((replica.id, sender), (0, 0))
        if known_in == term and match < known:
            raise Violation(
                "match-is-acknowledged",
                f"leader {replica.id} of term {term} believed that {sender} holds {known}, "
                f"and now only {match}",
            )
        self._matches[replica.id, sender] = term, match

    def _check_append(self, replica: RaftReplica, message: Append, before: StateBefore) -> None:
        verified = min(message.commit, message.previous[0] + len(message.entries))
        if replica.commit > max(before[1], verified):
            raise Violation(
                "commit-is-verified",
                f"replica {replica.id} commits up to {replica.commit}, but the Append that it "
                f"received confirms its log only up to {verified}",
            )

    def _check_heartbeat(self, replica: RaftReplica, beat: Heartbeat, before: StateBefore) -> None:
        index, term = beat.commit
        if replica.commit > before[1] and (
            replica.commit > index or replica.log.term(index) not in (None, term)
        ):
            raise Violation(
                "commit-is-verified",
                f"replica {replica.id} commits up to {replica.commit} on a heartbeat whose commit "
                f"index is {index}, of term {term}",
            )

    def _check_leader_change(self, replica: RaftReplica, sender: ReplicaId, message: Any) -> None:
        if message.term < replica.term and not (replica.pending or replica.halted):
            raise Violation(
                "terms-are-told",
                f"replica {replica.id} of term {replica.term} does not answer leader {sender} of "
                f"term {message.term}",
            )

    def _check_timer(self, replica: RaftReplica, sender: ReplicaId, before: StateBefore) -> None:
        role, _, deadline = before
        deposed = role == "leader" and replica.role != "leader"
        if replica.timer.deadline <= deadline or deposed:
            return
        # The messages that the replica is about to send, from a private field.
        said = [effect for effect in replica.outbox._effects if type(effect) is Send]
        if not any(
            answer.to == sender and type(answer.message) is VoteReply and answer.message.granted
            for answer in said
        ):
            raise Violation(
                "election-timer",
                f"replica {replica.id} refused its vote to {sender}, but postponed its own "
                "election",
            )

    # --- effects ----------------------------------------------------------------------------------

    def check_local_state(self, replica: RaftReplica, mirror: RaftDiskMirror) -> None:
        term, vote = self._votes.get(replica.id, (0, 0))
        if replica.term == term and vote not in (0, replica.vote):
            raise Violation(
                "vote-once",
                f"replica {replica.id} voted for {vote} in term {term}, but now its vote is "
                f"{replica.vote or 'free'}",
            )
        self._votes[replica.id] = replica.term, replica.vote
        if replica.durable_index > mirror.durable_last:
            raise Violation(
                "own-disk",
                f"replica {replica.id} considers its log durable up to {replica.durable_index}, "
                f"but only {mirror.durable_last} is on its disk",
            )

    def _on_elected(self, replica: RaftReplica, term: Term) -> None:
        for peer in replica.progress:
            self._check_match(replica, peer)
        if (other := self._lease_holder_before(term)) is not None:
            raise Violation(
                "lease-exclusivity",
                f"replica {replica.id} is elected in term {term}, while leader {other.id} of "
                f"term {other.term} holds a lease",
            )
