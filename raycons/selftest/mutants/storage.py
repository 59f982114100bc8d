"""Mutants of storage."""

from msgspec.structs import replace

from raycons.lab.simulation.scenario import Scenario
from raycons.runtime.member.storage import layout
from raycons.runtime.member.storage.raft_storage import RaftStorage
from raycons.runtime.member.storage.replica_storage import ReplicaStorage
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.member.storage.state_view import SnapshotInstaller
from raycons.runtime.state_machines.kv.mvcc.deferred_puts import DeferredPuts
from raycons.runtime.state_machines.kv.mvcc.range_deletions import RangeDeletions
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.store import wal
from raycons.selftest.mutants import scenarios
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


@mutant("redisraft 2020: entries reapplied forever", scenarios.frequent_crashes)
def state_written_without_its_index(patch: Patch) -> None:
    """A crash may leave the applied state with an outdated index."""
    patch.edit(
        WriteBehindState.flush_chunk,
        "batch.put(Space.META, self._header_key,",
        "self._store.write(batch)\n    batch = Batch()\n"
        "    batch.put(Space.META, self._header_key,",
    )


@mutant("etcd 14370: applied before the log is saved", scenarios.frequent_crashes)
def state_written_before_the_log(patch: Patch) -> None:
    """Entries reach the store one write late, after their effects on the state."""
    patch.edit(
        ReplicaStorage._write,
        "self._store.write(batch)",
        "late, self._late = getattr(self, '_late', None), batch\n"
        "    if late is not None:\n        self._store.write(late)",
    )


@mutant("NATS 7549; RocksDB's default recovery stops at a bad record", scenarios.frequent_crashes)
def log_end_dropped_at_recovery(patch: Patch) -> None:
    """A restart silently drops the last entries of the log."""
    patch.edit(
        layout.restore,
        "last = base.index if last is None else last",
        "last = base.index if last is None else max(header.index, last - 2)",
    )


@mutant("etcd 14370", scenarios.uncommitted_tails)
def cut_entries_stay_on_disk(patch: Patch) -> None:
    """Truncated entries reappear after a restart."""
    patch.edit(
        RaftStorage.persist,
        "batch.delete_range(Space.LOG, keys.entry(effect.truncate_from), keys.log_end)",
        "pass",
    )


@mutant("only the durable state can replace log entries", scenarios.frequent_crashes)
def log_cut_above_the_durable_state(patch: Patch) -> None:
    """Log entries are deleted before their effects are in the durable state."""
    patch.edit(
        ReplicaStorage._truncate_log,
        "cut = self._size.truncation_point(self._state_durable, needed)",
        "self._size.note_flushed(self.state.applied[0])\n"
        "    cut = self._size.truncation_point(self.state.applied[0], needed)",
    )


@mutant(
    "an incomplete snapshot must never become the state", scenarios.small_logs_on_a_lossy_network
)
def staged_state_not_swept(patch: Patch) -> None:
    """The pieces of an interrupted snapshot are still there when the next one begins."""
    patch.edit(
        SnapshotInstaller.__init__,
        "batch.delete_range(space, self._prefix, prefix_end(self._prefix))",
        "pass",
    )
    patch.attribute(ReplicaStorage, "unstage", lambda storage: setattr(storage, "staging", None))


@mutant("a batch is written atomically", scenarios.frequent_crashes)
def torn_batch_taken_for_whole(patch: Patch) -> None:
    """The log's reader ignores the checksums of records."""
    patch.edit(
        wal._record_at,
        "if zlib.crc32(raw[position + CHECKSUM.size : end]) != "
        "CHECKSUM.unpack_from(raw, position)[0]:",
        "if False:",
    )


def long_operations(drawn: Scenario) -> Scenario:
    """Many operations that change all keys."""
    return replace(drawn, long_share=0.3, keys=8)


@mutant("a key that is set after a deletion survives it", long_operations)
def put_lost_in_an_earlier_deletion(patch: Patch) -> None:
    """A key that is set again before its old record is deleted stays hidden, and is deleted."""
    patch.attribute(MvccStore, "_delete_erased", lambda versions, key: None)


@mutant("a deletion takes effect at once, however long it takes", long_operations)
def deletion_seen_half_done(patch: Patch) -> None:
    """Reads return the keys of a deleted range until their records are deleted, too."""
    patch.attribute(RangeDeletions, "hides", lambda deletions, key, revision=0: False)


@mutant("a transaction is the last change of a key until another one", long_operations)
def draft_written_over_a_later_change(patch: Patch) -> None:
    """A long transaction that is carried out later replaces what others have set since."""
    patch.attribute(DeferredPuts, "take", lambda deferred_puts, key: deferred_puts.value(key))
