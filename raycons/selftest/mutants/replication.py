"""Mutants of log replication."""

from raycons.consensus.common.window import InflightWindow
from raycons.consensus.raft.follower import Follower
from raycons.consensus.raft.leader import Leader
from raycons.consensus.raft.progress import Progress
from raycons.consensus.raft.replica import RaftReplica
from raycons.consensus.raft.state import RaftState
from raycons.selftest.mutants import scenarios
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


@mutant("NATS 7564: acknowledged before fsync")
def acknowledged_before_fsync(patch: Patch) -> None:
    """Followers acknowledge entries that are not on disk yet."""
    patch.attribute(RaftState, "after_everything", lambda replica: 0)


@mutant("Raft paper, figure 2, AppendEntries step 3", scenarios.duplicated_messages)
def truncated_without_a_conflict(patch: Patch) -> None:
    """A delayed Append truncates later entries."""
    patch.edit(
        Follower.receive_append,
        "if entry.index <= log.base.index or log.term(entry.index) == entry.term:",
        "if entry.index <= state.commit:",
    )


@mutant("Raft paper, section 5.3", scenarios.uncommitted_tails)
def logs_never_compared(patch: Patch) -> None:
    """A follower appends entries without checking the entry before them."""
    patch.edit(
        Follower.receive_append,
        "elif not log.holds(message.previous):",
        "elif previous > log.last_index:",
    )


@mutant("Raft paper, section 5.1", scenarios.reelected_leaders)
def acknowledgements_of_another_term_counted(patch: Patch) -> None:
    """Acknowledgements to a leader of an earlier term count for the current one."""
    patch.edit(
        RaftReplica.receive,
        "elif message.term < self.term:",
        "elif message.term < self.term and kind is not Appended:",
    )


@mutant("Raft TLA+: matchIndex never decreases while a leader leads", scenarios.duplicated_messages)
def match_lowered_by_an_old_acknowledgement(patch: Patch) -> None:
    """A delayed acknowledgement lowers the match index."""
    patch.edit(Progress.acknowledged, "if news:", "if news or matched < self.match:")


@mutant(
    "Raft paper, figure 2: matchIndex is reinitialized after election", scenarios.uncommitted_tails
)
def match_kept_across_elections(patch: Patch) -> None:
    """A leader starts with the match indexes of its last term as leader."""
    patch.edit(
        Leader.append_no_op,
        "self.term_start = ",
        "for peer, kept in getattr(self.state, 'kept', {}).items():\n"
        "        if peer in self.progress:\n"
        "            self.progress[peer].match = kept\n"
        "    self.term_start = ",
    )
    patch.edit(
        RaftReplica.become_follower,
        "ended.end()",
        "self.kept = {peer: progress.match for peer, progress in ended.progress.items()}\n"
        "        ended.end()",
    )


@mutant("a leak in the flow control")
def bytes_in_flight_leaked(patch: Patch) -> None:
    """The end of a connection resets the number of messages in flight, but not their bytes."""
    patch.edit(InflightWindow.clear, "self.size_bytes = 0", "pass")


@mutant("off by one where a size limit ends a batch", scenarios.duplicated_small_appends)
def entry_skipped_at_an_append_limit(patch: Patch) -> None:
    """An Append that cannot hold all remaining entries skips one."""
    patch.edit(
        Leader.send_append,
        "size = sum(",
        "end = previous + len(entries)\n"
        "        if end < log.last_index:\n"
        "            entries = (*entries[:-1], *log.slice(end + 1, end + 1, 1))\n"
        "        size = sum(",
    )


@mutant("ABA problem: an index alone does not identify an entry", scenarios.slow_disks)
def durable_index_without_the_term(patch: Patch) -> None:
    """A finished write counts for a newer entry that has since replaced the written one."""
    patch.edit(
        RaftState.note_durable, "self.log.holds(ends[-1])", "ends[-1].index <= self.log.last_index"
    )


@mutant("Raft paper, section 5.3: retried until all logs agree")
def rejection_ignored(patch: Patch) -> None:
    """A leader does not go back to where the follower's log differs."""
    patch.edit(
        Leader.receive_append_rejected,
        "if stale or progress.mode is Mode.SNAPSHOT:",
        "if stale or progress.mode is not Mode.REPLICATE:",
    )
