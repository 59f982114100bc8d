"""Mutants of membership changes."""

from raycons.consensus import membership, quorum
from raycons.consensus.common.changes import Changes
from raycons.consensus.raft.changes import JointConsensus
from raycons.consensus.raft.election import Election
from raycons.consensus.raft.follower import Follower
from raycons.consensus.raft.leader import Leader
from raycons.consensus.raft.reads import RaftReads
from raycons.consensus.raft.state import RaftState
from raycons.selftest.mutants import scenarios
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


@mutant("Raft paper, section 6: used as soon as it is in the log", scenarios.membership_churn)
def configuration_used_late(patch: Patch) -> None:
    """Followers do not use the latest configuration in their log."""
    patch.edit(Follower.receive_append, "entry.kind == EntryKind.CONFIGURATION", "False")


@mutant("Raft paper, section 6", scenarios.membership_churn)
def voters_changed_in_one_step(patch: Patch) -> None:
    """One voter replaces another without a joint configuration."""
    joint = membership._joint
    patch.attribute(membership, "_joint", lambda *change: membership.leave_joint(joint(*change)))


@mutant("Raft paper, section 6: separate majorities", scenarios.membership_churn)
def joint_quorum_from_one_half(patch: Patch) -> None:
    """In a joint configuration, the new voters decide alone."""
    for function in (quorum.has_quorum, quorum.committed_index):
        patch.edit(function, "for half in halves:", "for half in list(halves)[:1]:")


@mutant("dissertation, section 4.2.1", scenarios.membership_churn)
def learners_counted(patch: Patch) -> None:
    """Learners count towards the quorum that commits an entry."""
    patch.edit(RaftState.quorum_index, "self.configuration.halves", "(self.configuration.ids,)")


@mutant("dissertation, section 4.2.1", scenarios.many_learners)
def learners_votes_counted(patch: Patch) -> None:
    """Learners are asked for their votes, which count towards a majority."""
    patch.edit(Election.request_votes, "state.electors()", "state.peers()")
    patch.edit(
        Election._count_votes,
        "state.elected_by(campaign.granted)",
        "2 * len(campaign.granted) > len(state.configuration.voters)",
    )


@mutant("dissertation, section 4.2.1", scenarios.many_learners)
def learners_confirm_reads(patch: Patch) -> None:
    """Learners count when a leader confirms that it still leads."""
    patch.edit(
        RaftReads.finish_rounds,
        "state.quorum_index(",
        "quorum.committed_index((state.configuration.ids,), ",
    )


@mutant("dissertation, section 4.2.1", scenarios.learners_with_short_leases)
def learners_promises_counted(patch: Patch) -> None:
    """Learners' promises count towards a lease."""
    patch.edit(RaftReads.lease_holds, "state.configuration.halves", "(state.configuration.ids,)")


@mutant("etcd: a learner that does not know of its promotion", scenarios.growing_groups)
def promoted_learner_refuses_to_vote(patch: Patch) -> None:
    """A promoted learner does not vote until its own log says that it is a voter."""
    patch.edit(
        Election.receive_request_vote,
        "granted = state.vote in (0, sender)",
        "granted = state.id in state.configuration.electors and state.vote in (0, sender)",
    )


@mutant("dissertation, section 4.1: one change at a time", scenarios.membership_churn)
def second_change_while_one_is_pending(patch: Patch) -> None:
    """A change begins before the previous one has committed."""
    patch.edit(Leader.settled, "and state.commit >= state.configuration_index", "")


@mutant("raft-dev, 2015: bug in single-server membership changes", scenarios.membership_churn)
def change_before_the_no_op(patch: Patch) -> None:
    """A new leader changes members before an entry of its own term has committed."""
    patch.edit(Leader.settled, "state.commit >= self.term_start", "True")
    patch.edit(JointConsensus.take_next_step, " or state.commit < leader.term_start", "")


@mutant("Raft paper, section 6", scenarios.membership_churn)
def configuration_kept_when_its_entry_is_cut(patch: Patch) -> None:
    """A replica keeps using a configuration whose entry was truncated."""
    patch.edit(
        RaftState.truncate_log,
        "while self.configurations[-1][0] >= first:",
        "while False:",
    )


@mutant("repair computed from a stale configuration", scenarios.membership_churn)
def change_based_on_a_stale_configuration(patch: Patch) -> None:
    """A change applies to the configuration in force when it arrives, not to the expected one."""
    patch.edit(Changes.propose, "if based_on != state.configuration_index:", "if False:")


@mutant("etcd 11038: the group is stuck when its leader is removed", scenarios.membership_churn)
def removed_leader_stays(patch: Patch) -> None:
    """A removed leader keeps leading."""
    patch.edit(
        JointConsensus.take_next_step,
        "if state.id not in configuration.voters:",
        "if False:",
    )
