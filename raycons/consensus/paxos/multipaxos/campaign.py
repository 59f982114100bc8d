"""Phase 1, once for all open slots ("Paxos Made Simple", section 3).

A candidate asks about all slots after its known chosen prefix. Promises report what the acceptors
accepted there, in pieces that the candidate requests one by one. If an acceptor has compacted some
of these slots, the candidate receives its state before it leads. It therefore never proposes in a
chosen slot whose value was discarded.

A long promise can take longer than an election timeout. While promises arrive, the candidate also
sends an empty Prepare to the acceptors that have finished theirs, and a replica that hears a
candidate grants no Ask. If a piece is lost, the candidate requests that piece again, not the whole
promise. A slow disk can delay a promise beyond any timeout. The candidate is then asking again, but
still has its ballot, so the late promise resumes its campaign.

Phase 1 is valid for the whole ballot. Acceptors that join with a later configuration are asked when
it is chosen, and the leader proposes nothing in their slots before they have promised.
"""

from collections.abc import Sequence

from raycons.consensus.contract import Entry, Proposal
from raycons.consensus.paxos.multipaxos.acceptor import Acceptor
from raycons.consensus.paxos.multipaxos.ballots import DECIDED, Ballot
from raycons.consensus.paxos.multipaxos.learner import Learner
from raycons.consensus.paxos.multipaxos.messages import Prepare, Promise
from raycons.consensus.paxos.multipaxos.state import PaxosState
from raycons.consensus.quorum import Index, ReplicaId

BEYOND_ALL: Index = 1 << 62  # above every slot: an acceptor has nothing to report from here on


class Campaign:
    """The promises for one ballot of this replica, and the proposals that they report."""

    def __init__(
        self, state: PaxosState, acceptor: Acceptor, learner: Learner, released: Ballot, now: float
    ) -> None:
        """`released` is the ballot of the leader that requested this campaign; 0: none did."""
        self._state = state
        self._acceptor = acceptor
        self._learner = learner
        self._released = released
        self.ballot: Ballot = state.term
        self.promised: set[ReplicaId] = set()  # the acceptors whose promise is complete
        self.reported: dict[Index, Proposal] = {}  # in each open slot, with the highest ballot
        # the first slot of the piece that each acceptor must send next; 0: its promise is complete
        self.asked_from: dict[ReplicaId, Index] = {}
        self.due = now + state.settings.heartbeat_interval_s  # the next `prepare_again`
        self._unanswered: dict[ReplicaId, float] = {}  # since when that piece counts as missing
        # the highest slot that an acceptor has compacted, and that acceptor
        self._compacted: tuple[Index, ReplicaId] = (0, 0)

    # --- phase 1a ---------------------------------------------------------------------------------

    def prepare_everyone(self) -> None:
        """Send phase 1a to every acceptor not yet asked in this ballot."""
        for peer in self._state.electors():
            if peer not in self.asked_from:
                self._ask_from(peer, self._state.commit + 1)

    def prepare_again(self, now: float) -> None:
        """Once a heartbeat interval, request pieces again that may be lost.

        Acceptors that have finished their promise learn that the candidate is still active.
        """
        state = self._state
        self.due = now + state.settings.heartbeat_interval_s
        for peer in state.electors():
            if self.asked_from.get(peer):
                if now >= self._unanswered.setdefault(peer, now) + state.reply_timeout_s(now):
                    self._ask_from(peer, self.asked_from[peer])
            elif peer in self.promised and self._acceptor.hears_candidate(now):
                self._prepare(peer, BEYOND_ALL)

    def _ask_from(self, peer: ReplicaId, first: Index) -> None:
        """Request the piece of a peer's promise that begins with slot `first`."""
        self.asked_from[peer] = first
        self._unanswered.pop(peer, None)
        self._prepare(peer, first)

    def _prepare(self, peer: ReplicaId, first: Index) -> None:
        # Wait until the ballot is on disk: after a restart this replica must not use it again.
        self._state.outbox.reply(peer, Prepare(self.ballot, first, self._released))

    # --- phase 1b ---------------------------------------------------------------------------------

    def count_own_promise(self, now: float) -> None:
        """A candidate counts its own promise once that is on disk."""
        state = self._state
        if state.id in self.promised or state.outbox.after_hard_state():
            return
        self.promised.add(state.id)
        for proposal in state.log.open_from(state.commit + 1):
            # A proposer's entries may not have reached any acceptor, so they do not count as
            # accepted.
            if state.duty.accepts or proposal.entry.index in state.chosen:
                self.note_reported(proposal)
        state.advance(now)
        self.conclude(now)

    def add_promise(self, sender: ReplicaId, message: Promise, now: float) -> None:
        """Record one piece of a promise: the values that may be chosen in the open slots."""
        state = self._state
        if self.asked_from.get(sender) != message.first:
            return  # an old or a repeated answer
        if not self._is_active() and state.id in state.proposers():
            state.resume_campaign(now)
            self.count_own_promise(now)
        if not self._is_active():
            return
        if any(self._contradicts(proposal) for proposal in message.accepted):
            # If this leader reports a slot as chosen, followers assume that its own proposal was
            # chosen there. That would be wrong here, so it must not report anything more.
            state.become_follower(0, now, "a later ballot got something else chosen")
            self._learner.heard_of(sender, message.decided, now)
            return
        for proposal in message.accepted:
            if proposal.ballot == DECIDED or not self._is_fully_reported(proposal.entry.index):
                self.note_reported(proposal)
        if message.base > self._compacted[0]:
            self._compacted = message.base, sender
        state.advance(now)
        if not self._is_active():
            return  # it has stepped down
        if state.role == "candidate":
            state.reset_election_timer(now)
            self._acceptor.note_candidate(now)
        if message.next:
            self._ask_from(sender, max(message.next, state.commit + 1))
            return
        self.asked_from[sender] = 0
        self.promised.add(sender)
        self._learner.heard_of(sender, message.decided, now)
        self.conclude(now)

    def note_reported(self, proposal: Proposal) -> None:
        """Keep the proposal if it has the highest ballot in its slot so far."""
        slot = proposal.entry.index
        if slot <= self._state.commit:
            return
        if proposal.ballot == DECIDED:
            self._state.learn(proposal.entry)
        known = self.reported.get(slot)
        # Of the values that a quorum accepted, the one with the highest ballot may be chosen
        # already, and no other can be ("Paxos Made Simple", section 2.2). A higher ballot that only
        # acceptors of another era report is valid as well: its leader had to propose what was
        # chosen before it.
        if known is None or proposal.ballot > known.ballot:
            self.reported[slot] = proposal

    def conclude(self, now: float) -> None:
        """Become the leader once a quorum of every era with open slots has promised."""
        state = self._state
        if not self._is_active():
            return
        through, holder = self._compacted
        if through > state.last_used_slot():
            # The log of `holder` no longer has the values chosen up to there, and perhaps no other
            # log has them.
            if state.role == "leader":
                state.become_follower(0, now, "others have compacted what we do not know")
            self._learner.catch_up_from(holder, now)
            return
        if state.role == "candidate" and state.id not in state.proposers():
            state.become_follower(0, now, "removed from the configuration")
            return
        self.prepare_everyone()
        if state.role == "candidate" and state.prepared_by(self.promised):
            state.become_leader(now)

    def _is_active(self) -> bool:
        return self._state.role in ("candidate", "leader")

    def _is_fully_reported(self, slot: Index) -> bool:
        """Whether a quorum has already reported every value that may be chosen in this slot.

        A value that is only reported later cannot be chosen, and is ignored. It may be a change of
        members that is based on a replaced configuration.
        """
        state = self._state
        return state.role == "leader" and slot <= state.commit + state.window and self.covers(slot)

    def _contradicts(self, proposal: Proposal) -> bool:
        """Whether this entry was chosen in a slot where the leader proposed another one."""
        held = self._state.log.open.get(proposal.entry.index)
        if proposal.ballot != DECIDED or held is None:
            return False
        return held.ballot == self.ballot and held.entry.term != proposal.entry.term

    # --- the results, for the leader --------------------------------------------------------------

    def covers(self, slot: Index) -> bool:
        """Whether a quorum of the slot's era has promised."""
        return self._state.era_at(slot).prepares(self.promised)

    def take_reported(self, slot: Index) -> Proposal | None:
        """The proposal that the leader must repeat in this slot, if any."""
        return self.reported.pop(slot, None)

    def forget(self, chosen: Sequence[Entry]) -> None:
        """Discard the reports for slots that are now chosen."""
        for entry in chosen:
            self.reported.pop(entry.index, None)

    def discard(self) -> None:
        """Drop the reports, and with them the promises."""
        self.reported.clear()
        self.promised.clear()
