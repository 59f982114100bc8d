"""Mutants of the leader's lease."""

from raycons.consensus.common.leader import LeaderState
from raycons.consensus.common.state import ReplicaState
from raycons.consensus.raft.reads import RaftReads
from raycons.consensus.raft.state import RaftState
from raycons.selftest.mutants import scenarios
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


@mutant("dissertation, section 6.4.1", scenarios.long_leases)
def promises_broken(patch: Patch) -> None:
    """A replica votes or campaigns though it has promised a leader not to."""
    patch.attribute(ReplicaState, "promised_not_to_vote", lambda replica, now: False)


@mutant("a dropped connection does not prove that the leader is dead", scenarios.long_leases)
def promise_ends_with_the_connection(patch: Patch) -> None:
    """A follower breaks its promise once the connection to its leader has ended."""
    patch.edit(
        ReplicaState.promised_not_to_vote,
        "now < self.promised_until",
        "now < self.promised_until and not self.leader_connection_lost",
    )


@mutant("dissertation, section 6.4.1: from the start of the round", scenarios.leased_with_delays)
def lease_counted_from_receipt(patch: Patch) -> None:
    """The leader's lease starts when the answer arrives, not when the request was sent."""
    patch.edit(LeaderState.record_echo, "until = sent_at", "until = now")


@mutant("dissertation, section 6.4.1: bounded clock drift", scenarios.leased_with_drift)
def lease_without_a_drift_margin(patch: Patch) -> None:
    """The leader's lease is as long as the promise, though a follower's clock may be faster."""
    patch.edit(LeaderState.record_echo, " * (1 - self.state.settings.lease_margin)", "")


@mutant("dissertation, section 6.4.1: transfers end a lease", scenarios.leased_with_transfers)
def lease_kept_during_transfer(patch: Patch) -> None:
    """A leader still reads by its lease after it has told another replica to campaign."""
    patch.edit(RaftReads.lease_holds, " or leader.leases_ended", "")


@mutant("a TimeoutNow may arrive late", scenarios.leased_with_transfers)
def lease_resumed_after_a_transfer(patch: Patch) -> None:
    """A leader that cancels a transfer trusts its lease again, though its TimeoutNow may arrive."""
    patch.edit(
        LeaderState.check_transfer,
        "self.transferee = 0",
        "self.transferee, self.leases_ended = 0, False",
    )


@mutant("promises are not on disk", scenarios.leased_with_crashes)
def promise_forgotten_in_a_restart(patch: Patch) -> None:
    """A replica votes right after a restart, against an earlier promise."""
    patch.edit(
        RaftState.__init__,
        "now + self.lease_s if self.lease_s else 0.0",
        "0.0",
    )


@mutant("dissertation, section 6.4", scenarios.leased_on_slow_disks)
def lease_before_the_no_op(patch: Patch) -> None:
    """A new leader reads by its lease before it knows all committed entries."""
    patch.edit(RaftReads.lease_holds, " or not self.knows_past()", "")
