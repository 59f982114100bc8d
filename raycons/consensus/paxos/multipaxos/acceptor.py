"""The acceptor: it promises ballots (phase 1b), accepts values (phase 2b), and answers heartbeats.

With separate roles, every member answers heartbeats here, whether or not it accepts values.
"""

from raycons.consensus.configuration import Duty
from raycons.consensus.contract import NEVER, Proposal, Send
from raycons.consensus.paxos.multipaxos.ballots import DECIDED, Ballot, ballot_text, owner_of
from raycons.consensus.paxos.multipaxos.isolation import Isolation
from raycons.consensus.paxos.multipaxos.learner import Learner
from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    Heartbeat,
    HeartbeatReply,
    Prepare,
    Promise,
    Refused,
)
from raycons.consensus.paxos.multipaxos.state import OPEN_WINDOWS, UNKNOWN_WINDOW, PaxosState
from raycons.consensus.quorum import Index, ReplicaId

PROPOSAL_OVERHEAD_BYTES = 80  # the approximate size of a proposal without its data
OVERDUE_SHARE = 0.25  # of the time from when a heartbeat is due until the election timeout


class Acceptor:
    """A replica's answers to candidates and leaders."""

    def __init__(self, state: PaxosState, learner: Learner, isolation: Isolation) -> None:
        self._state = state
        self._learner = learner
        self._isolation = isolation
        # To acknowledge with the next drain: ranges of slots, by the replica that proposed them.
        self.unacknowledged: dict[ReplicaId, list[tuple[Index, Index]]] = {}
        # the ballot of the last known leader, and up to where it reported all slots as chosen
        self._watermark: tuple[Ballot, Index] = (0, 0)
        self._candidate_heard_at = -NEVER
        self._heartbeat_overdue_at = -NEVER  # only with separate roles

    def forget_leader(self) -> None:
        """Drop what concerned the previous leader or candidate."""
        self.unacknowledged = {}
        self._candidate_heard_at = self._heartbeat_overdue_at = -NEVER

    # --- phase 1 ----------------------------------------------------------------------------------

    def receive_prepare(self, sender: ReplicaId, message: Prepare, now: float) -> None:
        """Promise, and report what was accepted."""
        state = self._state
        if message.ballot != state.term:
            # A leader that hands over releases only the promises to its own ballot. The message may
            # be old, and a later leader may rely on this replica's lease promise.
            released = 0 < state.term <= message.released
            if not released and (state.promised_not_to_vote(now) or state.hears_leader(now)):
                return  # a live leader is known: ignore the request, even its ballot
            if message.ballot < state.term:
                state.outbox.reply(sender, Refused(message.ballot, state.term))
                return
            state.promise(message.ballot)
            reason = f"replica {sender} campaigns in ballot {ballot_text(message.ballot)}"
            state.become_follower(0, now, reason)
        if not state.leader:
            self.note_candidate(now)
        if state.role == "follower":
            state.reset_election_timer(now)  # a long promise takes many pieces
        accepted, rest = self._accepted_from(message.first)
        promise = Promise(
            message.ballot, message.first, tuple(accepted), rest, state.commit, state.log.base.index
        )
        state.outbox.emit(Send(sender, promise, state.after_everything()))

    def _accepted_from(self, first: Index) -> tuple[list[Proposal], Index]:
        """The proposals from slot `first` on, as many as fit, and where the rest begins."""
        state = self._state
        limit = state.settings.max_append_bytes
        held: list[Proposal] = []
        size = 0
        begin = max(first, state.log.base.index + 1)
        if begin <= state.commit:
            for entry in state.log.slice(begin, state.commit, limit):
                held.append(Proposal(DECIDED, entry))
                size += len(entry.data) + PROPOSAL_OVERHEAD_BYTES
            if held[-1].entry.index < state.commit:
                return held, held[-1].entry.index + 1
        for proposal in state.log.open_from(max(first, state.commit + 1)):
            size += len(proposal.entry.data) + PROPOSAL_OVERHEAD_BYTES
            slot = proposal.entry.index
            if held and size > limit:
                return held, slot
            held.append(Proposal(DECIDED, proposal.entry) if slot in state.chosen else proposal)
        return held, 0

    def note_candidate(self, now: float) -> None:
        """The candidate of the promised ballot is active; it may be this replica."""
        self._candidate_heard_at = now

    def hears_candidate(self, now: float) -> bool:
        """Whether a candidate was recently active in the promised ballot.

        If so, this replica grants no Ask, but it still promises a higher ballot. So if two replicas
        were granted an Ask at the same time, the one with the higher ballot wins at once.
        """
        return now < self._candidate_heard_at + self._state.settings.election_timeout_s

    # --- phase 2; `replica` has already compared the ballots --------------------------------------

    def receive_accept(self, sender: ReplicaId, message: Accept, now: float) -> None:
        """Accept every entry above the known chosen prefix, each in its slot."""
        state, leader = self._state, owner_of(message.ballot)
        # A proxy's message does not prove that the leader is alive. A standby proposer hears only
        # heartbeats, so a separate acceptor goes by them too, or it would still hear a silent
        # leader when the standby asks. But a heartbeat may be lost, or queued behind large Accepts.
        if sender == leader and now >= self._heartbeat_overdue_at:
            state.follow(sender, now)
            state.reset_election_timer(now)
        elif state.leader != leader:
            state.become_follower(leader, now, f"replica {leader} leads")
        ballot, open_ = message.ballot, state.log.open
        highest = state.commit + OPEN_WINDOWS * (state.window or UNKNOWN_WINDOW)
        room = state.settings.max_uncommitted_bytes
        in_ballot, known = self._watermark
        first = message.entries[0].index
        last = first - 1
        for entry in message.entries:
            slot = entry.index
            if slot > state.commit and slot not in state.chosen:
                held = open_.get(slot)
                too_much = held is None and state.log.open_bytes > room and slot > state.commit + 1
                if slot > highest or too_much:
                    # An acceptor may skip this entry. If it is chosen, the acceptor catches up.
                    break
                if held is None or held.ballot != ballot:
                    state.accept(Proposal(ballot, entry))
                    if in_ballot == ballot and slot <= known:
                        state.mark_chosen(slot)
            last = slot
        if last >= first and state.duty.logs:
            self._acknowledge(sender, first, last)
        self._learn_watermark(message.decided, ballot)
        state.advance(now)

    def _acknowledge(self, to: ReplicaId, first: Index, last: Index) -> None:
        slots = self.unacknowledged.setdefault(to, [])
        if slots and slots[-1][0] <= first <= slots[-1][1] + 1:
            slots[-1] = (slots[-1][0], max(slots[-1][1], last))
        else:
            slots.append((first, last))

    def send_acknowledgement(self) -> None:
        """Acknowledge all Accepts of this drain with one message, once they are on disk."""
        state = self._state
        if state.role == "follower" and state.leader:
            decided = state.durable_commit if state.duty.vouches else state.commit
            for to, slots in self.unacknowledged.items():
                message = Accepted(state.term, tuple(slots), decided)
                state.outbox.emit(Send(to, message, state.after_everything()))
        self.unacknowledged = {}

    def receive_heartbeat(self, sender: ReplicaId, message: Heartbeat, now: float) -> None:
        """Confirm the leader's round; with leases, promise no candidate anything for a while."""
        state = self._state
        state.follow(sender, now)
        state.reset_election_timer(now)
        if state.duty is Duty.ACCEPTOR:
            interval_s = state.settings.heartbeat_interval_s
            slack_s = state.settings.election_timeout_s - interval_s
            self._heartbeat_overdue_at = now + interval_s + OVERDUE_SHARE * slack_s
        state.note_lossy_leader(message.lossy_leader)
        state.note_kept(message.kept, message.known)
        self._learn_watermark(message.decided, message.ballot)
        state.advance(now)
        reply = HeartbeatReply(
            state.term,
            message.round,
            state.promise_lease(now),
            # If the hard state has changed, the reply waits for a write that includes `commit`.
            state.commit if state.outbox.hard_state_dirty else state.durable_commit,
            state.log.last_index,
            state.versions.offered,
            state.outbox.sync_s(now),
            self._isolation.volunteer,
        )
        state.outbox.reply(sender, reply)
        self._learner.check_gap(sender, message, now)
        self._isolation.note_heartbeat(message.isolated, now)

    def _learn_watermark(self, decided: Index, ballot: Ballot) -> None:
        """The leader of `ballot` reports that everything up to `decided` is chosen.

        What this replica accepted in that same ballot is what the leader proposed, so it is chosen.
        What it accepted in another ballot may be a different value.
        """
        state, (known_in, known) = self._state, self._watermark
        if known_in != ballot:
            known = 0
        elif decided <= known:
            return
        for slot in range(max(state.commit, known) + 1, min(decided, state.log.last_index) + 1):
            held = state.log.open.get(slot)
            if held is not None and held.ballot == ballot:
                state.mark_chosen(slot)
        self._watermark = ballot, decided
