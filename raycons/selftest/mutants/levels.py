"""Mutants of session reads, and of reads with a limited age."""

from raycons.runtime.client.requests.core import ClientCore
from raycons.runtime.member.serving.bounded_reads import BoundedStalenessReads
from raycons.selftest.mutants import scenarios
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


@mutant("Terry et al. 1994: the guarantees outlive a change of server", scenarios.session_readers)
def session_lost_on_a_reconnect(patch: Patch) -> None:
    """A client that loses a connection forgets which revision it has seen."""
    patch.edit(
        ClientCore.lost,
        "self.routing.disconnect(member)",
        "self.routing.disconnect(member); self.seen.revision = 0",
    )


@mutant(
    "Raft paper, section 7: a snapshot is installed atomically",
    scenarios.new_readers_during_snapshots,
)
def snapshot_served_half_installed(patch: Patch) -> None:
    """A member counts a snapshot as its state while the pieces are still arriving."""
    patch.edit(BoundedStalenessReads.handle_read, "if self._replica.incoming:", "if False:")
    patch.edit(BoundedStalenessReads._serve_waiting, "if self._replica.incoming:", "if False:")
    patch.edit(
        BoundedStalenessReads.serve,
        "self._index <= self._state.applied[0]",
        "(self._index <= self._state.applied[0] or self._replica.incoming)",
    )


@mutant(
    "a lease also starts at the send time: dissertation, section 6.4.1",
    scenarios.new_readers_far_away,
)
def lag_counted_from_the_receipt(patch: Patch) -> None:
    """The age of a state counts from the leader's response instead of the request."""
    patch.edit(BoundedStalenessReads.serve, "self._asked_at)", "now)")
