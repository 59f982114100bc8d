"""The simulator's copy of a MultiPaxos replica's disk."""

from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import Entry, EntryId, EntryKind, PersistAccepted, Proposal
from raycons.selftest.simulation.checks.multipaxos_disk_mirror import (
    Acceptance,
    MultiPaxosDiskMirror,
)


def test_only_values_that_a_restart_does_not_find_are_forgotten() -> None:
    configuration = Configuration((), 1)
    mirror = MultiPaxosDiskMirror(1, configuration, lambda *_: None)
    kept, lost = (Proposal(2, Entry(slot, 2, EntryKind.NOOP, 0, 1, 0, b"")) for slot in (1, 2))
    mirror.persist(PersistAccepted(1, [kept, lost], None))
    mirror.on_write_submitted(1, 1)
    mirror.on_synced(1)
    mirror.disk_lost_data()
    mirror.on_recovered(EntryId(0, 0), [kept], [(0, configuration)], 2)
    assert mirror.forgotten == {Acceptance(2, lost.entry.id)}
