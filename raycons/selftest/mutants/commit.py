"""Mutants of committing."""

from raycons.consensus.raft.follower import Follower
from raycons.consensus.raft.leader import Leader
from raycons.consensus.raft.state import RaftState
from raycons.selftest.mutants import scenarios
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


@mutant("Raft paper, figure 8")
def older_terms_committed_by_counting(patch: Patch) -> None:
    """An entry of an older term commits because a quorum holds it."""
    patch.edit(Leader.advance_commit, " or not state.may_commit(index)", "")


@mutant("dissertation, section 10.2.1: only its own durable entries")
def leader_counts_its_unsynced_log(patch: Patch) -> None:
    """The leader counts itself before its own write is durable."""
    patch.edit(
        Leader.advance_commit,
        "durable[state.id] = state.durable_index",
        "durable[state.id] = state.log.last_index",
    )


@mutant("Raft paper, section 8: a no-op at the start of the term", scenarios.stale_leaders)
def no_op_skipped(patch: Patch) -> None:
    """A new leader assumes that it knows all committed entries."""
    patch.edit(
        Leader.append_no_op,
        'self.append(EntryKind.NOOP, b"", now).index',
        "self.state.commit",
    )


@mutant(
    "Raft paper, figure 2: min(leaderCommit, last new entry)", scenarios.duplicated_small_appends
)
def commit_beyond_what_was_verified(patch: Patch) -> None:
    """A follower commits entries at the end of its log that the leader's message did not cover."""
    patch.edit(
        Follower.receive_append,
        "min(message.commit, last)",
        "min(message.commit, state.log.last_index)",
    )


@mutant("Raft paper, figure 2", scenarios.uncommitted_tails)
def heartbeat_carries_the_raw_commit(patch: Patch) -> None:
    """A heartbeat carries the leader's commit index, even if the follower's log differs there."""
    patch.edit(Leader.send_heartbeats, "min(progress.match, state.commit)", "state.commit")
    patch.edit(
        Follower.receive_heartbeat,
        "message.commit[0] > state.commit and state.log.holds(message.commit)",
        "state.log.last_index >= message.commit[0] > state.commit",
    )


@mutant("PySyncObj PR 197: persisted commit beyond the log")
def heartbeat_commits_the_whole_log(patch: Patch) -> None:
    """A follower commits its whole log on a heartbeat."""
    patch.edit(
        Follower.receive_heartbeat,
        "message.commit[0] > state.commit and state.log.holds(message.commit):",
        "state.log.last_index > state.commit:",
    )
    patch.edit(
        Follower.receive_heartbeat,
        "state.commit_to(message.commit[0])",
        "state.commit_to(state.log.last_index)",
    )


@mutant("Raft TLA+: commitIndex never decreases", scenarios.duplicated_messages)
def commit_assigned_instead_of_raised(patch: Patch) -> None:
    """An old Append lowers the commit index."""
    patch.edit(
        Follower.receive_append,
        "if min(message.commit, last) > state.commit:",
        "state.commit = min(state.commit, message.commit)\n"
        "    if min(message.commit, last) > state.commit:",
    )


@mutant("off by one where a size limit ends a batch")
def entry_skipped_at_a_batch_limit(patch: Patch) -> None:
    """If committed entries are applied in several batches, one between two batches is lost."""
    patch.edit(
        RaftState.commit_to,
        "first += len(entries)",
        "first += len(entries) + (entries[-1].index < index)",
    )
