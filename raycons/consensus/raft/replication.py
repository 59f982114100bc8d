"""Replication: the leader sends entries to the followers, and commits them.

Raft paper, sections 5.3 and 5.4.2. Appends are pipelined, with limits on messages and bytes.
Entries that wait because a limit is reached leave together in the next Append. The leader writes to
its own disk in parallel, and counts itself in the quorum only when that write is durable.
"""

from __future__ import annotations

from collections.abc import Collection

from raycons.buggify import buggify
from raycons.consensus.contract import (
    ENTRY_OVERHEAD_BYTES,
    Apply,
    Entry,
    EntryId,
    EntryKind,
    Send,
)
from raycons.consensus.deferral import DeferredFollowers
from raycons.consensus.messages import Retire
from raycons.consensus.quorum import Index, ReplicaId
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


class Replication(Idleness):
    """Keeps the logs of all replicas equal."""

    @property
    def pending(self) -> bool:
        """See the contract. An acknowledgement also makes room to send entries that the follower
        still lacks.
        """
        if self._sends or self._effects or self.hard_state_dirty or self.unwritten:
            return True
        if self.role == "leader":
            last, waiting = self.log.last_index, self.deferral.waiting
            for peer, progress in self.progress.items():
                if progress.next <= last and peer not in waiting:
                    return True
        return False

    # --- the leader's side ------------------------------------------------------------------------

    def become_leader(self, now: float) -> None:
        """Start to lead, with an entry of the new term: only that can commit older entries."""
        self.role, self.leader = "leader", self.id
        self.led_since, self.led_from_us = now, self.log.last_time_us()
        self.leases_ended, self.transferee = False, 0
        self.uncommitted_bytes, self.congestion = 0, Congestion(self.settings)
        self.progress = {id: self._initial_progress(id, now) for id in self.peers()}
        self.deferral = DeferredFollowers(self.settings.thrift_s)
        self.heartbeat_due = now
        self.beat_due = now + self.settings.heartbeat_interval_s
        self.term_start = self.append_as_leader(EntryKind.NOOP, b"", now).index
        self.announce("elected")
        self.leader_changed()

    def _initial_progress(self, peer: ReplicaId, now: float) -> Progress:
        """Guess where the follower's log ends, because a probe would cost writes a round trip.

        Only `next` is a guess, which a rejection corrects. `match` needs an acknowledgement.
        """
        last = self.voter_logs.get(peer)
        if last is None or not self.log.holds(last):
            last = self.log.last
        return Progress(last[0] + 1, now, Mode.REPLICATE)

    def append_as_leader(
        self, kind: EntryKind, data: bytes, now: float, machine: int = 0, version: int = 1
    ) -> EntryId:
        """Append an entry of this leader's term; the next drain sends it."""
        assert self.role == "leader"
        self.wake(now)
        index = self.log.last_index + 1
        time_us = self.replicated_time_us(now)
        self.append_entry(Entry(index, self.term, kind, machine, version, time_us, data))
        self.uncommitted_bytes += len(data) + ENTRY_OVERHEAD_BYTES
        return EntryId(index, self.term)

    def broadcast_appends(self, now: float) -> None:
        """Send each follower the entries it lacks, within its limits, unless it is deferred.

        Reading a whole window from the disk would delay the heartbeats. So a follower that is far
        behind gets about two Appends for each event, which doubles its window in a round trip.
        """
        last = self.log.last_index
        waiting = self.deferral.deferred_followers(last, self.commit, now)
        for peer, progress in self.progress.items():
            if peer not in waiting:
                enough = progress.inflight_bytes + self.settings.max_append_bytes
                while progress.next <= last and self.send_append(peer, progress, now):
                    if progress.inflight_bytes > enough and not self.log.is_recent(progress.next):
                        break

    @buggify("early-snapshot", "minimal-quorum")
    def send_append(self, peer: ReplicaId, progress: Progress, now: float) -> bool:
        """Send one Append, empty if there are no entries; return False if it must wait."""
        settings = self.settings
        if not progress.may_send(settings.max_inflight_messages, settings.max_inflight_bytes):
            return False
        previous = progress.next - 1
        term = self.log.term(previous)
        if term is None:
            self.begin_snapshot(peer, progress, now)
            return False
        entries: tuple[Entry, ...] = ()
        size = 0
        if progress.next <= self.log.last_index:
            entries = tuple(
                self.log.slice(progress.next, self.log.last_index, settings.max_append_bytes)
            )
            size = sum([len(entry.data) + ENTRY_OVERHEAD_BYTES for entry in entries])
        self.send(peer, Append(self.term, (previous, term), entries, self.commit))
        if not progress.inflight:
            progress.sent_round = self.round
        progress.sent(previous + len(entries), size)
        return True

    def receive_appended(self, sender: ReplicaId, message: Appended, now: float) -> None:
        """A follower has more of the log."""
        progress = self.progress.get(sender)
        if progress is None or message.matched > self.log.last_index:
            return
        progress.heard_at = now
        news = progress.acknowledged(message.matched, self.round)
        if progress.mode is Mode.PROBE or (
            progress.mode is Mode.SNAPSHOT and progress.match >= self.log.base.index
        ):
            progress.become_replicate()
        if news:
            if progress.match > self.commit:
                self.advance_commit(now)
            self.follower_advanced(sender, progress, now)

    def receive_append_rejected(
        self, sender: ReplicaId, message: AppendRejected, now: float
    ) -> None:
        """The logs diverge before `previous`: skip back to the last point where they can match."""
        progress = self.progress.get(sender)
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
        if message.hint[0] < self.log.base.index:
            progress.become_probe(self.log.base.index)  # the entries it needs are compacted away
        else:
            agree = self.log.hint(message.hint)
            progress.become_probe(min(agree.index + 1, message.previous))
        self.send_append(sender, progress, now)

    def advance_commit(self, now: float) -> None:
        """Commit what a quorum has on disk; the leader counts itself only for entries on its own
        disk.
        """
        durable = {id: progress.match for id, progress in self.progress.items()}
        durable[self.id] = self.durable_index
        candidate = self.quorum_index(durable)
        if candidate > self.commit and self.may_commit(candidate):
            if self.commit < self.deferral.sample_index <= candidate:
                self.deferral.slow_followers = [
                    id for id, held in durable.items() if held < candidate
                ]
            self.commit_to(candidate, now)

    def commit_to(self, index: Index, now: float) -> None:
        """Everything up to `index` is committed."""
        assert self.commit < index <= self.log.last_index
        first = self.commit + 1
        self.commit = index
        while first <= index:
            entries = self.log.slice(first, index, self.settings.max_inflight_bytes)
            self.emit(Apply(entries))
            first += len(entries)
            if self.role == "leader":
                self.uncommitted_bytes = max(
                    0,
                    self.uncommitted_bytes
                    - sum(
                        [
                            len(entry.data) + ENTRY_OVERHEAD_BYTES
                            for entry in entries
                            # earlier entries were never added to the sum
                            if entry.index >= self.term_start
                        ]
                    ),
                )
        self.applied = index
        self.committed_further(now)

    # --- the follower's side ----------------------------------------------------------------------

    def receive_append(self, sender: ReplicaId, message: Append, now: float) -> None:
        """Make this log match the leader's up to the last entry of the message."""
        self.follow(sender, now)
        previous, term = message.previous
        if previous < self.commit:
            # An old message. What is committed here matches the log of every future leader.
            self.acknowledge = max(self.acknowledge or 0, self.commit)
            verified = previous + len(message.entries)
            if verified <= self.commit:
                return
        elif not self.log.holds(message.previous):
            hint = self.log.hint((min(previous, self.log.last_index), term))
            self.reply(sender, AppendRejected(self.term, previous, hint, self.log.last_index))
            return
        for entry in message.entries:
            if entry.index <= self.log.last_index:
                if entry.index <= self.log.base.index or self.log.term(entry.index) == entry.term:
                    continue
                self.truncate_log(entry.index)
            self.append_entry(entry)
            if entry.kind == EntryKind.CONFIGURATION:
                self.configuration_appended(entry)
                if self.halted:
                    return
        last = previous + len(message.entries)
        self.acknowledge = max(self.acknowledge or 0, last)
        # The leader's commit index refers to the leader's log. This log is only known to match it
        # up to the end of this message.
        if min(message.commit, last) > self.commit:
            self.commit_to(min(message.commit, last), now)

    def send_acknowledgement(self) -> None:
        """Acknowledge all Appends of this drain with one message, once they are on disk."""
        if self.acknowledge is not None and self.role == "follower" and self.leader:
            message = Appended(self.term, self.acknowledge)
            self.emit(Send(self.leader, message, self.after_everything()))
        self.acknowledge = None

    def follow(self, sender: ReplicaId, now: float, pace: int = 1) -> None:
        """The sender leads this term and sends heartbeats at this pace."""
        assert self.role != "leader", f"two leaders in term {self.term}: {self.id} and {sender}"
        if self.leader != sender or self.role != "follower":
            self.become_follower(sender, now, f"replica {sender} leads")
        self.leader_heard_at, self.pace = now, pace
        self.leader_connection_lost = False
        self.reset_election_timer(now)

    # --- heartbeats -------------------------------------------------------------------------------

    def beat(self, now: float) -> None:
        """Once an interval, start a heartbeat round and allow checks for lost messages.

        If reads have just started a round, no other is needed. Reads postpone the next heartbeat,
        but never the next beat, so periodic work happens under any load.
        """
        if now >= self.heartbeat_due:
            self.send_heartbeats(now)
        self.beat_due = now + self.interval_s()
        self.beat_round = self.round

    def send_heartbeats(self, now: float, skipped: Collection[ReplicaId] = ()) -> None:
        """Start a round: echoes from a quorum prove that this replica still led at its start.

        The followers in `skipped` are left out; they still get one heartbeat an interval.
        """
        self.round += 1
        self.choose_pace(self.round, now)
        if not skipped:
            self.heartbeat_due = now + self.interval_s()
        self.round_sent(now, skipped)
        for peer, progress in self.progress.items():
            if peer in skipped:
                continue
            index = min(progress.match, self.commit)
            term = self.log.term(index)
            commit = (0, 0) if term is None else (index, term)  # None: the follower is far behind
            self.send(peer, Heartbeat(self.term, commit, self.round, self.pace, self.lossy_leader))

    def receive_heartbeat(self, sender: ReplicaId, message: Heartbeat, now: float) -> None:
        """Confirm the leader's round; with leases, promise not to vote for a time on this replica's
        clock.
        """
        self.follow(sender, now, message.pace)
        self.lossy_leader = message.lossy_leader
        # The leader assumes that this replica has the entry. A disk that was rolled back may have
        # another one at that index, so compare the term.
        if message.commit[0] > self.commit and self.log.holds(message.commit):
            self.commit_to(message.commit[0], now)
        promise = self.configuration.lease_s
        if promise:
            self.promised_until = max(self.promised_until, now + promise)
        last, sync_s = self.log.last_index, self.sync_s(now)
        reply = HeartbeatReply(self.term, message.round, promise, last, self.newest_version, sync_s)
        self.reply(sender, reply)

    def receive_heartbeat_reply(
        self, sender: ReplicaId, message: HeartbeatReply, now: float
    ) -> None:
        """A follower confirmed a round."""
        progress = self.progress.get(sender)
        if progress is None:
            return
        progress.heard_at, progress.version = now, message.version
        if message.round > progress.match_round and message.last < progress.match:
            # This heartbeat was sent after the follower had acknowledged more entries than it has
            # now: its disk lost some.
            self.send(
                sender,
                Retire(
                    self.term,
                    f"log ends at {message.last}, but {progress.match} was acknowledged",
                ),
            )
            return
        self.round_confirmed(progress, message, now)
        if progress.checked_round == self.beat_round:
            return  # check for lost messages once a heartbeat
        progress.checked_round = self.beat_round
        self.measure_round_trip(sender, message.round, now)
        if not self.log.is_recent(progress.match + 1):
            self.round_trips.note_catching_up(sender)
        if message.round <= max(progress.sent_round, progress.match_round):
            return  # an answer is overdue only when the echo of a later heartbeat has arrived
        if progress.mode is Mode.SNAPSHOT:
            self.continue_snapshot(sender, progress, now)
            return
        progress.probing = False
        if progress.match < self.log.last_index:
            # An Append or its answer may be lost, and the next one will show it. If the window is
            # full, drop its oldest entry.
            settings = self.settings
            if progress.mode is Mode.REPLICATE and not progress.may_send(
                settings.max_inflight_messages, settings.max_inflight_bytes
            ):
                progress.inflight_bytes -= progress.inflight.popleft()[1]
            progress.sent_round = self.round
            self.send_append(sender, progress, now)

    def quorum_is_silent(self, now: float) -> bool:
        """Whether no quorum of voters answered for twice the election timeout (check-quorum).

        That is the longest that a follower waits. Stepping down earlier mostly leaves the group
        without a leader. The followers of an idle group wait longer, and so does its leader.
        """
        since = now - max(self.leader_timeout_s(), 2 * self.settings.election_timeout_s)
        slowest_s = self.settings.heartbeat_interval_s * self.settings.idle_pace
        if self.woken_at > since - slowest_s:
            return False  # until recently, the followers received fewer heartbeats to answer
        heard = {id for id, progress in self.progress.items() if progress.heard_at >= since}
        return not self.can_commit_with(heard | {self.id})

    # --- hooks for the other duties ---------------------------------------------------------------

    def begin_snapshot(self, peer: ReplicaId, progress: Progress, now: float) -> None:
        """Provided by `snapshot`."""
        raise NotImplementedError

    def continue_snapshot(self, peer: ReplicaId, progress: Progress, now: float) -> None:
        """Provided by `snapshot`."""
        raise NotImplementedError

    def round_sent(self, now: float, skipped: Collection[ReplicaId]) -> None:
        """Provided by `reads`."""
        raise NotImplementedError

    def measure_round_trip(self, peer: ReplicaId, round: int, now: float) -> None:
        """Provided by `reads`."""
        raise NotImplementedError

    def round_confirmed(self, progress: Progress, message: HeartbeatReply, now: float) -> None:
        """Provided by `reads`."""
        raise NotImplementedError

    def configuration_appended(self, entry: Entry) -> None:
        """Provided by `change`."""
        raise NotImplementedError

    def follower_advanced(self, peer: ReplicaId, progress: Progress, now: float) -> None:
        """Provided by `change`: a joining member, or the successor, may have caught up."""
        raise NotImplementedError

    def committed_further(self, now: float) -> None:
        """Provided by `change` and `reads`: the commit index rose."""
        raise NotImplementedError
