"""Elections: when a replica campaigns, and the protection of a live leader.

    follower --timer, or the leader's connection dropped--> pre-candidate
    --enough would promise--> candidate --phase 1 (`campaign`)--> leader

Asking first, and rejecting candidates while a leader is alive, are Raft's pre-vote and leader
stickiness (dissertation, sections 9.6 and 4.2.3). Paxos needs them as much. If several replicas ask
at once, the others yield to the one with the lowest id, because a second candidate could depose the
first just after it has won. A replica that could lead refuses one that is far behind it.
"""

from typing import NamedTuple

from raycons.consensus.messages import TimeoutNow
from raycons.consensus.paxos.multipaxos.acceptor import Acceptor
from raycons.consensus.paxos.multipaxos.ballots import Ballot, ballot_of, owner_of, round_of
from raycons.consensus.paxos.multipaxos.campaign import Campaign
from raycons.consensus.paxos.multipaxos.isolation import Isolation
from raycons.consensus.paxos.multipaxos.learner import Learner
from raycons.consensus.paxos.multipaxos.messages import PROBE, Ask, AskReply, Refused
from raycons.consensus.paxos.multipaxos.state import PaxosState
from raycons.consensus.quorum import ReplicaId
from raycons.util.buggify import buggify


class PreVote(NamedTuple):
    """A pre-candidate's question, and the replicas that would promise."""

    ballot: Ballot
    granted: set[ReplicaId]


class Election:
    """A replica on its way to leadership, and as the judge of others' pre-votes."""

    def __init__(
        self, state: PaxosState, acceptor: Acceptor, learner: Learner, isolation: Isolation
    ) -> None:
        self._state = state
        self._acceptor = acceptor
        self._learner = learner
        self._isolation = isolation
        self.highest: Ballot = 0  # the highest ballot that another replica has reported
        self.pre_vote: PreVote | None = None  # only as a pre-candidate
        # Phase 1 of this replica's ballot. The leader still needs it, and a late promise resumes it
        # after a timeout, so it lasts until that leadership ends, or a higher ballot begins.
        self.campaign: Campaign | None = None
        self._refused: set[ReplicaId] = set()  # those that refused the latest Ask or Prepare

    # --- when to campaign -------------------------------------------------------------------------

    def timer_due(self, now: float) -> None:
        """There was no message from a leader for an election timeout: ask whether to campaign."""
        state = self._state
        if now < state.timer.head_start_until:  # this replica has just granted another one's Ask
            state.timer.wait_for_head_start()
            return
        reason = "leader's connection dropped" if state.leader_connection_lost else "leader silent"
        state.reset_election_timer(now)
        if self.may_campaign(now):
            state.become_pre_candidate(now, reason)
        elif state.promised_not_to_vote(now):
            state.timer.postpone_to(state.promised_until)
        elif state.id not in state.proposers():
            self._learner.look_for_news(now)

    def leader_connection_dropped(self, now: float) -> None:
        """Ask the acceptors soon, staggered by rank so that the followers do not compete."""
        state = self._state
        if state.id in state.proposers() and not state.promised_not_to_vote(now):
            state.timer.schedule_quick_campaign(state.campaign_rank(), now)

    def receive_timeout_now(self, sender: ReplicaId, message: TimeoutNow, now: float) -> None:
        """The leader hands leadership over to this replica: campaign without asking first."""
        state = self._state
        if message.term != state.term or state.role == "leader":
            return
        if state.id in state.proposers() and not state.disk_is_silent(now):
            state.become_candidate(now, release=True)

    def may_campaign(self, now: float) -> bool:
        """Whether this replica could serve as a leader now."""
        state = self._state
        return (
            state.id in state.proposers()
            and not state.halted
            and not state.promised_not_to_vote(now)
            and not state.disk_is_silent(now)
        )

    def next_ballot(self) -> Ballot:
        """A new ballot of this replica, above every ballot that it knows."""
        state = self._state
        known = max(self.highest, state.term, state.at_commit.term)
        return ballot_of(round_of(known) + 1, state.id)

    # --- pre-votes --------------------------------------------------------------------------------

    def request_pre_votes(self, now: float) -> None:
        """Ask all acceptors whether they would promise; nobody stores anything."""
        state, ballot = self._state, self.next_ballot()
        self.pre_vote, self._refused = PreVote(ballot, {state.id}), set()
        state.timer.begin_pre_vote()
        if state.could_serve(self.pre_vote.granted):
            state.become_candidate(now, release=False)
            return
        # With separate roles, the other proposers have no vote, but they may have to yield.
        for peer in sorted({*state.electors(), *state.proposers()} - {state.id}):
            state.outbox.send(peer, Ask(ballot, now, state.commit))

    def receive_ask(self, sender: ReplicaId, message: Ask, now: float) -> None:
        """Answer whether this replica would promise; its own promise stays unchanged."""
        if message.volunteers:
            self._isolation.note_offer(sender)
            return
        state = self._state
        granted = (
            message.ballot > state.term
            and not state.promised_not_to_vote(now)
            and not state.hears_leader(now)
            and not self._acceptor.hears_candidate(now)
            # The answer would leave with a promise that is being stored, and depose the winner.
            and not state.outbox.after_hard_state()
            and not self.is_far_ahead_of(message, now)
        )
        if granted:
            state.timer.begin_head_start(now, outranked=sender < state.id)
        isolated = self._isolation.isolated
        answer = AskReply(
            message.ballot, granted, state.term, state.commit, message.sent_at, isolated
        )
        state.outbox.reply(sender, answer)

    @buggify("lagging-candidate")
    def is_far_ahead_of(self, ask: Ask, now: float) -> bool:
        """Whether this replica should lead instead: writes would wait while the other catches up.

        The refusal still makes the other catch up, so it can lead later if this one never does.
        """
        if ask.decided is None or not self._state.duty.accepts:
            return False
        return not self._state.log.is_recent(ask.decided + 1) and self.may_campaign(now)

    def receive_ask_reply(self, sender: ReplicaId, message: AskReply, now: float) -> None:
        """Learn what the sender knows, and count its answer."""
        if message.ballot == PROBE:
            self._isolation.count_probe_answer(sender, message)
            return
        self._state.note_pre_vote_answer(sender, message.asked_at, now)
        self.highest = max(self.highest, message.promised)
        self._learner.heard_of(sender, message.decided, now)
        if self.pre_vote is not None and message.ballot == self.pre_vote.ballot:
            (self.pre_vote.granted if message.granted else self._refused).add(sender)
            self._count_pre_votes(self.pre_vote, message.granted, now)
        if message.isolated:
            self._isolation.probe(now)

    def _count_pre_votes(self, pre_vote: PreVote, last_granted: bool, now: float) -> None:
        state, timer = self._state, self._state.timer
        if state.could_serve(pre_vote.granted):
            if timer.yielded and now < timer.head_start_until:
                timer.expire_by(timer.head_start_until)
            elif self.may_campaign(now):
                state.become_candidate(now, release=False)
            return
        if not state.can_still_win(self._refused):
            state.become_follower(0, now, "a quorum would not promise")
        if not last_granted and state.leader_connection_lost:
            timer.retry_quick_campaign(now)

    def end_pre_vote(self) -> None:
        self.pre_vote = None

    # --- campaigns --------------------------------------------------------------------------------

    def begin_campaign(self, campaign: Campaign) -> None:
        """Send phase 1a to all acceptors."""
        self.campaign, self._refused = campaign, set()
        campaign.prepare_everyone()

    def end_campaign(self) -> None:
        """Discard what the acceptors have reported for this replica's ballot."""
        self.campaign = None

    def receive_refused(self, sender: ReplicaId, message: Refused, now: float) -> None:
        """An acceptor has promised a higher ballot, and accepts nothing in this replica's."""
        state = self._state
        self.highest = max(self.highest, message.promised)
        if message.ballot != state.term or owner_of(state.term) != state.id:
            return
        if state.role == "leader":
            state.become_follower(0, now, f"replica {sender} has promised another ballot")
        elif state.role == "candidate":
            self._refused.add(sender)
            if not state.can_still_win(self._refused):
                state.become_follower(0, now, "a quorum refused its promise")
