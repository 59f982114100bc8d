"""The simulator's invariants allow what Raft allows."""

import pytest

from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import EntryId
from raycons.lab.simulation.world import Violation
from raycons.selftest.simulation.checks.raft_invariants import RaftInvariants


def test_only_a_replica_that_is_behind_the_committing_term_may_lose_the_entry() -> None:
    """The leader of term 3 has committed an entry of term 1, which that of term 2 did not have."""
    invariants = RaftInvariants()
    invariants._committed += [EntryId(1, 1), EntryId(2, 3)]
    invariants._commits.append((2, 3))
    invariants.committed_index = 2
    mirror = invariants.on_store_created(1, Configuration((), 1))
    mirror.terms.append(1)
    invariants._check_truncation(mirror, 1, term=2)
    with pytest.raises(Violation, match="committed-is-durable"):
        invariants._check_truncation(mirror, 1, term=3)
