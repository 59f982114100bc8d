"""Mutants of the replicated time that a member keeps with its state.

They run with a user's object, because only its snapshots change the state between two entries.
"""

from raycons.runtime.member.storage.replica_storage import ReplicaStorage
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.selftest.mutants import scenarios
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


@mutant("raycons 0.10.0: a timer ran on one member only", scenarios.frequent_crashes)
def time_stored_as_zero(patch: Patch) -> None:
    """A member that writes its state before it has applied an entry stores the time 0."""
    patch.edit(WriteBehindState.switch_to, "= applied\n", "= self._opened_at = applied\n")
    patch.edit(
        WriteBehindState._seal,
        "self.time_us",
        "0 if self.applied == self._opened_at else self.time_us",
    )


@mutant("a snapshot includes the time of its last entry", scenarios.small_logs)
def time_lost_in_a_transfer(patch: Patch) -> None:
    """A member that installs the leader's state forgets its time until the next entry."""
    patch.edit(ReplicaStorage.install, "(index, term), meta.time_us)", "(index, term), 0)")
