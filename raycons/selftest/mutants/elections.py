"""Mutants of elections."""

from raycons.consensus import quorum
from raycons.consensus.common.outbox import Outbox
from raycons.consensus.raft.election import Election
from raycons.consensus.raft.log import Log
from raycons.consensus.raft.replica import RaftReplica
from raycons.consensus.raft.state import RaftState
from raycons.selftest.mutants import scenarios
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


@mutant("Raft paper, figure 2: votedFor is persistent")
def vote_not_persisted(patch: Patch) -> None:
    """The term is written to disk, but not the vote."""
    patch.edit(RaftState.flush_writes, "HardState(self.term, self.vote)", "HardState(self.term, 0)")


@mutant("PySyncObj 201: full restart after term loss")
def term_not_persisted(patch: Patch) -> None:
    """A new term is written to disk only with a vote."""
    patch.edit(RaftState.flush_writes, "if outbox.hard_state_dirty else", "if self.vote else")


@mutant("Raft paper, figure 2: persist before answering")
def vote_answered_before_fsync(patch: Patch) -> None:
    """A replica answers with its vote, or counts it, before the vote is on disk."""
    patch.attribute(Outbox, "after_hard_state", lambda outbox: 0)


@mutant("Raft paper, section 5.4.1")
def vote_for_anyone(patch: Patch) -> None:
    """A candidate whose log lacks committed entries can win."""
    patch.attribute(Log, "up_to_date", lambda log, last: True)


@mutant("Raft paper, section 5.4.1", scenarios.uncommitted_tails)
def up_to_date_compares_index_first(patch: Patch) -> None:
    """A longer log wins over one with a newer last term."""
    patch.edit(
        Log.up_to_date,
        "(last[1], last[0]) >= (mine.term, mine.index)",
        "(last[0], last[1]) >= (mine.index, mine.term)",
    )


@mutant("Raft paper, section 5.2")
def quorum_one_vote_short(patch: Patch) -> None:
    """One vote less than a majority is enough."""
    patch.attribute(quorum, "majority", lambda size: max(1, size // 2))


@mutant("Raft paper, section 5.2")
def vote_forgotten_at_once(patch: Patch) -> None:
    """A replica grants its vote and does not remember it."""
    patch.edit(Election.receive_request_vote, "state.vote_for(sender)", "state.vote_for(0)")


@mutant("Raft paper, section 5.2: the vote belongs to the term", scenarios.dueling_candidates)
def vote_cleared_on_stepping_down(patch: Patch) -> None:
    """A candidate or leader that steps down forgets that it voted for itself in the same term."""
    patch.edit(
        RaftReplica.become_follower,
        "ended, self",
        'self.vote = 0 if self.role in ("candidate", "leader") else self.vote\n    ended, self',
    )


@mutant("votes are a set of replicas, not a counter", scenarios.dueling_candidates)
def votes_counted_without_the_name(patch: Patch) -> None:
    """A repeated vote counts twice."""
    patch.edit(
        Election.receive_vote_reply,
        "self.campaign.record(sender,",
        "if sender in (granted := self.campaign.granted):\n"
        "        sender = next((one for one in state.electors() if one not in granted), sender)\n"
        "    self.campaign.record(sender,",
    )


@mutant("Raft paper, section 5.1", scenarios.dueling_candidates)
def votes_of_an_older_term_counted(patch: Patch) -> None:
    """A late vote counts in the next election."""
    patch.edit(
        Election.receive_vote_reply,
        'if state.role != "candidate" or message.term != state.term:',
        'if state.role != "candidate":',
    )


@mutant(
    "Raft paper, section 5.2: only a granted vote resets the timer", scenarios.dueling_candidates
)
def timer_reset_by_a_refused_vote(patch: Patch) -> None:
    """A candidate that cannot win delays the elections of others."""
    patch.edit(
        Election.receive_request_vote,
        "state.outbox.reply(sender, VoteReply(state.term, granted,",
        "state.reset_election_timer(now)\n"
        "    state.outbox.reply(sender, VoteReply(state.term, granted,",
    )


@mutant("dissertation, section 9.6: a pre-vote changes nothing", scenarios.dueling_candidates)
def pre_vote_raises_the_term(patch: Patch) -> None:
    """A replica that is asked for a pre-vote adopts the candidate's next term."""
    patch.edit(
        Election.receive_pre_vote,
        "reply = ",
        "if granted:\n        state.adopt_term(message.campaign_term)\n    reply = ",
    )


@mutant("dissertation, section 9.6")
def pre_vote_counted_as_vote(patch: Patch) -> None:
    """Pre-votes count as votes in the election that follows."""
    patch.edit(
        Election.request_votes,
        "self.campaign = Campaign(state.term)",
        "self.campaign = self.campaign or Campaign(state.term)",
    )


@mutant("etcd 8501: PreVote and CheckQuorum", scenarios.dueling_candidates)
def pre_candidate_keeps_its_leader(patch: Patch) -> None:
    """A replica that asks for pre-votes still follows its old leader."""
    patch.edit(
        RaftReplica.become_pre_candidate,
        'self.role, self.leader = "pre-candidate", 0',
        'self.role = "pre-candidate"',
    )


@mutant("etcd 8501: a member of a higher term is never heard", scenarios.dueling_candidates)
def higher_term_never_heard(patch: Patch) -> None:
    """A leader of an older term gets no answer, and never learns of the newer term."""
    patch.edit(
        RaftReplica.receive,
        "self.outbox.reply(sender, HeartbeatReply(self.term, 0, 0.0, self.log.last_index))",
        "pass",
    )
