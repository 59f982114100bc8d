"""Elections: pre-vote, vote, and protection of a live leader.

    follower --timer, or the leader's connection dropped--> pre-candidate --quorum would vote-->
    candidate --quorum votes--> leader

Raft paper, sections 5.2 and 5.4.1. Pre-vote and leader stickiness: dissertation, sections 9.6 and
4.2.3.

The first candidate gets a head start: for a short time, the others grant a pre-vote only to a
candidate that ranks higher, with a later log or else a lower id. Over a long distance, all replicas
ask before any request arrives. So a replica that grants a pre-vote to a higher rank during its own
pre-vote yields, however long the answers take.

A vote waits for the voter's disk, which may take longer than any timeout. So a campaign that times
out is only suspended: the next pre-vote leaves the term unchanged, and a late vote resumes it.

A dropped connection makes a follower ask earlier, but does not change the answers: peers that still
hear the leader reject the pre-vote. A lease promise not to vote stays valid whatever happens to
connections. Only a vote request that the leader itself triggered overrides it.
"""

from raycons.consensus.contract import Term
from raycons.consensus.messages import TimeoutNow
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.raft.messages import PreVote, PreVoteReply, RequestVote, VoteReply
from raycons.consensus.raft.state import RaftState


class Campaign:
    """The answers that a pre-candidate or a candidate has received."""

    __slots__ = ("granted", "refused", "term", "voter_logs")

    def __init__(self, term: Term) -> None:
        self.term = term  # the term to be won
        self.granted: set[ReplicaId] = set()
        self.refused: set[ReplicaId] = set()
        self.voter_logs: dict[ReplicaId, tuple[Index, Term]] = {}  # the last entry of each voter

    def record(self, voter: ReplicaId, granted: bool) -> None:
        """Count an answer, once for each voter."""
        (self.granted if granted else self.refused).add(voter)


class Election:
    """A replica as a voter and as a candidate."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self.campaign: Campaign | None = None  # only as a pre-candidate or a candidate
        self._suspended: Campaign | None = None  # timed out; kept until a leader is known
        self._first_candidate: ReplicaId = 0  # the last one that got a head start
        self._first_pre_vote = PreVote(0, 0, (0, 0))  # its request

    # --- when to campaign -------------------------------------------------------------------------

    def timer_due(self, now: float) -> None:
        """There was no message from a leader for an election timeout: start a pre-vote."""
        state = self._state
        if self._preferred_candidate(now) not in (0, state.id):
            state.timer.wait_for_head_start()  # this replica has just granted another's pre-vote
            return
        state.timer.set_pace(1)  # the longer wait for an idle leader is over
        reason = "leader's connection dropped" if state.leader_connection_lost else "leader silent"
        state.reset_election_timer(now)
        if self.may_campaign(now):
            state.become_pre_candidate(now, reason)
        elif state.promised_not_to_vote(now):
            state.timer.postpone_to(state.promised_until)
        elif not self.is_or_was_voter():
            # Forget the silent leader, so that clients are no longer redirected to it.
            state.become_follower(0, now, reason)

    def leader_connection_dropped(self, now: float) -> None:
        """Start a pre-vote soon, staggered by rank so that the followers do not split the vote."""
        state = self._state
        if self.is_or_was_voter() and not state.promised_not_to_vote(now):
            state.timer.schedule_quick_campaign(state.campaign_rank(), now)

    def receive_timeout_now(self, sender: ReplicaId, message: TimeoutNow, now: float) -> None:
        """The leader hands leadership over to this replica: campaign without a pre-vote."""
        state = self._state
        if state.role != "leader" and self.is_or_was_voter() and not state.disk_is_silent(now):
            state.become_candidate(now, release=True)

    def may_campaign(self, now: float) -> bool:
        """Whether this replica could serve as a leader now."""
        state = self._state
        return (
            self.is_or_was_voter()
            and not state.halted
            and not state.promised_not_to_vote(now)
            and not state.disk_is_silent(now)
        )

    def is_or_was_voter(self) -> bool:
        """Whether this replica is a voter, or was one in the last committed configuration.

        A leader that appended the configuration without itself may have the only log that can win,
        until that entry commits. It then campaigns without a vote of its own. Dissertation, section
        4.2.2.
        """
        state = self._state
        return any(state.id in configuration.electors for _, configuration in state.configurations)

    # --- pre-votes --------------------------------------------------------------------------------

    def request_pre_votes(self, now: float) -> None:
        """Ask all voters whether they would vote for this replica; nobody stores anything."""
        state = self._state
        self.campaign = Campaign(state.term + 1)
        self.campaign.record(state.id, granted=True)
        state.timer.begin_pre_vote()
        if state.elected_by(self.campaign.granted):
            state.become_candidate(now, release=False)
            return
        request = PreVote(state.term, state.term + 1, state.log.last, now)
        self._grant_head_start(state.id, request, now)
        for peer in state.electors():
            state.outbox.reply(peer, request)

    def receive_pre_vote(self, sender: ReplicaId, message: PreVote, now: float) -> None:
        """Answer whether this replica would vote for the sender, and keep the term and the vote."""
        state = self._state
        granted = (
            message.campaign_term > state.term
            and state.is_up_to_date(message.last)
            and not state.promised_not_to_vote(now)
            and not state.hears_leader(now)
            and not self._another_is_first(sender, message, now)
            # The answer would leave with a vote that is being stored, and could depose the winner.
            and not state.outbox.after_hard_state()
        )
        if granted:
            self._grant_head_start(sender, message, now)
        elif (
            state.role == "follower"
            and message.campaign_term > state.term
            and not state.is_up_to_date(message.last)
            and not state.hears_leader(now)
        ):
            # Campaign now: this replica's log is more up to date than the sender's, so it can win.
            state.timer.expire_by(now)
        reply = PreVoteReply(state.term, message.campaign_term, granted, message.sent_at)
        state.outbox.reply(sender, reply)

    def receive_pre_vote_reply(self, sender: ReplicaId, message: PreVoteReply, now: float) -> None:
        """Count the answers to the latest pre-vote, and campaign if a quorum would vote."""
        state, timer, campaign = self._state, self._state.timer, self.campaign
        state.note_pre_vote_answer(sender, message.asked_at, now)
        if message.term > state.term and not message.granted:
            state.adopt_term(message.term)
            state.become_follower(0, now, f"replica {sender} is in term {message.term}")
            return
        if state.role != "pre-candidate" or message.campaign_term != state.term + 1:
            return
        assert campaign is not None
        campaign.record(sender, message.granted)
        if not message.granted and self._first_candidate == state.id:
            timer.end_head_start()  # it does not have everyone's support
        if state.elected_by(campaign.granted):
            if timer.yielded and now < timer.head_start_until:
                timer.expire_by(timer.head_start_until)
            elif self.may_campaign(now):
                state.become_candidate(now, release=False)
            return
        if not state.can_still_win(campaign.refused):
            state.become_follower(0, now, "a quorum would not vote for us")
        if not message.granted and state.leader_connection_lost:
            timer.retry_quick_campaign(now)

    # --- votes ------------------------------------------------------------------------------------

    def request_votes(self, release: bool) -> None:
        """Ask all voters for their votes in the current term."""
        state = self._state
        self.campaign = Campaign(state.term)
        request = RequestVote(state.term, state.log.last, release)
        for peer in state.electors():
            state.outbox.reply(peer, request)

    def receive_request_vote(self, sender: ReplicaId, message: RequestVote, now: float) -> None:
        """Vote, once in each term, for a candidate whose log has everything that may be committed.

        A learner votes too: its configuration may be older than the one that made it a voter.
        """
        state = self._state
        if not message.release and (state.promised_not_to_vote(now) or state.hears_leader(now)):
            return  # a live leader is known: ignore the request, even its term
        if message.term > state.term:
            state.adopt_term(message.term)
            state.become_follower(0, now, f"replica {sender} campaigns in term {message.term}")
        if message.term < state.term:
            state.outbox.reply(sender, VoteReply(state.term, False))
            return
        granted = state.vote in (0, sender) and state.is_up_to_date(message.last)
        if granted:
            if state.vote == 0:
                state.vote_for(sender)
            # Only a granted vote resets the timer: a rejected candidate must not delay better ones.
            state.reset_election_timer(now)
        state.outbox.reply(sender, VoteReply(state.term, granted, state.log.last))

    def receive_vote_reply(self, sender: ReplicaId, message: VoteReply, now: float) -> None:
        """Count a vote for the current term; it may resume a suspended campaign."""
        state, suspended = self._state, self._suspended
        if message.term > state.term:
            state.adopt_term(message.term)
            state.become_follower(0, now, f"replica {sender} is in term {message.term}")
            return
        is_late = state.role != "candidate" and message.granted
        if is_late and suspended is not None and suspended.term == message.term == state.term:
            self.campaign = suspended
            suspended.refused.clear()
            state.resume_campaign(now)
            self.count_own_vote(now)
        if state.role != "candidate" or message.term != state.term:
            return
        assert self.campaign is not None
        self.campaign.record(sender, message.granted)
        if message.last is not None:
            self.campaign.voter_logs[sender] = message.last
        self._count_votes(self.campaign, now)

    def count_own_vote(self, now: float) -> None:
        """A candidate counts its own vote once that is on disk."""
        state, campaign = self._state, self.campaign
        assert campaign is not None
        if state.id not in campaign.granted and not state.outbox.after_hard_state():
            campaign.record(state.id, granted=True)
            self._count_votes(campaign, now)

    def _count_votes(self, campaign: Campaign, now: float) -> None:
        """Become the leader with a quorum of votes; give up once a quorum is impossible."""
        state = self._state
        if state.elected_by(campaign.granted):
            state.become_leader(now)
        elif not state.can_still_win(campaign.refused):
            state.become_follower(0, now, "a quorum refused its vote")

    def suspend_campaign(self) -> None:
        """The candidate has timed out: keep its votes, in case a late one arrives."""
        self._suspended = self.campaign

    def end_campaign(self) -> None:
        """Drop the campaign, and also a suspended one if a leader is known."""
        self.campaign = None
        if self._state.leader:
            self._suspended = None

    # --- head starts ------------------------------------------------------------------------------

    def _preferred_candidate(self, now: float) -> ReplicaId:
        """The replica with a head start for the next campaign, perhaps this one; 0: none."""
        state = self._state
        lasts = (
            now < state.timer.head_start_until and state.term < self._first_pre_vote.campaign_term
        )
        return self._first_candidate if lasts else 0

    def _grant_head_start(self, candidate: ReplicaId, request: PreVote, now: float) -> None:
        state = self._state
        self._first_candidate, self._first_pre_vote = candidate, request
        own_rank = _rank(state.id, PreVote(state.term, state.term + 1, state.log.last))
        state.timer.begin_head_start(now, outranked=_rank(candidate, request) > own_rank)

    def _another_is_first(self, sender: ReplicaId, message: PreVote, now: float) -> bool:
        """Whether another candidate has a head start, and ranks above the sender."""
        first = self._preferred_candidate(now)
        if first in (0, sender):
            return False
        return _rank(sender, message) < _rank(first, self._first_pre_vote)


def _rank(candidate: ReplicaId, request: PreVote) -> tuple[Term, Term, Index, int]:
    """The order of candidates: a later term, then a later log (section 5.4.1), then a lower id."""
    index, term = request.last
    return request.campaign_term, term, index, -candidate
