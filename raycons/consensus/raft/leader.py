"""The leader: it sends entries to the followers, commits them, and sends heartbeats.

Raft paper, sections 5.3 and 5.4.2. Appends are pipelined, with limits on messages and bytes.
Entries that wait because a limit is reached leave together in the next Append. The leader writes to
its own disk in parallel, and counts itself in the quorum only when that write is durable.
"""

from collections.abc import Collection, Mapping

from raycons.consensus.common.leader import LeaderState
from raycons.consensus.common.reads import Remote
from raycons.consensus.common.rounds import HeartbeatRounds
from raycons.consensus.contract import (
    ENTRY_OVERHEAD_BYTES,
    Entry,
    EntryId,
    EntryKind,
    ReadContext,
    Refusal,
    Term,
)
from raycons.consensus.messages import ReadIndex, Retire, SnapshotReply
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.raft.changes import JointConsensus
from raycons.consensus.raft.congestion import Congestion
from raycons.consensus.raft.idleness import Idleness
from raycons.consensus.raft.messages import (
    Append,
    Appended,
    AppendRejected,
    Heartbeat,
    HeartbeatReply,
)
from raycons.consensus.raft.progress import Mode, Progress
from raycons.consensus.raft.reads import RaftReads
from raycons.consensus.raft.snapshots import SnapshotSender
from raycons.consensus.raft.state import RaftState
from raycons.util.buggify import buggify


class Leader(LeaderState):
    """Everything that a Raft replica knows only while it leads."""

    state: RaftState
    progress: dict[ReplicaId, Progress]
    changes: JointConsensus

    def __init__(
        self,
        state: RaftState,
        rounds: HeartbeatRounds,
        voter_logs: Mapping[ReplicaId, tuple[Index, Term]],
        now: float,
    ) -> None:
        """`voter_logs` has the last entry of each replica that answered the campaign."""
        super().__init__(state, rounds, now)
        self.reads = RaftReads(self)
        self.changes = JointConsensus(self)
        self.snapshots = SnapshotSender(state, rounds)
        self.idleness = Idleness(state.settings, now)
        self.congestion = Congestion(state.settings)
        self._elected_at_us = state.log.last_time_us()
        for peer in state.peers():
            # Guess where the follower's log ends, because a probe would cost writes a round trip.
            # A rejection corrects `next`, and `match` needs an acknowledgement anyway.
            last = voter_logs.get(peer)
            if last is None or not state.log.holds(last):
                last = state.log.last
            self.progress[peer] = Progress(last[0] + 1, state.settings, now, Mode.REPLICATE)

    def append_no_op(self, now: float) -> None:
        """Start with an entry of the new term, because only that can commit older entries."""
        self.term_start = self.append(EntryKind.NOOP, b"", now).index

    def replicated_time_us(self, now: float) -> int:
        """The group's clock: its time at this leader's election, plus the time since then.

        It reads no wall clock, so a clock that jumps expires no session.
        """
        return self._elected_at_us + int((now - self.elected_at) * 1e6)

    # --- appending --------------------------------------------------------------------------------

    def propose(self, data: bytes, machine: int, version: int, now: float) -> EntryId | Refusal:
        """Append a command, unless the leader is handing over or has too much to do."""
        state = self.state
        if refusal := self.refuse_command(len(data)):
            return refusal
        if self.changes.removes_leader:
            return Refusal("transferring", 0)
        index = state.log.last_index + 1
        if not self.congestion.admits(index, state.commit, self.uncommitted_bytes, now):
            return Refusal("congested", state.id)
        return self.append(EntryKind.COMMAND, data, now, machine, version)

    def append(
        self, kind: EntryKind, data: bytes, now: float, machine: int = 0, version: int = 1
    ) -> EntryId:
        """Append an entry of this leader's term; the next drain sends it."""
        self.wake(now)
        state = self.state
        index, time_us = state.log.last_index + 1, self.replicated_time_us(now)
        state.append_entry(Entry(index, state.term, kind, machine, version, time_us, data))
        self.uncommitted_bytes += len(data) + ENTRY_OVERHEAD_BYTES
        return EntryId(index, state.term)

    def has_unsent(self) -> bool:
        """Whether a follower that is not deferred lacks entries that it was not sent yet."""
        last, waiting = self.state.log.last_index, self.deferral.waiting
        for peer, progress in self.progress.items():
            if progress.next <= last and peer not in waiting:
                return True
        return False

    def drain(self, now: float) -> None:
        """Send each follower the entries it lacks, unless it is deferred; start a round for reads.

        Reading a whole window from the disk would delay the heartbeats. So a follower that is far
        behind gets about two Appends for each event, which doubles its window in a round trip.
        """
        state = self.state
        last = state.log.last_index
        waiting = self.deferral.deferred_followers(last, state.commit, now)
        for peer, progress in self.progress.items():
            if peer not in waiting:
                window = progress.window
                enough = window.size_bytes + state.settings.max_append_bytes
                while progress.next <= last and self.send_append(peer, progress, now):
                    if window.size_bytes > enough and not state.log.is_recent(progress.next):
                        break
        if self.reads.waiting:
            self.reads.begin_round(now)

    @buggify("early-snapshot", "minimal-quorum")
    def send_append(self, peer: ReplicaId, progress: Progress, now: float) -> bool:
        """Send one Append, empty if there are no entries; return False if it must wait."""
        state = self.state
        log, settings = state.log, state.settings
        if not progress.may_send(now):
            return False
        previous = progress.next - 1
        term = log.term(previous)
        if term is None:
            self.snapshots.begin(peer, progress, now)
            return False
        entries: tuple[Entry, ...] = ()
        size = 0
        if progress.next <= log.last_index:
            entries = tuple(log.slice(progress.next, log.last_index, settings.max_append_bytes))
            size = sum([len(entry.data) + ENTRY_OVERHEAD_BYTES for entry in entries])
        state.outbox.send(peer, Append(state.term, (previous, term), entries, state.commit))
        if not progress.window.messages:
            progress.sent_round = self.rounds.newest
        progress.sent(previous + len(entries), size, now)
        return True

    def receive_append_rejected(
        self, sender: ReplicaId, message: AppendRejected, now: float
    ) -> None:
        """The logs diverge before `previous`: skip back to the last point where they can match."""
        progress, log = self.progress.get(sender), self.state.log
        if progress is None:
            return
        progress.heard_at = now
        stale = (
            message.previous != progress.next - 1
            if progress.mode is Mode.PROBE
            else message.previous <= progress.match
        )
        if stale or progress.mode is Mode.SNAPSHOT:
            return
        if message.hint[0] < log.base.index:
            progress.become_probe(log.base.index)  # the entries it needs are compacted away
        else:
            agree = log.hint(message.hint)
            progress.become_probe(min(agree.index + 1, message.previous))
        self.send_append(sender, progress, now)

    def receive_snapshot_reply(self, sender: ReplicaId, message: SnapshotReply, now: float) -> None:
        """The follower has installed its snapshot, or requests the next piece."""
        progress = self.progress.get(sender)
        if progress is None:
            return
        progress.heard_at = now
        if progress.mode is not Mode.SNAPSHOT:
            return
        if message.installed:
            # The log may have been compacted past that snapshot meanwhile; the probe will show it.
            progress.become_probe(self.state.log.base.index + 1)
            self.send_append(sender, progress, now)
        else:
            self.snapshots.send_next(sender, progress, message, now)

    def connection_lost(self, peer: ReplicaId, now: float) -> None:
        """Messages to the peer may be lost: probe its log, and confirm reads without it."""
        self.wake(now)
        self.reads.ask_all_followers(now)
        progress = self.progress.get(peer)
        if progress is not None and progress.mode is not Mode.SNAPSHOT:
            progress.become_probe(progress.match + 1)

    # --- committing -------------------------------------------------------------------------------

    def receive_appended(self, sender: ReplicaId, message: Appended, now: float) -> None:
        """A follower has more of the log."""
        state, progress = self.state, self.progress.get(sender)
        if progress is None or message.matched > state.log.last_index:
            return
        progress.heard_at = now
        news = progress.acknowledged(message.matched, self.rounds.newest, now)
        if progress.mode is Mode.PROBE or (
            progress.mode is Mode.SNAPSHOT and progress.match >= state.log.base.index
        ):
            progress.become_replicate()
        if not news:
            return
        if progress.match > state.commit:
            self.advance_commit(now)
        if self.is_current:  # the commit may have made it step down
            if sender in state.configuration.joining:
                self.changes.promote_if_caught_up(sender, now)
            if sender == self.transferee:
                self.continue_transfer()

    def advance_commit(self, now: float) -> None:
        """Commit what a quorum has on disk, continue a change, and step down if removed by it."""
        state = self.state
        durable = {id: progress.match for id, progress in self.progress.items()}
        durable[state.id] = state.durable_index
        index = state.quorum_index(durable)
        if index <= state.commit or not state.may_commit(index):
            return
        if state.commit < self.deferral.sample_index <= index:
            self.deferral.note_slow([id for id, held in durable.items() if held < index])
        for entry in state.commit_to(index):
            if entry.index >= self.term_start:  # earlier entries were never added to the sum
                self.uncommitted_bytes -= len(entry.data) + ENTRY_OVERHEAD_BYTES
        is_removed = self.changes.take_next_step(now)
        if is_removed:
            self.step_down_for(self.best_successor(), now, "removed from the configuration")

    # --- reads ------------------------------------------------------------------------------------

    def read(self, read: ReadContext | Remote, now: float) -> None:
        self.wake(now)
        self.reads.add(read, now)

    def receive_read_index(self, sender: ReplicaId, message: ReadIndex, now: float) -> None:
        self.read(Remote(sender, message.context), now)

    # --- heartbeats -------------------------------------------------------------------------------

    def beat(self, now: float) -> None:
        """Once an interval, start a heartbeat round and allow checks for lost messages.

        If reads have just started a round, no other is needed. Reads postpone the next heartbeat,
        but never the next beat, so periodic work happens under any load.
        """
        if now >= self.heartbeat_due:
            self.send_heartbeats(now)
        self.beat_due = now + self.idleness.interval_s(self.progress.values())
        self.rounds.note_beat()

    def send_heartbeats(self, now: float, skipped: Collection[ReplicaId] = ()) -> None:
        """Start a round. The followers in `skipped` still get one heartbeat an interval."""
        state, round = self.state, self.rounds.begin(skipped, now)
        pace = self.idleness.choose_pace(self._is_idle(now), round, now)
        if not skipped:
            self.heartbeat_due = now + self.idleness.interval_s(self.progress.values())
        for peer, progress in self.progress.items():
            if peer in skipped:
                continue
            index = min(progress.match, state.commit)
            term = state.log.term(index)
            commit = (0, 0) if term is None else (index, term)  # None: the follower is far behind
            state.outbox.send(peer, Heartbeat(state.term, commit, round, pace, state.lossy_leader))

    def receive_heartbeat_reply(
        self, sender: ReplicaId, message: HeartbeatReply, now: float
    ) -> None:
        """A follower confirmed a round."""
        state, progress = self.state, self.progress.get(sender)
        if progress is None:
            return
        progress.heard_at, progress.version = now, message.version
        if message.round > progress.match_round and message.last < progress.match:
            # This heartbeat was sent after the follower had acknowledged more entries than it has
            # now: its disk lost some.
            reason = f"log ends at {message.last}, but {progress.match} was acknowledged"
            state.outbox.send(sender, Retire(state.term, reason))
            return
        self.record_echo(progress, message, now)
        if progress.checked_round == self.rounds.at_beat:
            return  # the rest happens once a heartbeat
        progress.checked_round = self.rounds.at_beat
        self.measure_round_trip(sender, message.round, now)
        if not state.log.is_recent(progress.match + 1):
            state.round_trips.note_catching_up(sender)
        # An answer is overdue only when the echo of a later heartbeat has arrived.
        if message.round > max(progress.sent_round, progress.match_round):
            self._send_again(sender, progress, now)

    def _send_again(self, peer: ReplicaId, progress: Progress, now: float) -> None:
        """A message or its answer may be lost, and the next one will show it."""
        if progress.mode is Mode.SNAPSHOT:
            self.snapshots.send_again(peer, progress, now)
            return
        progress.probing = False
        if progress.match < self.state.log.last_index:
            progress.window.make_room(now)
            progress.sent_round = self.rounds.newest
            self.send_append(peer, progress, now)

    def quorum_is_silent(self, now: float) -> bool:
        """Whether no quorum of voters answered for twice the election timeout (check-quorum).

        That is the longest that a follower waits. Stepping down earlier mostly leaves the group
        without a leader. The followers of an idle group wait longer, and so does its leader.
        """
        state = self.state
        since = now - max(self.idleness.timeout_s(), 2 * state.settings.election_timeout_s)
        if self.idleness.was_idle_near(since):
            return False  # the followers received fewer heartbeats to answer
        heard = {id for id, progress in self.progress.items() if progress.heard_at >= since}
        return not state.can_commit_with(heard | {state.id})

    def wake(self, now: float) -> None:
        """A request arrived: return to the usual pace."""
        if self.idleness.wake(now):
            soon = now + self.state.settings.heartbeat_interval_s
            self.heartbeat_due = min(self.heartbeat_due, soon)
            self.beat_due = min(self.beat_due, soon)

    def _is_idle(self, now: float) -> bool:
        state = self.state
        if self.idleness.has_recent_request(now) or state.lease_s or self.transferee:
            return False
        since = now - self.idleness.timeout_s()
        return state.commit == state.log.last_index and all(
            each.match == state.commit and each.heard_at >= since for each in self.progress.values()
        )

    # --- members and successors -------------------------------------------------------------------

    def track_peers(self, now: float) -> dict[ReplicaId, Progress]:
        """Send to the members of a new configuration; return the progress of those it removes."""
        state, known = self.state, self.progress
        last, settings = state.log.last_index, state.settings
        self.progress = {id: known.get(id) or Progress(last, settings, now) for id in state.peers()}
        return {id: progress for id, progress in known.items() if id not in self.progress}

    def settled(self) -> bool:
        """Whether no change is in progress, and an entry of this term has committed."""
        state = self.state
        return (
            state.commit >= self.term_start
            and state.commit >= state.configuration_index
            and not state.configuration.joint
        )

    def successors(self) -> list[ReplicaId]:
        """The other voters."""
        return [id for id in self.state.peers() if id in self.state.configuration.voters]

    def held(self, progress: Progress) -> Index:
        """The index that the follower has acknowledged."""
        return progress.match

    def transfer(self, to: ReplicaId, now: float) -> Refusal | None:
        """Start to hand leadership over, at the usual pace of heartbeats."""
        refusal = super().transfer(to, now)
        if refusal is None and self.transferee:
            self.wake(now)
        return refusal

    def continue_transfer(self) -> None:
        """Ask the successor to campaign, once it has the whole log."""
        progress = self.progress[self.transferee]
        if progress.match == self.state.log.last_index:
            self.request_campaign(self.transferee)
        elif self.state.lossy_leader and progress.match and progress.mode is not Mode.SNAPSHOT:
            progress.become_replicate()  # send the rest again, without waiting for proof of a loss
