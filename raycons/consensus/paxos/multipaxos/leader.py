"""The leader: phase 2, for many slots at a time.

Each slot is chosen independently, once a quorum of its era has accepted it. Slots are applied in
order. Accepts are pipelined, with limits on messages and bytes. Entries that wait because a limit
is reached leave together in the next Accept. The leader proposes nothing beyond the window, because
a configuration that is not chosen yet may change the acceptors there. It writes to its own disk in
parallel, and counts itself only when that write is durable.

    first_own ... last_proposed      proposed in this ballot; above `commit` perhaps not chosen yet
    last_proposed+1 ... next_slot-1  assigned to entries that wait for the window or for their era
"""

from collections.abc import Collection, Sequence

from raycons.consensus.common.leader import LeaderState
from raycons.consensus.common.reads import Remote
from raycons.consensus.common.rounds import HeartbeatRounds
from raycons.consensus.configuration import Duty
from raycons.consensus.contract import (
    ENTRY_OVERHEAD_BYTES,
    NEVER,
    Entry,
    EntryId,
    EntryKind,
    Proposal,
    Refusal,
)
from raycons.consensus.messages import ReadIndex, Retire
from raycons.consensus.paxos.multipaxos.campaign import Campaign
from raycons.consensus.paxos.multipaxos.clock import LeaderClock
from raycons.consensus.paxos.multipaxos.delegation import Delegation, ProxyRouting
from raycons.consensus.paxos.multipaxos.isolation import Isolation
from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    Heartbeat,
    HeartbeatReply,
    Settled,
)
from raycons.consensus.paxos.multipaxos.progress import Progress
from raycons.consensus.paxos.multipaxos.reads import PaxosReads
from raycons.consensus.paxos.multipaxos.reconfiguration import Reconfiguration
from raycons.consensus.paxos.multipaxos.snapshots import SnapshotSender
from raycons.consensus.paxos.multipaxos.state import OPEN_WINDOWS, PaxosState
from raycons.consensus.quorum import Index, ReplicaId
from raycons.util.buggify import buggify


class Leader(LeaderState):
    """Everything that a MultiPaxos replica knows only while it leads."""

    state: PaxosState
    progress: dict[ReplicaId, Progress]
    reads: PaxosReads
    changes: Reconfiguration

    def __init__(
        self,
        state: PaxosState,
        campaign: Campaign,
        rounds: HeartbeatRounds,
        routing: ProxyRouting,
        isolation: Isolation,
        snapshots: SnapshotSender,
        now: float,
    ) -> None:
        """A quorum has promised: the reported slots come first, and no-ops fill their gaps."""
        super().__init__(state, rounds, now)
        self.campaign = campaign
        self._isolation = isolation
        self._snapshots = snapshots
        self.reads = PaxosReads(self)
        self.changes = Reconfiguration(self)
        self.delegation = Delegation(self, routing)
        self.clock = LeaderClock(state.at_commit.time_us, now)
        self.accepting: dict[ReplicaId, Progress] = {}  # the peers that get Accepts
        self.votes: dict[Index, set[ReplicaId]] = {}  # in each slot that is not chosen yet
        self.assigned: dict[Index, tuple[Entry, float]] = {}  # each with the time of its arrival
        self.first_own, self.last_proposed = state.commit + 1, state.commit
        self.next_slot = max([state.commit, *campaign.reported]) + 1
        self.term_start = self.next_slot - 1
        self.track_peers(now)

    def end(self) -> None:
        """Also free the unproposed entries now: this object and its parts form a cycle."""
        super().end()
        self.assigned.clear()
        self.campaign.discard()

    def track_peers(self, now: float) -> list[ReplicaId]:
        """Keep a `Progress` for each current peer; return the peers that have left."""
        state, known = self.state, self.progress
        self.progress = {
            id: known.get(id) or Progress(self.first_own, state.settings, now)
            for id in state.peers()
        }
        ids = {it.id for era in state.eras for it in era.configuration.peers if it.duty.accepts}
        self.accepting = {id: each for id, each in self.progress.items() if id in ids}
        return [id for id in known if id not in self.progress]

    # --- assigning slots --------------------------------------------------------------------------

    def propose(self, data: bytes, machine: int, version: int, now: float) -> EntryId | Refusal:
        """Assign a slot to a command, unless the leader is handing over or has too much to do.

        If clients have repeated commands that still wait for a slot inside the window, the answers
        come later and later. So a leader whose commands wait for long accepts no others.
        """
        _, waits_since = self.assigned.get(self.last_proposed + 1, (None, now))
        if now - waits_since > self.state.settings.election_timeout_s:
            return Refusal("congested", self.state.id)
        self.state.note_command(now)
        if refusal := self.refuse_command(len(data)):
            return refusal
        return self.append(EntryKind.COMMAND, data, now, machine, version)

    def append(
        self, kind: EntryKind, data: bytes, now: float, machine: int = 0, version: int = 1
    ) -> EntryId:
        """Assign the next slot to an entry; the leader proposes it as soon as possible."""
        state, slot = self.state, self.next_slot
        time_us = self.clock.stamp_us(slot - state.commit - 1, now)
        self.assigned[slot] = Entry(slot, state.term, kind, machine, version, time_us, data), now
        self.next_slot += 1
        self.uncommitted_bytes += len(data) + ENTRY_OVERHEAD_BYTES
        return EntryId(slot, state.term)

    def fill_through(self, slot: Index) -> None:
        """Propose in all slots up to this one, if only no-ops, and assign new entries above it."""
        self.next_slot = max(self.next_slot, slot + 1)

    def extend_term_start(self, slot: Index) -> None:
        """Serve no read and begin no change before this slot is chosen."""
        self.fill_through(slot)
        self.term_start = max(self.term_start, slot)

    # --- phase 2a ---------------------------------------------------------------------------------

    def may_propose(self, slot: Index) -> bool:
        """Whether the slot is in use, inside the window, and in an era that is open."""
        state = self.state
        if slot >= self.next_slot or slot > state.commit + state.window:
            return False
        era = state.era_at(slot)
        if not era.prepares(self.campaign.promised):
            return False
        # An era opens once a quorum of it durably knows everything before it. From then on nothing
        # depends on the acceptors of the previous era.
        return slot != era.first or era.chooses(self._replicas_with(slot - 1))

    def _replicas_with(self, slot: Index) -> set[ReplicaId]:
        """The replicas that have everything chosen up to this slot on disk."""
        knowing = {id for id, progress in self.progress.items() if progress.known >= slot}
        if self.state.durable_commit >= slot:
            knowing.add(self.state.id)
        return knowing

    def has_unsent(self) -> bool:
        """Whether the next drain has something to propose or to send."""
        if self.may_propose(self.last_proposed + 1) or self.delegation.has_unsent():
            return True
        if not self.delegation.proxies:
            last, waiting = self.last_proposed, self.deferral.waiting
            for peer, progress in self.accepting.items():
                if progress.next <= last and peer not in waiting:
                    return True
        return False

    def drain(self, now: float) -> None:
        """Propose in every slot that the leader may now use, and start a round for reads."""
        state = self.state
        if len(state.eras) > 1:
            self.changes.fill_window_unless_busy(now)
        while self.may_propose(self.last_proposed + 1):
            slot = self.last_proposed = self.last_proposed + 1
            entry = self._value_for(slot, now)
            if slot not in state.chosen:
                self.votes[slot] = set()
                state.accept(Proposal(state.term, entry))
        if state.duty is Duty.PROPOSER:
            self.delegation.inform_learners(now)
        if self.delegation.proxies:
            self.delegation.relay_new_slots(now)
        else:
            self._send_accepts(now)
        if self.reads.waiting:
            self.reads.begin_round(now)

    def _value_for(self, slot: Index, now: float) -> Entry:
        """The value that may already be chosen there, else the leader's own, else a no-op."""
        state, reported = self.state, self.campaign.take_reported(slot)
        if slot in state.chosen:
            reported = state.log.open[slot]
        if reported is not None:
            self._give_way(slot)
            return reported.entry
        if slot in self.assigned:
            own, _ = self.assigned.pop(slot)
            return own
        time_us = self.clock.stamp_us(slot - state.commit - 1, now)
        return Entry(slot, state.term, EntryKind.NOOP, 0, state.configuration.version, time_us, b"")

    def _give_way(self, slot: Index) -> None:
        """An earlier proposal needs this slot: the entry assigned to it is never proposed."""
        if slot in self.assigned:
            own, _ = self.assigned.pop(slot)
            self.uncommitted_bytes -= len(own.data) + ENTRY_OVERHEAD_BYTES

    def _send_accepts(self, now: float) -> None:
        """Send each peer what it lacks, within its limits, unless it is deferred.

        Reading a whole window from the disk would delay the heartbeats, so that takes many drains.
        """
        state, last = self.state, self.last_proposed
        waiting = self.deferral.deferred_followers(last, state.commit, now)
        for peer, progress in self.accepting.items():
            if peer not in waiting:
                window = progress.window
                enough = window.size_bytes + state.settings.max_append_bytes
                while progress.next <= last and self.send_accept(peer, progress, now):
                    if window.size_bytes > enough and not state.log.is_recent(progress.next):
                        break

    @buggify("minimal-quorum")
    def send_accept(self, peer: ReplicaId, progress: Progress, now: float) -> bool:
        """Send one Accept; return False if nothing may be sent now."""
        state = self.state
        log, settings = state.log, state.settings
        if not progress.window.has_room(now):
            return False
        if progress.known < log.base.index and self._awaits_snapshot(peer, progress):
            return False
        if progress.next <= log.base.index:
            progress.next = log.base.index + 1  # the peer must request the compacted slots
            return True
        entries = tuple(log.run(progress.next, self.last_proposed, settings.max_append_bytes))
        size = sum([len(entry.data) + ENTRY_OVERHEAD_BYTES for entry in entries])
        state.outbox.send(peer, Accept(state.term, entries, state.commit))
        if not progress.window.messages:
            progress.sent_round = self.rounds.newest
        progress.sent(entries[-1].index, size, now)
        return True

    def _awaits_snapshot(self, peer: ReplicaId, progress: Progress) -> bool:
        """Whether Accepts would only compete with the snapshot that a peer needs first."""
        state = self.state
        if state.duty is not Duty.ALL:
            return False  # a proposer's log is short, and others may still have the slots
        too_far = progress.next > progress.known + OPEN_WINDOWS * state.window
        is_streaming = peer in self._snapshots.streams
        return progress.accepted < state.log.base.index or (too_far and is_streaming)

    def connection_lost(self, peer: ReplicaId, now: float) -> None:
        """Messages to the peer may be lost: send them again, and confirm reads without it."""
        self.reads.ask_all_followers(now)
        progress = self.progress.get(peer)
        if progress is None:
            return
        progress.begin_again()
        if peer in self.state.configuration.proxies:
            progress.heard_at = -NEVER  # it gets no slots until it answers again
            self.delegation.proxy_lost(peer, now)

    # --- phase 2b; `replica` has already compared the ballots -------------------------------------

    def receive_accepted(self, sender: ReplicaId, message: Accepted, now: float) -> None:
        """A peer accepted some slots."""
        progress = self.progress.get(sender)
        if progress is None:
            return
        progress.heard_at = now
        self._count_known(sender, progress, message.decided, now)
        for first, last in message.slots:
            progress.acknowledged(first, last, self.rounds.newest, now)
            self._count(sender, range(max(first, self.state.commit + 1), last + 1))
        self._advance_after(sender, now)

    def receive_settled(self, sender: ReplicaId, message: Settled, now: float) -> None:
        """A proxy reports that a quorum has accepted the leader's proposals in these slots."""
        for first, last in message.slots:
            self.delegation.note_settled(sender, last, now)
            for slot in range(max(first, self.state.commit + 1), last + 1):
                if self.votes.pop(slot, None) is not None:
                    self.state.mark_chosen(slot)
        self.state.advance(now)

    def count_own(self, proposals: list[Proposal], now: float) -> None:
        """These proposals are on the leader's own disk."""
        self._count(self.state.id, [proposal.entry.index for proposal in proposals])
        self.state.advance(now)

    def _count_known(self, peer: ReplicaId, progress: Progress, decided: Index, now: float) -> None:
        """Count a peer as an acceptor of all slots whose chosen values it has.

        The peer reports them in this leader's ballot. If a later ballot had chosen other values, a
        quorum would have promised it first, and none of those acceptors would answer this leader.
        """
        progress.knows(decided, now)
        if decided > self.state.commit:
            self._count(peer, range(self.state.commit + 1, min(decided, self.last_proposed) + 1))

    def _count(self, acceptor: ReplicaId, slots: range | list[Index]) -> None:
        """An acceptor has these slots on disk, in this ballot."""
        state, votes = self.state, self.votes
        for slot in slots:
            accepted = votes.get(slot)
            if accepted is not None:
                accepted.add(acceptor)
                if state.era_at(slot).chooses(accepted):
                    if slot == self.deferral.sample_index:
                        self.deferral.note_slow([id for id in self.accepting if id not in accepted])
                    state.mark_chosen(slot)
                    del votes[slot]

    def _advance_after(self, peer: ReplicaId, now: float) -> bool:
        """Act on a peer's report; return False if that removed the peer, or ended this term."""
        self.state.advance(now)
        if not self.is_current or peer not in self.progress:
            return False
        if peer in self.state.configuration.joining:
            self.changes.promote_if_caught_up(peer, now)
        if peer == self.transferee:
            self.continue_transfer()
        return True

    def note_chosen(self, chosen: Sequence[Entry], now: float) -> None:
        """Advance the clock and the open slots past these entries, and drop their votes."""
        state = self.state
        self.clock.committed(chosen[-1].time_us, chosen[-1].term == state.term, now)
        freed = 0
        for entry in chosen:
            self.votes.pop(entry.index, None)
            if entry.term == state.term and entry.kind != EntryKind.NOOP:
                freed += len(entry.data) + ENTRY_OVERHEAD_BYTES
        self.uncommitted_bytes = max(0, self.uncommitted_bytes - freed)
        while self.last_proposed < state.commit:
            # A late promise reported a value that an earlier leader got chosen, in a slot in which
            # this leader has proposed nothing yet.
            self.last_proposed += 1
            self._give_way(self.last_proposed)
        self.next_slot = max(self.next_slot, state.commit + 1)

    # --- heartbeats -------------------------------------------------------------------------------

    def beat(self, now: float) -> None:
        """Once an interval: make way if isolated, check the proxies, and send heartbeats."""
        if self._isolation.make_way(self, now):
            return
        if self.state.configuration.has_separate_roles:
            self.delegation.beat(now)
        if now >= self.heartbeat_due:  # unless reads have just started a round
            self.send_heartbeats(now)
        self.campaign.prepare_again(now)
        self.beat_due = now + self.state.settings.heartbeat_interval_s
        self.rounds.note_beat()

    def send_heartbeats(self, now: float, skipped: Collection[ReplicaId] = ()) -> None:
        """Start a round. The peers in `skipped` still get one heartbeat an interval."""
        state = self.state
        if not skipped:
            self.heartbeat_due = now + state.settings.heartbeat_interval_s
        message = Heartbeat(
            state.term,
            state.commit,
            self.first_own,
            self.rounds.begin(skipped, now),
            state.kept,
            state.known,
            state.lossy_leader,
            self._isolation.isolated,
        )
        for peer in self.progress:
            if peer not in skipped:
                state.outbox.send(peer, message)

    def schedule_heartbeats(self, now: float) -> None:
        """Start a round with the next tick."""
        self.heartbeat_due = now

    def receive_heartbeat_reply(
        self, sender: ReplicaId, message: HeartbeatReply, now: float
    ) -> None:
        """A peer confirmed a round."""
        if message.volunteer:
            self._isolation.note_volunteer(message.volunteer, now)
        state, progress = self.state, self.progress.get(sender)
        if progress is None:
            return
        progress.heard_at, progress.version = now, message.version
        self._count_known(sender, progress, message.decided, now)
        acknowledged = progress.last_acknowledged
        if message.round > progress.round_of_news and message.last < acknowledged:
            # This heartbeat was sent after the peer had acknowledged more slots than it has now:
            # its disk lost some.
            reason = f"slots end at {message.last}, but {acknowledged} was acknowledged"
            state.outbox.send(sender, Retire(state.term, reason))
            return
        is_first = not progress.acked_round
        self.record_echo(progress, message, now)
        if is_first and sender in state.configuration.proxies:
            self.delegation.choose_proxies(now)
        if not self._advance_after(sender, now) or progress.checked_round == self.rounds.at_beat:
            return
        progress.checked_round = self.rounds.at_beat  # the rest happens once a heartbeat
        self.measure_round_trip(sender, message.round, now)
        if state.duty.logs and not state.log.is_recent(progress.known + 1):
            state.round_trips.note_catching_up(sender)
        if progress.checked_accepted != progress.accepted:
            progress.checked_accepted, progress.sent_round = progress.accepted, self.rounds.newest
        elif progress.next > progress.accepted + 1 and message.round > progress.sent_round:
            progress.begin_again()  # no progress for a whole round trip: a message may be lost

    def quorum_is_silent(self, now: float) -> bool:
        """Whether no quorum of acceptors answered for twice the election timeout."""
        since = now - 2 * self.state.settings.election_timeout_s
        heard = {id for id, progress in self.progress.items() if progress.heard_at >= since}
        return not self.state.chosen_by(heard | {self.state.id})

    # --- reads and successors ---------------------------------------------------------------------

    def receive_read_index(self, sender: ReplicaId, message: ReadIndex, now: float) -> None:
        """A follower asks for a slot to read at."""
        if not self.reads.read_index():
            self.extend_term_start(1)  # the answer 0 would mean that this replica does not lead
        self.delegation.routing.note_serving(sender, now + self.state.settings.idle_after_s)
        self.rounds.recipients.include_all()  # the follower learns from this round what is chosen
        self.reads.add(Remote(sender, message.context), now)

    def settled(self) -> bool:
        """Whether the last change is in force, and this leader knows all earlier ones."""
        state = self.state
        return state.commit >= max(self.term_start, self.changes.slot) and len(state.eras) == 1

    def successors(self) -> list[ReplicaId]:
        """The other proposers."""
        return [id for id in self.state.peers() if id in self.state.configuration.proposers]

    def held(self, progress: Progress) -> Index:
        """The slot up to which the peer has a value in every slot."""
        return progress.held(self.first_own)

    def continue_transfer(self) -> None:
        """Ask the successor to campaign, once it has every slot."""
        state, needed = self.state, self.next_slot - 1
        if state.configuration.has_separate_roles and state.commit == needed:
            # The last values are on their way, but it would only report them at a heartbeat.
            # If they were lost, it learns them in phase 1.
            needed -= state.settings.caught_up_entries
        elif state.lossy_leader:
            needed -= state.settings.caught_up_entries  # phase 1 is faster than this leader's links
        if self.held(self.progress[self.transferee]) >= needed:
            self.request_campaign(self.transferee)
