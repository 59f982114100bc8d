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

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from raycons.consensus.contract import (
    Effect,
    ReadContext,
    ReadFailed,
    ReadReady,
    RoleChanged,
    Send,
    Term,
)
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
from raycons.selftest.simulation.checks.raft_disk_mirror import RaftDiskMirror

# A replica's role, commit index and election deadline when a message arrived. A plain tuple,
# because most messages need one.
StateBefore = tuple[str, Index, float]


class RunningReplica(NamedTuple):
    """A running replica."""

    replica: RaftReplica
    clock: Callable[[], float]  # returns the time on the replica's own clock
    floors: dict[ReadContext, Index]  # what was committed when each read began


class LocalStateChecker:
    """All replicas' acknowledgements and votes, and what others concluded from them."""

    checked: frozenset[type]  # the message types for which `on_received` is called

    def __init__(self) -> None:
        self._lives: dict[ReplicaId, RunningReplica] = {}
        self._votes: dict[ReplicaId, tuple[Term, ReplicaId]] = {}  # last vote of each replica
        self._acknowledged: dict[tuple[ReplicaId, Term], Index] = {}
        self._matches: dict[tuple[ReplicaId, ReplicaId], tuple[Term, Index]] = {}

    # --- lives ------------------------------------------------------------------------------------

    def on_started(self, replica: RaftReplica, clock: Callable[[], float]) -> None:
        """A replica's process has started; `clock` returns its time."""
        self._lives[replica.id] = RunningReplica(replica, clock, {})

    def on_stopped(self, id: ReplicaId) -> None:
        """A replica's process has ended: forget what it had concluded."""
        self._lives.pop(id, None)
        self._votes.pop(id, None)

    # --- messages ---------------------------------------------------------------------------------

    def on_acknowledged(self, id: ReplicaId, message: Appended) -> None:
        """A replica sends an acknowledgement."""
        word = (id, message.term)
        self._acknowledged[word] = max(self._acknowledged.get(word, 0), message.matched)

    def on_received(
        self, replica: RaftReplica, sender: ReplicaId, message: Any, before: StateBefore
    ) -> None:
        """Check what a replica concluded from a message of one of the `checked` types."""
        _CHECKS[type(message)](self, replica, sender, message, before)

    def _check_answer(
        self, replica: RaftReplica, sender: ReplicaId, message: Any, before: StateBefore
    ) -> None:
        self._check_match(replica, sender)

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

    def _check_append(
        self, replica: RaftReplica, sender: ReplicaId, message: Append, before: StateBefore
    ) -> None:
        self._check_leader_change(replica, sender, message)
        verified = min(message.commit, message.previous[0] + len(message.entries))
        if replica.commit > max(before[1], verified):
            raise Violation(
                "commit-is-verified",
                f"replica {replica.id} commits up to {replica.commit}, but the Append that it "
                f"received confirms its log only up to {verified}",
            )

    def _check_heartbeat(
        self, replica: RaftReplica, sender: ReplicaId, message: Heartbeat, before: StateBefore
    ) -> None:
        self._check_leader_change(replica, sender, message)
        index, term = message.commit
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

    def _check_timer(
        self, replica: RaftReplica, sender: ReplicaId, message: Any, before: StateBefore
    ) -> None:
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

    def check_effects(self, replica: RaftReplica, effects: Sequence[Effect]) -> None:
        """Check the effects that the replica returned; its mirror already includes them."""
        for effect in effects:
            kind = type(effect)
            if kind is ReadReady or kind is ReadFailed:
                self._read_ended(replica, effect)
            elif kind is RoleChanged and effect.role == "leader":  # type: ignore[union-attr]
                self._on_elected(replica, effect.term)  # type: ignore[union-attr]

    def check_local_state(self, replica: RaftReplica, mirror: RaftDiskMirror) -> None:
        """Check a replica's own vote and durable index, after its effects and after each sync."""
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
        for other, clock, _ in self._lives.values():
            leader = other.leadership
            if leader is not None and other.term < term and leader.reads.lease_holds(clock()):
                raise Violation(
                    "lease-exclusivity",
                    f"replica {replica.id} is elected in term {term}, while leader {other.id} of "
                    f"term {other.term} holds a lease",
                )

    # --- reads ------------------------------------------------------------------------------------

    def read_began(self, id: ReplicaId, context: ReadContext, committed: Index) -> None:
        """A linearizable read began when `committed` was the highest committed index."""
        self._lives[id].floors[context] = committed

    def _read_ended(self, replica: RaftReplica, effect: Any) -> None:
        floor = self._lives[replica.id].floors.pop(effect.context, 0)
        if type(effect) is ReadReady and effect.index < floor:
            raise Violation(
                "read-index",
                f"replica {replica.id} is to serve a read at {effect.index}, but {floor} was "
                "committed when it began",
            )


_CHECKS: dict[
    type, Callable[[LocalStateChecker, RaftReplica, ReplicaId, Any, StateBefore], None]
] = {
    Appended: LocalStateChecker._check_answer,
    SnapshotReply: LocalStateChecker._check_answer,
    Append: LocalStateChecker._check_append,
    Heartbeat: LocalStateChecker._check_heartbeat,
    PreVote: LocalStateChecker._check_timer,
    RequestVote: LocalStateChecker._check_timer,
}
LocalStateChecker.checked = frozenset(_CHECKS)
