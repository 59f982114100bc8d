"""What Raft's invariants count as durable."""

from contextlib import nullcontext

import pytest

from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import EntryId, HardState, InstallSnapshot, SnapshotMeta
from raycons.lab.simulation.world import Violation
from raycons.selftest.simulation.checks.raft_disk_mirror import RaftDiskMirror


def test_a_snapshot_over_a_conflicting_log_is_durable_only_after_its_sync() -> None:
    configuration, last = Configuration((), 1), EntryId(2, 2)
    mirror = RaftDiskMirror(1, configuration)
    mirror.on_recovered(EntryId(0, 0), [1, 1, 1], [(0, configuration)], HardState(1))

    mirror.install(InstallSnapshot(1, 1, SnapshotMeta(last, 0, configuration, 0), HardState(2)))
    mirror.on_write_submitted(1, batches=1)
    assert not mirror.holds(last)

    mirror.on_synced(batches=1)
    assert mirror.holds(last)


@pytest.mark.parametrize(
    ("base", "terms", "is_intact"),
    [
        ((0, 0), [1, 1, 2], True),
        ((9, 3), [], True),
        ((0, 0), [1, 1], False),
        ((0, 0), [1, 1, 1], False),
    ],
)
def test_a_crash_before_a_snapshot_is_synced_must_leave_it_or_the_old_log(
    base: tuple[int, int], terms: list[int], is_intact: bool
) -> None:
    configuration = Configuration((), 1)
    mirror = RaftDiskMirror(1, configuration)
    mirror.on_recovered(EntryId(0, 0), [1, 1, 2], [(0, configuration)], HardState(3))
    mirror.install(InstallSnapshot(1, 1, SnapshotMeta((9, 3), 0, configuration, 0), HardState(3)))

    with nullcontext() if is_intact else pytest.raises(Violation, match="entry 3 of term 2"):
        mirror.on_recovered(EntryId(*base), terms, [(0, configuration)], HardState(3))
