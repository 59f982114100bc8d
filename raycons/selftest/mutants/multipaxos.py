"""Mutants of MultiPaxos: mistakes that papers warn of, or that implementations have made."""

from raycons.consensus.common.leader import LeaderState
from raycons.consensus.paxos.multipaxos import eras
from raycons.consensus.paxos.multipaxos.acceptor import Acceptor
from raycons.consensus.paxos.multipaxos.campaign import Campaign
from raycons.consensus.paxos.multipaxos.clock import LeaderClock
from raycons.consensus.paxos.multipaxos.eras import Era
from raycons.consensus.paxos.multipaxos.interpreter import Interpreter
from raycons.consensus.paxos.multipaxos.leader import Leader
from raycons.consensus.paxos.multipaxos.proxy import ProxyLeader
from raycons.consensus.paxos.multipaxos.reads import PaxosReads
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.paxos.multipaxos.slots import Slots
from raycons.consensus.paxos.multipaxos.state import PaxosState
from raycons.consensus.quorum import Flexible, Grid
from raycons.consensus.shapes import Sizes
from raycons.runtime.member.storage.paxos_storage import MultiPaxosStorage
from raycons.selftest.mutants import scenarios
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant

SIMPLE = "Paxos Made Simple"
COMPARTMENTS = "Scaling Replicated State Machines with Compartmentalization"


@mutant(f"{SIMPLE}, section 2.5: stable storage", scenarios.dueling_candidates)
def promise_forgotten(patch: Patch) -> None:
    """Promises are not written to disk, so a restart forgets them."""
    patch.edit(PaxosState.promise, "self.outbox.mark_hard_state_dirty()", "pass")


@mutant(f"{SIMPLE}, P1a", scenarios.dueling_candidates)
def accepted_below_the_promise(patch: Patch) -> None:
    """An acceptor accepts a proposal though it has promised a higher ballot."""
    patch.edit(
        MultiPaxosReplica.receive,
        "if message.ballot < self.term:",
        "if message.ballot < self.term and self.role == 'leader':",
    )


@mutant(f"{SIMPLE}, P2c", scenarios.stale_leaders)
def own_value_though_one_was_accepted(patch: Patch) -> None:
    """A new leader proposes its own commands in slots where others may be chosen."""
    patch.edit(
        Leader.__init__,
        "self.next_slot = max([state.commit, *campaign.reported]) + 1",
        "self.next_slot = state.commit + 1\n    campaign.reported = {}",
    )


@mutant(f"{SIMPLE}, P2c: the highest-numbered proposal", scenarios.dueling_candidates)
def value_of_the_lowest_proposal(patch: Patch) -> None:
    """Of the values accepted in a slot, a new leader proposes the one with the lowest ballot."""
    patch.edit(
        Campaign.note_reported,
        "proposal.ballot > known.ballot",
        "proposal.ballot < known.ballot",
    )


@mutant("Flexible Paxos, 2016: quorums of the two phases must intersect")
def quorums_that_do_not_meet(patch: Patch) -> None:
    """One acceptor less than a majority counts as a quorum of phase 2."""
    patch.edit(
        Era.chooses,
        "self.quorums.chooses(accepted)",
        "len(self.configuration.voters.intersection(accepted)) "
        ">= max(1, len(self.configuration.voters) // 2)",
    )


@mutant(
    "Flexible Paxos, 2016: quorums of the two phases must intersect",
    scenarios.churn_with_flexible_quorums,
)
def sizes_kept_when_a_voter_joins(patch: Patch) -> None:
    """The quorums of both phases do not grow when a voter joins."""
    patch.edit(Sizes.adding, "Sizes(self.prepare + 1, self.accept)", "self")


@mutant(
    "a lease must bind a member of every electing quorum", scenarios.leased_with_flexible_quorums
)
def slot_lease_of_who_can_prepare(patch: Patch) -> None:
    """A quorum of phase 1 is enough for a lease, though another such quorum can elect a leader."""
    patch.edit(PaxosReads.lease_holds, "state.chosen_by", "state.prepared_by")
    # Candidates first ask a quorum that can also choose values. It would always include an acceptor
    # that is bound by the lease, and so hide the mistake.
    patch.edit(PaxosState.could_serve, " and self.chosen_by(granted)", "")


@mutant("a promise reports how far its sender's log is compacted", scenarios.small_logs)
def slot_reused_after_compaction(patch: Patch) -> None:
    """A candidate leads though it lacks slots that others have already compacted."""
    patch.edit(Campaign.conclude, "if through > state.last_used_slot():", "if through < 0:")


@mutant(
    "Paxos Made Moderately Complex, section 2: slots are executed in order", scenarios.stale_leaders
)
def hole_skipped_in_execution(patch: Patch) -> None:
    """A replica skips a slot that is not known to be chosen if a later one is."""
    patch.edit(
        PaxosState.advance,
        "while self.commit + 1 in chosen:\n",
        "while chosen and max(chosen) > self.commit:\n"
        "        if self.commit + 1 not in chosen:\n"
        "            log.open.pop(self.commit + 1, None)\n"
        "            log.decided += 1\n"
        "            self.commit += 1\n"
        "            continue\n",
    )


@mutant("dissertation on Raft, section 6.4.1: bounded clock drift", scenarios.leased_with_drift)
def slot_lease_without_a_margin(patch: Patch) -> None:
    """The leader's lease is as long as the promise, though an acceptor's clock may be faster."""
    patch.edit(LeaderState.record_echo, "* (1 - self.state.settings.lease_margin)", "* 1.0")


@mutant("a lease ends when its leader hands over", scenarios.leased_with_transfers)
def slot_lease_kept_during_transfer(patch: Patch) -> None:
    """A leader still reads by its lease after it has told another replica to campaign."""
    patch.edit(PaxosReads.lease_holds, "leader.leases_ended or", "")


@mutant("another ballot may have another value", scenarios.stale_leaders)
def watermark_trusted_in_another_ballot(patch: Patch) -> None:
    """A follower considers its accepted values chosen, even those of another ballot."""
    patch.edit(
        Acceptor._learn_watermark, "held is not None and held.ballot == ballot", "held is not None"
    )


@mutant(f"{SIMPLE}, section 2.5: stable storage")
def slot_acknowledged_before_fsync(patch: Patch) -> None:
    """An acceptor answers before its write is on disk."""
    patch.edit(Acceptor.send_acknowledgement, "state.after_everything()", "0")


@mutant(f"{SIMPLE}, section 2.5: stable storage", scenarios.dueling_candidates)
def promised_before_fsync(patch: Patch) -> None:
    """An acceptor sends a promise before it is on disk."""
    patch.edit(Acceptor.receive_prepare, "state.after_everything()", "0")


@mutant(
    f"{SIMPLE}, section 2.5: a proposal number is never used twice", scenarios.dueling_candidates
)
def ballot_used_before_it_is_on_disk(patch: Patch) -> None:
    """A candidate may use the same ballot again after a restart."""
    patch.edit(Campaign._prepare, "outbox.reply(", "outbox.send(")


@mutant("Paxos Made Live, 2007: all that was accepted", scenarios.duplicated_small_appends)
def promise_cut_short(patch: Patch) -> None:
    """A promise that is too large for one message is sent as complete."""
    patch.edit(Acceptor._accepted_from, "return held, slot", "return held, 0")


@mutant("Reconfiguring a State Machine, 2010, section 3", scenarios.membership_churn)
def reconfiguration_at_once(patch: Patch) -> None:
    """A new configuration applies from the next slot on, which the old one may be deciding."""
    patch.edit(eras.era_of, "slot + configuration.window if slot", "slot + 1 if slot")


@mutant("old acceptors may be removed once the new ones serve", scenarios.membership_churn)
def era_opened_without_its_past(patch: Patch) -> None:
    """New acceptors take over before a quorum of them holds all earlier slots."""
    patch.edit(Leader.may_propose, "slot != era.first or", "True or")


@mutant("values accepted after a snapshot may already be chosen", scenarios.small_logs)
def snapshot_empties_the_slots_above(patch: Patch) -> None:
    """Installing a snapshot also drops the slots after it."""
    patch.edit(Slots.reset, "if slot > base.index", "if False")
    patch.edit(MultiPaxosStorage._replace_log, "self._keys.entry(last + 1)", "self._keys.log_end")


@mutant("a deposed leader may not know it yet", scenarios.stale_leaders)
def slot_read_without_asking_anybody(patch: Patch) -> None:
    """A leader reads without confirming that it still leads."""
    patch.edit(PaxosReads.lease_holds, "return state.chosen_by(bound | {state.id})", "return True")
    patch.edit(PaxosReads.lease_holds, "if not state.lease_s or", "if")


@mutant("a read must see what earlier leaders committed", scenarios.stale_leaders)
def slot_read_before_the_past_is_known(patch: Patch) -> None:
    """A new leader reads before the values that it proposes again are chosen."""
    patch.edit(PaxosReads.knows_past, "state.commit >= leader.term_start and", "")


@mutant(f"{COMPARTMENTS}, section 3.1: proxy leaders", scenarios.separate_roles)
def proxy_settles_one_short(patch: Patch) -> None:
    """A proxy leader reports a value as chosen one acceptance too early."""
    patch.edit(
        ProxyLeader._count,
        "proposed.era.chooses(proposed.accepted)",
        "proposed.era.chooses({*proposed.accepted, "
        "*sorted(proposed.era.configuration.voters - proposed.accepted)[:1]})",
    )


@mutant(
    "Flexible Paxos, 2016: quorums of the two phases must intersect",
    scenarios.separate_roles_with_flexible_quorums,
)
def majority_prepares_despite_small_writes(patch: Patch) -> None:
    """A majority of separate acceptors completes phase 1, though phase 2 needs fewer."""
    patch.edit(Flexible.prepares, ">= self.prepare", ">= majority(len(self.acceptors))")


@mutant(f"{COMPARTMENTS}, section 3.2: acceptor grids", scenarios.separate_roles_with_a_grid)
def column_prepares(patch: Patch) -> None:
    """Both phases use the columns of a grid, which do not intersect each other."""
    patch.edit(Grid.prepares, "in self.rows", "in self.columns")


@mutant("replicas learn of chosen values before the leader does", scenarios.separate_roles)
def read_at_what_the_leader_knows(patch: Patch) -> None:
    """A read waits only for what the leader knows to be chosen, though clients may know more."""
    patch.edit(PaxosReads.read_index, "if state.configuration.has_separate_roles", "if False")


@mutant(
    "acceptors have no state that could replace their log", scenarios.separate_roles_with_small_logs
)
def log_cut_before_replicas_have_it(patch: Patch) -> None:
    """Acceptors drop chosen values before most replicas hold them."""
    patch.edit(
        PaxosState.apply_kept, "self.kept if self.duty.logs", "self.commit if self.duty.logs"
    )


@mutant(
    "others may have dropped a slot that was reported", scenarios.separate_roles_with_small_logs
)
def knowledge_in_memory_only(patch: Patch) -> None:
    """Acceptors and replicas report chosen slots that they no longer know after a restart."""
    patch.edit(PaxosState.flush_writes, "is_dirty or self.duty.vouches", "is_dirty")


@mutant("raycons up to 0.7.0", scenarios.separate_roles_with_failing_leaders)
def void_change_stored(patch: Patch) -> None:
    """Proposers and acceptors store a void change of members, and adopt it when they restart."""
    patch.edit(
        PaxosState.apply_kept,
        "self.at_applied.interpret(entry)",
        "Entry(*(it := self.at_applied.interpret(entry)).id, entry.kind if entry.kind == 2 "
        "else it.kind, it.machine, it.version, it.time_us, entry.data)",
    )


@mutant("raycons up to 0.7.0")
def time_jumps_with_an_old_proposal(patch: Patch) -> None:
    """A deposed leader's proposal sets the time, even behind the entries of a later leader."""
    patch.edit(Interpreter.interpret, "entry.version >= ORDERED_BALLOTS", "False")
    patch.edit(
        Leader.__init__,
        "state.at_commit.time_us",
        "max([state.at_commit.time_us, *(it.entry.time_us for it in campaign.reported.values())])",
    )
    patch.edit(LeaderClock.__init__, "= False", "= True")
