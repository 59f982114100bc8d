"""What only a leader has, in Raft and in MultiPaxos: its timers, heartbeats and transfers.

A replica creates its leader object when it is elected, and drops it when it steps down. A call that
commits entries can end the leadership, so the caller checks `is_current` before it continues.
"""

from collections.abc import Collection
from typing import Any

from raycons.consensus.common.changes import Changes
from raycons.consensus.common.degradation import Degradation
from raycons.consensus.common.progress import PeerProgress
from raycons.consensus.common.reads import LeaderReads
from raycons.consensus.common.rounds import HeartbeatRounds
from raycons.consensus.common.state import ReplicaState
from raycons.consensus.contract import EntryId, EntryKind, Refusal
from raycons.consensus.deferral import DeferredFollowers
from raycons.consensus.messages import TimeoutNow
from raycons.consensus.quorum import Index, ReplicaId

TRANSFER_ROUND_TRIPS = 4  # for the last entries to reach the successor, and for its election


class LeaderState:
    """One term of leadership."""

    reads: LeaderReads
    changes: Changes

    def __init__(self, state: ReplicaState, rounds: HeartbeatRounds, now: float) -> None:
        self.state = state
        self.rounds = rounds  # continued from this replica's earlier terms
        self.elected_at = now
        self.is_current = True  # until the replica steps down
        self.progress: dict[ReplicaId, Any] = {}
        self.term_start: Index = 0  # once this is committed, so is everything from earlier leaders
        self.uncommitted_bytes = 0
        self.heartbeat_due = now
        self.beat_due = now + state.settings.heartbeat_interval_s
        self.transferee: ReplicaId = 0
        self.transfer_deadline = 0.0
        self.leases_ended = False  # it has asked another replica to campaign: no more lease reads
        self.deferral = DeferredFollowers(state.settings.thrift_s)
        self.degradation = Degradation(self)

    def end(self) -> None:
        """The replica has stepped down: fail the reads that wait for this leader."""
        self.is_current = False
        self.reads.fail_all()

    def refuse_command(self, size_bytes: int) -> Refusal | None:
        """Why the leader cannot append a command now; None: it can."""
        if self.transferee:
            return Refusal("transferring", self.transferee)
        waiting = self.uncommitted_bytes
        if waiting and waiting + size_bytes > self.state.settings.max_uncommitted_bytes:
            return Refusal("overloaded", self.state.id)
        return None

    # --- timers -----------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Step down if this leader cannot serve, and otherwise do the work that is due."""
        if self.degradation.disk_is_stalled(now):
            self.state.become_follower(0, now, "our disk does not answer")
        elif now >= min(self.heartbeat_due, self.beat_due):
            self._discount_own_pause(now)
            if self.quorum_is_silent(now):
                self.state.become_follower(0, now, "a quorum is silent")
                return
            self.check_transfer(now)
            self.degradation.check_disk(now)
            if self.state.avoids_lossy_links:
                self.degradation.check_links(now)
            self.changes.check_upgrade(now)
            self.beat(now)
        elif now >= self.rounds.recipients.due:
            self.reads.ask_all_followers(now)

    def next_deadline(self) -> float:
        """When `tick` or a drain has work next."""
        fallback, deferred = self.rounds.recipients.due, self.deferral.deadline
        return min(self.heartbeat_due, self.beat_due, deferred, fallback, self.reads.due)

    def _discount_own_pause(self, now: float) -> None:
        """If this process was paused, do not count that time as silence of the followers."""
        paused_s = now - self.beat_due
        if paused_s > self.state.settings.heartbeat_interval_s:
            for progress in self.progress.values():
                progress.heard_at = min(now, progress.heard_at + paused_s)

    # --- echoes of heartbeats ---------------------------------------------------------------------

    def record_echo(self, progress: PeerProgress, message: Any, now: float) -> None:
        """A follower confirmed a round; its promise, if any, counts from when that was sent."""
        acked, rounds = progress.acked_round, self.rounds
        if message.round > acked:
            progress.acked_round, progress.health.sync_s = message.round, message.sync_s
            if not acked and (sent_at := rounds.sent_at(message.round)) is not None:
                progress.window.note_round_trip(now - sent_at)  # without waiting for the first beat
            elif 0 < acked < message.round - 1:
                progress.health.note_gap(rounds.sampled_between(acked, message.round), now)
        elif message.round < acked and message.round in rounds.sampled:
            progress.health.note_overtaken()
        if message.promise_s and (sent_at := rounds.sent_at(message.round)) is not None:
            until = sent_at + message.promise_s * (1 - self.state.settings.lease_margin)
            progress.promised_until = max(progress.promised_until, until)
        if self.reads.in_flight:
            self.reads.finish_rounds()

    def measure_round_trip(self, peer: ReplicaId, round: int, now: float) -> None:
        """The peer's echo of this round has arrived."""
        sent_at = self.rounds.sent_at(round)
        if sent_at is not None:
            self.state.round_trips.add(peer, sent_at, now)
            self.progress[peer].window.note_round_trip(now - sent_at)

    # --- transfers of leadership (dissertation, section 3.10) -------------------------------------

    def transfer(self, to: ReplicaId, now: float) -> Refusal | None:
        """Start to hand leadership to `to` (0: the most caught-up successor).

        Returns None if the transfer started. The leader then refuses proposals until the transfer
        succeeds or times out.
        """
        state, progress = self.state, self.progress
        if not self.settled():
            return Refusal("change-in-progress", state.id)
        successors = self.successors()
        if to == 0 and successors:
            to = self.best_successor()
        if to == state.id:
            return None
        if to not in successors:
            return Refusal("no-such-member", state.id)
        self.transferee = to
        self.deferral.include_all()
        # Wait for a slow disk only if writes are that slow anyway.
        sync_s = min(*state.outbox.syncs.recent_s, progress[to].health.sync_s)
        needed_s = TRANSFER_ROUND_TRIPS * (state.round_trips.timeout_s(now, unknown_s=0.0) + sync_s)
        self.transfer_deadline = now + max(state.settings.transfer_timeout_s, needed_s)
        self.continue_transfer()
        return None

    def best_successor(self) -> ReplicaId:
        """The most caught-up successor; among equals, the one that answered last."""
        known = self.progress
        return max(self.successors(), key=lambda id: (self.held(known[id]), known[id].heard_at))

    def check_transfer(self, now: float) -> None:
        """Once a heartbeat: ask the successor again, or give up after the deadline."""
        if not self.transferee:
            return
        if now >= self.transfer_deadline or self.transferee not in self.progress:
            self.transferee = 0
        else:
            self.continue_transfer()

    def request_campaign(self, successor: ReplicaId) -> None:
        """Ask the successor to campaign. The request may arrive late, so it ends all leases."""
        self.leases_ended = True
        self.state.outbox.send(successor, TimeoutNow(self.state.term))

    def step_down_for(self, successor: ReplicaId, now: float, reason: str) -> None:
        """Ask the successor to campaign, and stop leading whether or not it does."""
        self.request_campaign(successor)
        self.state.become_follower(0, now, reason)

    # --- provided by each protocol ----------------------------------------------------------------

    def append(
        self, kind: EntryKind, data: bytes, now: float, machine: int = 0, version: int = 1
    ) -> EntryId:
        raise NotImplementedError

    def beat(self, now: float) -> None:
        """Do the work of one heartbeat interval."""
        raise NotImplementedError

    def send_heartbeats(self, now: float, skipped: Collection[ReplicaId] = ()) -> None:
        """Start a round with all peers except `skipped`."""
        raise NotImplementedError

    def quorum_is_silent(self, now: float) -> bool:
        """Whether no quorum has answered for so long that the leader should step down."""
        raise NotImplementedError

    def settled(self) -> bool:
        """Whether a change of members or a transfer may begin."""
        raise NotImplementedError

    def successors(self) -> list[ReplicaId]:
        """The other replicas that can lead, in a fixed order."""
        raise NotImplementedError

    def held(self, progress: Any) -> Index:
        """The index up to which a successor has every entry."""
        raise NotImplementedError

    def continue_transfer(self) -> None:
        """Ask the successor to campaign, once it has the whole log."""
        raise NotImplementedError
