"""Mutants of snapshots."""

from raycons.consensus.raft.snapshots import SnapshotReceiver
from raycons.consensus.raft.state import RaftState
from raycons.runtime.member.serving.applier import Applier
from raycons.runtime.member.storage.raft_storage import RaftStorage
from raycons.runtime.member.storage.replica_storage import ReplicaStorage
from raycons.runtime.member.storage.state_view import SnapshotEncoder, SnapshotInstaller
from raycons.selftest.mutants import scenarios
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


@mutant("redisraft 43, 53: gap between snapshot and log", scenarios.small_logs)
def piece_lost(patch: Patch) -> None:
    """The last record of each piece is not written."""
    patch.edit(SnapshotInstaller.add, "in decode_chunk(data)", "in decode_chunk(data)[:-1]")


@mutant("Raft paper, section 7, figure 13", scenarios.small_logs)
def snapshot_leaves_the_old_log(patch: Patch) -> None:
    """The log entries that a snapshot replaces stay on disk."""
    patch.edit(
        RaftStorage._replace_log, "batch.delete_range(Space.LOG, keys.log, keys.log_end)", "pass"
    )


@mutant("Raft paper, section 7, figure 13", scenarios.uncommitted_tails_and_small_logs)
def snapshot_leaves_the_old_log_in_memory(patch: Patch) -> None:
    """Entries after the snapshot's last one stay in memory, though they conflict with it."""
    patch.edit(
        RaftState.install,
        "self.log.reset(last, meta.time_us)",
        "if self.log.last_index > last.index:\n"
        "        self.log.compact(last.index)\n"
        "        self.log.base, self.log._base_time_us = last, meta.time_us\n"
        "    else:\n"
        "        self.log.reset(last, meta.time_us)",
    )


@mutant("Raft paper, section 7: the snapshot carries the configuration", scenarios.membership_churn)
def configuration_left_out_of_the_snapshot(patch: Patch) -> None:
    """A replica that installs a snapshot keeps its old configuration."""
    patch.edit(
        RaftState.install,
        "self.configurations = [(meta.configuration_index, meta.configuration)]",
        "self.configurations = self.configurations[-1:]",
    )


@mutant("a snapshot already includes the older entries", scenarios.frequent_snapshots)
def snapshot_installed_over_queued_entries(patch: Patch) -> None:
    """Entries that were waiting are applied to the newer state of a snapshot."""
    patch.edit(Applier.snapshot_installed, "self.waiting.clear()", "pass")


@mutant("Raft paper, figure 13: the offset of a chunk", scenarios.small_logs_on_a_lossy_network)
def piece_out_of_turn_accepted(patch: Patch) -> None:
    """A repeated piece counts as the next one."""
    patch.edit(
        SnapshotReceiver.receive,
        "if chunk.sequence == self._next:",
        "if chunk.sequence <= self._next:",
    )


@mutant("pieces of different snapshots never mix", scenarios.frequent_snapshots)
def pieces_of_two_snapshots_mixed(patch: Patch) -> None:
    """A piece of a newer snapshot is added to those of an older one."""
    patch.edit(
        SnapshotReceiver.receive,
        "if chunk.snapshot != self.id:\n        if chunk.sequence:",
        "if chunk.sequence == self._next and self.id:\n"
        "        self.id = chunk.snapshot\n"
        "    if chunk.snapshot != self.id:\n        if chunk.sequence:",
    )
    patch.edit(
        ReplicaStorage.stage,
        "assert self.staging",
        "self.staging = effect.snapshot, self.staging[1]\n    assert self.staging",
    )


@mutant("without sessions, retries are executed twice", scenarios.small_logs)
def sessions_left_out_of_the_snapshot(patch: Patch) -> None:
    """A snapshot does not contain the sessions."""
    patch.edit(
        SnapshotEncoder.read,
        "self._piece.append(record)",
        "if record[1][:1] not in (b'\\x10', b'\\x11'):\n            self._piece.append(record)",
    )


@mutant("a snapshot is installed all at once or not at all", scenarios.small_logs_on_slow_disks)
def snapshot_installed_in_two_batches(patch: Patch) -> None:
    """A crash may leave the new log base without the new state."""
    patch.edit(
        ReplicaStorage.install,
        "batch.put(Space.META, keys.state, _encode(header))",
        "self._store.write(batch)\n    batch = Batch()\n"
        "    batch.put(Space.META, keys.state, _encode(header))",
    )


@mutant("Raft paper, figure 13: reply when it is saved", scenarios.small_logs_on_slow_disks)
def snapshot_acknowledged_before_fsync(patch: Patch) -> None:
    """A follower acknowledges a snapshot before it is on disk."""
    patch.edit(SnapshotReceiver._finish, "state.after_everything()", "0")


@mutant("a snapshot's index must be that of its state", scenarios.small_logs)
def snapshot_named_by_what_is_committed(patch: Patch) -> None:
    """A snapshot's index includes entries that are committed but not applied yet."""
    patch.edit(ReplicaStorage.snapshot_meta, "Meta(self.state.applied,", "Meta(self.log.last,")
