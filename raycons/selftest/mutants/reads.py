"""Mutants of linearizable reads."""

from raycons.consensus.common.reads import FollowerReads, LeaderReads
from raycons.consensus.raft.reads import RaftReads
from raycons.runtime.member.serving.requests import PendingRequests
from raycons.runtime.member.serving.service import ClientService
from raycons.selftest.mutants import scenarios
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


@mutant("etcd 741: stale read from a deposed leader", scenarios.stale_leaders)
def read_without_asking_anybody(patch: Patch) -> None:
    """A deposed leader that does not know it yet returns old values."""
    patch.edit(LeaderReads.add, "self.lease_holds(now)", "True")


@mutant("dissertation, section 6.4", scenarios.stale_leaders)
def read_index_before_the_no_op(patch: Patch) -> None:
    """A new leader reads at its commit index before it knows all acknowledged entries."""
    patch.edit(LeaderReads.begin_round, "not self.knows_past() or ", "")


@mutant("etcd 20418: ReadIndex reused in a retry", scenarios.leaders_cut_off_from_clients)
def read_context_reused(patch: Patch) -> None:
    """A late answer to an old request confirms a new one."""
    patch.edit(FollowerReads.ask_leader, "self._question += 1", "pass")


@mutant("dissertation, section 6.4", scenarios.stale_leaders)
def read_confirmed_by_an_older_round(patch: Patch) -> None:
    """Answers to a heartbeat that was sent before the read began confirm the read."""
    patch.edit(LeaderReads.begin_round, "Round(rounds.newest + 1,", "Round(rounds.newest,")


@mutant("dissertation, section 6.4", scenarios.stale_leaders)
def read_quorum_one_short(patch: Patch) -> None:
    """One confirmation less than a majority is enough for a read."""
    patch.edit(
        RaftReads.finish_rounds,
        "state.quorum_index(acked)",
        "sorted(acked.values(), reverse=True)[max(0, len(acked) // 2 - 1)]",
    )


@mutant("dissertation, section 6.4, step 4; etcd 3879", scenarios.lagging_states)
def read_before_it_is_applied(patch: Patch) -> None:
    """A confirmed read does not wait until the state includes its index."""
    patch.edit(ClientService.serve_reads, "self._state.applied[0]", "2**62")


@mutant("dissertation, section 6.4, step 4", scenarios.lagging_states)
def early_answer_of_an_older_state(patch: Patch) -> None:
    """A read returns a value that was looked up before the state included its index."""
    patch.edit(
        PendingRequests.take_readable, "found.answer_holds >= index > 0", "found.answer_holds > 0"
    )
