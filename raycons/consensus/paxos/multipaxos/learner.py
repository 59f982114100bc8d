"""The learner: it requests missing chosen values from any replica, not only the leader.

Accepts and heartbeats report the slot up to which everything is chosen. A follower then knows the
chosen value of each slot that it accepted in that same ballot. It requests the slots that it
missed, or accepted in an earlier ballot: `CatchUp` returns values, or a state if they are compacted
away. If there is no answer, the follower asks another replica. A chosen value is valid whoever
sends it, so nothing here waits for a leader, and a candidate can catch up before it leads.
"""

from random import Random
from typing import NamedTuple

from raycons.consensus.common.reads import FollowerReads
from raycons.consensus.configuration import Duty
from raycons.consensus.contract import ENTRY_OVERHEAD_BYTES, NEVER
from raycons.consensus.messages import SnapshotChunk
from raycons.consensus.paxos.multipaxos.messages import CatchUp, Chosen, Heartbeat
from raycons.consensus.paxos.multipaxos.snapshots import (
    SnapshotReceiver,
    SnapshotSender,
    shares_state,
)
from raycons.consensus.paxos.multipaxos.state import OPEN_WINDOWS, UNKNOWN_WINDOW, PaxosState
from raycons.consensus.quorum import Index, ReplicaId
from raycons.util.buggify import buggify


class Donor(NamedTuple):
    """The sender of the last snapshot. It keeps the later slots, which others may discard."""

    id: ReplicaId
    advanced_at: float  # when it last sent slots
    patience_s: float  # ask no other replica for this long after that


class Learner:
    """Fetches chosen values and the slots for reads, and answers other replicas' fetches."""

    def __init__(self, state: PaxosState, random: Random) -> None:
        self._state = state
        self._random = random
        self.reads = FollowerReads(state, random)
        self.incoming = SnapshotReceiver(state)
        self.outgoing = SnapshotSender(state)
        self.source: ReplicaId = 0  # the replica that was asked last
        self.asked_first: Index = 0  # the first slot of that request
        self.asked_at = -NEVER  # when it was asked
        # the commit index at the last heartbeat that found this replica behind
        self.stuck_at: Index = -1
        self.donor: Donor | None = None
        self.fetched: dict[ReplicaId, Index] = {}  # what each peer had when it last asked this one
        # of each window that is being sent: the next slot, and the bytes that are left
        self.answers: dict[ReplicaId, tuple[Index, int]] = {}

    # --- asking -----------------------------------------------------------------------------------

    def check_gap(self, leader: ReplicaId, message: Heartbeat, now: float) -> None:
        """At each heartbeat, request the slots that will not arrive without a request."""
        state = self._state
        if state.commit >= message.decided:
            self.stuck_at = -1
            return
        # A missing value may still be on its way, unless it was chosen in an earlier ballot.
        never_comes = state.commit + 1 < message.first
        if never_comes or self.stuck_at == state.commit:
            self.catch_up_from(leader, now)
        self.stuck_at = state.commit

    def heard_of(self, sender: ReplicaId, decided: Index, now: float) -> None:
        """Without a leader, ask any replica that reports more."""
        state = self._state
        if decided > state.commit and not state.leader:
            self.catch_up_from(sender, now)

    def look_for_news(self, now: float) -> None:
        """Ask other replicas what is chosen, if this replica hears no leader and may not lead.

        The configuration that it knows may be old, and it may be the only one left that can lead.
        Perhaps it took the place of a member that lost the leadership before it said so. Or it is a
        proposer that forgot the change in a restart, because these keep their logs in memory.
        """
        others = self._who_may_know()
        if others:
            self.catch_up_from(self._random.choice(others), now)

    def _who_may_know(self) -> list[ReplicaId]:
        state = self._state
        return [id for id in state.peers() if id not in state.configuration.proxies]

    def catch_up_from(self, peer: ReplicaId, now: float) -> None:
        """Ask `peer`, or another replica if the last request was not answered in time."""
        state = self._state
        if self.incoming.id:
            self.incoming.check_progress(now)
            return
        first, unanswered = state.commit + 1, self.asked_at > -NEVER
        if unanswered and first == self.asked_first:
            if now < self.asked_at + 2 * state.reply_timeout_s(now):
                return
            others = [id for id in self._who_may_know() if id != self.source]
            if others:
                peer = self._random.choice(others)
        if self.donor is not None and now < self.donor.advanced_at + self.donor.patience_s:
            peer = self.donor.id
        self._ask(peer, now)

    def _ask(self, peer: ReplicaId, now: float, window_bytes: int = 0) -> None:
        state = self._state
        self.source, self.asked_first, self.asked_at = peer, state.commit + 1, now
        state.outbox.reply(peer, CatchUp(self.asked_first, 0, window_bytes))

    def receive_chosen(self, sender: ReplicaId, message: Chosen, now: float) -> None:
        """A replica sent chosen values: as an answer, or because it got them accepted."""
        state = self._state
        before = state.commit
        if state.role == "leader" or not message.entries:
            return
        if message.entries[0].index > before + OPEN_WINDOWS * (state.window or UNKNOWN_WINDOW):
            return  # too far ahead of this replica's log
        for entry in message.entries:
            if entry.index > state.commit and entry.index not in state.chosen:
                state.learn(entry)
        state.advance(now)
        more_follows = sender == self.source and not message.decided
        if self.donor is not None and sender == self.donor.id:
            has_more = more_follows or state.commit < message.decided
            self.donor = self.donor._replace(advanced_at=now) if has_more else None
        if state.commit > before:
            self.asked_at = -NEVER
            if state.role == "candidate":
                state.reset_election_timer(now)
            if more_follows:
                self.asked_first, self.asked_at = state.commit + 1, now
            elif state.commit < message.decided:
                # Only progress opens the window, so that retries do not flood a slow link.
                self._ask(sender, now, state.settings.max_inflight_bytes)

    def stage_chunk(self, sender: ReplicaId, chunk: SnapshotChunk, now: float) -> bool:
        """Stage a piece of a snapshot; return whether it was the last one."""
        if not self.incoming.receive(sender, chunk, now):
            return False
        self._state.advance(now)
        # What was chosen meanwhile may be missing, too. At the next heartbeat it would be more.
        self.donor = Donor(sender, now, self.incoming.patience_s())
        self._ask(sender, now)
        return True

    def connection_lost(self, peer: ReplicaId) -> None:
        """The peer may be dead, so do not wait long for its data."""
        self.incoming.connection_lost(peer)
        if self.donor is not None and peer == self.donor.id:
            self.donor = None

    # --- answering --------------------------------------------------------------------------------

    def answer(self, sender: ReplicaId, message: CatchUp, now: float) -> None:
        """Another replica lacks chosen values."""
        state = self._state
        asker = message.asker or sender
        self.answers.pop(asker, None)
        if message.first > state.commit:
            return
        self.fetched[asker] = message.first - 1
        if message.first <= state.log.base.index and not shares_state(state, asker):
            self._pass_on(CatchUp(message.first, asker))
        else:
            room_bytes = min(message.window_bytes, state.settings.max_inflight_bytes)
            self._send_window(asker, message.first, room_bytes, now)

    def continue_answers(self, now: float) -> None:
        """Send one more message of each window, which would take too long to read at once."""
        answers, self.answers = self.answers, {}
        for to, (first, room_bytes) in answers.items():
            if first > self._state.log.base.index:  # otherwise the peer asks again
                self._send_window(to, first, room_bytes, now)

    def _send_window(self, to: ReplicaId, first: Index, room_bytes: int, now: float) -> None:
        """Send the next message of a window. Only the last one says how much is decided."""
        state = self._state
        max_bytes = state.settings.max_append_bytes
        if room_bytes < 2 * max_bytes or not state.log.base.index < first < state.commit:
            self.tell_chosen(to, first, now)
            return
        entries = state.log.slice(first, state.commit, max_bytes)
        has_more = entries[-1].index < state.commit
        state.outbox.send(to, Chosen(tuple(entries), 0 if has_more else state.commit))
        if has_more:
            room_bytes -= sum(len(entry.data) + ENTRY_OVERHEAD_BYTES for entry in entries)
            self.answers[to] = first + len(entries), room_bytes

    def _pass_on(self, question: CatchUp) -> None:
        """Forward the request to a replica that has the values, or a state that replaces them."""
        state = self._state
        asker = state.listed.peer(question.asker)
        if asker is not None:
            # Replicas keep what acceptors discard. Acceptors keep what proposers discard.
            replicas_keep_it = asker.duty.applies and state.duty != Duty.PROPOSER
            duty = Duty.REPLICA if replicas_keep_it else Duty.ACCEPTOR
            able = sorted(state.listed.playing(duty) - {asker.id})
            if able:
                state.outbox.send(self._random.choice(able), question)

    @buggify("needless-snapshot")
    def tell_chosen(self, to: ReplicaId, first: Index, now: float) -> None:
        """Send the values, or the state if this log does not reach back far enough."""
        state = self._state
        if first <= state.log.base.index:
            self.outgoing.begin(to, now)
        else:
            entries = state.log.slice(first, state.commit, state.settings.max_append_bytes)
            state.outbox.send(to, Chosen(tuple(entries), state.commit))
