"""Mutants of registers (CASPaxos)."""

from raycons.consensus.paxos.caspaxos.acceptor import Acceptor
from raycons.consensus.paxos.caspaxos.collection import Collector
from raycons.consensus.paxos.caspaxos.proposer import Proposer
from raycons.consensus.quorum import Flexible
from raycons.runtime.member.caspaxos.configurations import ConfigurationManager, quorums_of
from raycons.runtime.member.caspaxos.copying import RegisterCopier
from raycons.runtime.member.caspaxos.engine import RegisterEngine
from raycons.runtime.member.caspaxos.register_storage import RegisterStorage
from raycons.runtime.member.caspaxos.service import RegisterService
from raycons.runtime.member.caspaxos.tombstones import Tombstones
from raycons.runtime.member.links import PeerLinks
from raycons.runtime.state_machines.register import RegisterMachine
from raycons.selftest.mutants import register_scenarios as worlds
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant

# --- rounds ---------------------------------------------------------------------------------------


@mutant("Paxos Made Simple, section 2.2", worlds.contended_registers)
def register_promise_forgotten(patch: Patch) -> None:
    """An acceptor does not remember its promises."""
    patch.edit(
        Acceptor._prepare,
        "self.registers.put(key, msgspec.structs.replace(known, promised=ballot))",
        "pass",
    )


@mutant("Paxos Made Simple, section 2.2", worlds.contended_registers)
def register_accepts_below_the_promise(patch: Patch) -> None:
    """An acceptor refuses ballots below the accepted one, but not those below the promised one."""
    patch.edit(Acceptor._accept, "if ballot < known.promised:", "if ballot < known.accepted:")


@mutant("Paxos Made Simple, section 2.2: P2c", worlds.contended_registers)
def own_state_though_one_was_accepted(patch: Patch) -> None:
    """A proposer starts from no value, though the promises contain one."""
    patch.edit(Proposer._promised, "if message.accepted > round.highest:", "if False:")


@mutant("Paxos Made Simple, section 2.2: P2c", worlds.contended_registers)
def state_of_the_lowest_ballot(patch: Patch) -> None:
    """A proposer changes the oldest of the values in the promises."""
    patch.edit(
        Proposer._promised,
        "if message.accepted > round.highest:",
        "if round.highest == NO_BALLOT or NO_BALLOT < message.accepted < round.highest:",
    )


@mutant("Flexible Paxos, section 2", worlds.contended_registers)
def register_quorums_do_not_meet(patch: Patch) -> None:
    """Half of the acceptors are enough."""
    patch.edit(Flexible.prepares, ">= self.prepare", ">= max(1, len(self.acceptors) // 2)")
    patch.edit(Flexible.chooses, ">= self.accept", ">= max(1, len(self.acceptors) // 2)")


@mutant("CASPaxos, section 2.2.1: only an acceptance includes the next promise")
def lead_kept_after_a_refusal(patch: Patch) -> None:
    """For its next change, a proposer relies on promises of acceptors that refused this one."""
    patch.edit(
        Proposer._refused,
        "    self._drop_round(slot)\n",
        "    if round.change is not None and round.following != NO_BALLOT:\n"
        "        everyone = set(self._quorums.acceptors)\n"
        "        slot.lead = Lead(round.following, everyone, round.ballot, round.change.value)\n"
        "    self._drop_round(slot)\n",
    )


@mutant(
    "Paxos Made Simple, section 2.5: proposers never share a number", worlds.contended_registers
)
def ballots_without_the_proposer(patch: Patch) -> None:
    """Two members can use the same ballot."""
    patch.edit(
        Proposer._next_ballot,
        "Ballot(self._highest, self.id, self._nonce)",
        "Ballot(self._highest, 0, 0)",
    )


@mutant("Paxos Made Simple, section 2.5", worlds.contended_registers)
def acceptor_answers_before_fsync(patch: Patch) -> None:
    """An acceptor answers before its write is on disk."""
    patch.edit(RegisterEngine.end_of_turn, "if self._number <= self._durable:", "if True:")


# --- reads ----------------------------------------------------------------------------------------


@mutant("a value on one acceptor may never be chosen", worlds.contended_registers)
def read_of_one_acceptor(patch: Patch) -> None:
    """A read returns the first acceptor's answer."""
    patch.edit(
        Proposer._receive_reading,
        "self._quorums.prepares(same) and self._quorums.chooses(same)",
        "answers",
    )


@mutant("raycons 0.6.0: a late answer could make a read stale")
def query_numbers_reused_after_a_restart(patch: Patch) -> None:
    """Each process of a proposer numbers its queries from 1."""
    patch.edit(Proposer.__init__, "self._reads = nonce", "self._reads = 0")


@mutant("a value on a minority may never be chosen", worlds.contended_registers)
def read_of_a_quorum_that_differs(patch: Patch) -> None:
    """A read returns the newest accepted value even if only a minority holds it."""
    patch.edit(
        Proposer._receive_reading,
        "if accepted == message.accepted}",
        "if accepted <= message.accepted}",
    )


@mutant("two phase 2 quorums need not intersect", worlds.registers_with_flexible_quorums)
def read_of_who_can_choose(patch: Patch) -> None:
    """A read trusts a quorum of phase 2, though another one may have chosen a newer value."""
    patch.edit(Proposer._receive_reading, "self._quorums.prepares(same) and ", "")


@mutant("Raft paper, section 6: a decision needs both halves", worlds.churning_registers)
def read_of_the_new_voters(patch: Patch) -> None:
    """While the voters change, a read asks only the new ones."""
    new = 'getattr(self._quorums, "halves", [self._quorums])[0]'
    patch.edit(
        Proposer._receive_reading,
        "self._quorums.prepares(same) and self._quorums.chooses(same)",
        f"{new}.prepares(same) and {new}.chooses(same)",
    )


# --- exactly once ---------------------------------------------------------------------------------


@mutant("Raft paper, section 8", worlds.contended_registers)
def change_applied_twice_on_a_retry(patch: Patch) -> None:
    """A register executes a retry again instead of returning the earlier answer."""
    patch.edit(RegisterMachine._apply_once, "if known is not None:", "if False:")


@mutant("a request of a dropped session may have been executed", worlds.registers_with_one_session)
def forgotten_requests_done_again(patch: Patch) -> None:
    """A session that a register dropped for lack of space counts as a new one."""
    patch.edit(
        RegisterMachine._apply_once,
        "request.number < mark or (not mark and request.session <= draft.forgotten)",
        "request.number < mark",
    )


@mutant("a request to an erased register may have been executed", worlds.deleting_registers)
def sessions_of_erased_registers_forgotten(patch: Patch) -> None:
    """An erased register forgets its sessions, so a late retry restores its value."""
    patch.edit(Acceptor._erase, "self._inherit(stamp)", "pass")


@mutant("a request to an erased register may have been executed", worlds.deleting_registers)
def lowest_stamp_of_erased_registers(patch: Patch) -> None:
    """An order to erase several registers names the lowest of their stamps, not the highest."""
    patch.edit(Collector.forbidden, "max(tombstone", "min(tombstone")


@mutant(
    "redisraft 2020: a failure reported as certain took effect",
    worlds.registers_with_short_timeouts,
)
def abandoned_changes_called_harmless(patch: Patch) -> None:
    """A change without timely answers from a quorum is reported as not applied."""
    patch.edit(
        Proposer._hand_back, "harmless = waiting.reads or not waiting.proposals", "harmless = 1"
    )


# --- collection -----------------------------------------------------------------------------------


@mutant("CASPaxos, section 3.1, step 2d", worlds.deleting_registers)
def register_erased_that_was_written_again(patch: Patch) -> None:
    """An acceptor erases a register even if it was written again."""
    patch.edit(
        Acceptor._erase,
        "known is not None and known.accepted == known.promised == ballot",
        "known is not None",
    )


@mutant("a promise above the tombstone's ballot must be kept", worlds.deleting_registers)
def promises_erased_with_the_tombstone(patch: Patch) -> None:
    """An acceptor erases a tombstone though it has promised a higher ballot since."""
    patch.edit(
        Acceptor._erase, "known.accepted == known.promised == ballot", "known.accepted == ballot"
    )


@mutant("CASPaxos, section 3.1, step 2a", worlds.deleting_registers)
def tombstone_on_a_quorum_only(patch: Patch) -> None:
    """A tombstone is erased though an acceptor still holds the deleted value."""
    patch.edit(Proposer._chosen, "if round.everywhere:", "if False:")


@mutant("CASPaxos, section 3.1, step 2b", worlds.deleting_registers)
def lead_kept_by_who_outgrew_it(patch: Patch) -> None:
    """A proposer raises its age but continues its current change of the key."""
    patch.edit(Proposer.outgrow, "if slot is not None:", "if False:")


@mutant("CASPaxos, section 3.1, step 2b", worlds.deleting_registers)
def ballots_below_the_tombstone(patch: Patch) -> None:
    """A proposer still uses ballots below that of an erased tombstone."""
    patch.edit(Proposer.outgrow, "self.rise_above(state.round)", "pass")


@mutant("CASPaxos, section 3.1, step 2b", worlds.deleting_registers)
def age_and_round_not_persisted(patch: Patch) -> None:
    """A proposer forgets its age in a restart, and begins with the lowest ballots."""
    patch.edit(RegisterStorage.save_proposer, "self.proposer = state", "return")


@mutant("a proposer that forgets its age uses it again", worlds.crashing_registers)
def age_used_before_it_is_on_disk(patch: Patch) -> None:
    """A proposer uses its new age before it is on disk, and may forget it."""
    patch.edit(
        RegisterEngine._handle,
        "self._answers.append((self.id, AgeRaised(sender, message, older)))",
        "self._send(self.id, AgeRaised(sender, message, older))",
    )


@mutant("CASPaxos, section 3.1, step 2c", worlds.deleting_registers)
def late_messages_of_a_younger_proposer(patch: Patch) -> None:
    """An acceptor answers messages that a proposer sent before it raised its age."""
    patch.edit(Acceptor._outgrown, "age < self._ages.get(ballot.proposer, 0)", "False")


@mutant("an order to erase may be lost", worlds.deleting_registers)
def leftovers_of_collections_stay(patch: Patch) -> None:
    """Tombstones stay if their collector did not finish."""
    patch.edit(Tombstones._scan_disk, "for key in found:", "for key in ():")


# --- members --------------------------------------------------------------------------------------


@mutant("acceptors refuse older epochs", worlds.churning_registers)
def epochs_not_told_apart(patch: Patch) -> None:
    """An acceptor answers proposers that use another configuration."""
    patch.edit(Acceptor.receive, "message.epoch != self.epoch", "False")


@mutant("CASPaxos, section 2.3: every key is proposed again", worlds.churning_registers)
def registers_not_carried_over(patch: Patch) -> None:
    """The old voters are removed before the new ones hold all registers."""
    patch.edit(RegisterCopier._copy_page, "if self._configuration_copied and not full:", "if True:")


@mutant("two phase 1 quorums need not intersect", worlds.reconfigured_registers)
def registers_of_one_phase_carried_over(patch: Patch) -> None:
    """A change of voters copies only what a quorum of phase 1 lists.

    Another one may have promised a higher ballot than the new voters use.
    """
    patch.edit(RegisterCopier.handle_page, " and quorums.chooses(listed)", "")


@mutant("raycons 0.9.0: a change might never end", worlds.rising_keys_during_reconfiguration)
def copy_chases_new_keys(patch: Patch) -> None:
    """A change of voters also copies the registers that clients create meanwhile."""
    patch.edit(Acceptor._list, "keys_to_copy(after)", "keys(after)")


@mutant("CASPaxos, section 2.3: in two steps", worlds.churning_registers)
def voters_changed_at_once(patch: Patch) -> None:
    """The voters change without a joint configuration."""
    patch.edit(
        ConfigurationManager._start_change,
        "successor = next_configuration(configuration, action)",
        "successor = next_configuration(configuration, action)\n"
        "        if successor.joint:\n"
        "            successor = membership.leave_joint(successor)",
    )


@mutant("ids are never used twice", worlds.churning_registers)
def change_claimed_by_two(patch: Patch) -> None:
    """Two members that ask for the same configuration both report that they made the change."""
    patch.edit(ConfigurationManager._start_change, "self._random.getrandbits(48)", "0")


@mutant("a member may forget what it has reported", worlds.crashes_during_reconfiguration)
def configuration_told_before_it_is_on_disk(patch: Patch) -> None:
    """A member tells others of a configuration before it is on its own disk."""
    patch.edit(
        RegisterEngine._answer,
        "isinstance(message, HELD)",
        "isinstance(message, HELD) and not isinstance(message, Inform)",
    )


@mutant("an erasure needs the consent of all proposers", worlds.deletions_during_reconfiguration)
def removed_member_goes_on_proposing(patch: Patch) -> None:
    """A removed member keeps proposing under its last configuration, and its links stay open."""
    patch.edit(quorums_of, "id in configuration.ids", "configuration.voters")
    patch.edit(PeerLinks.update, "members | self._removed", "members | self.ids")


# --- clients --------------------------------------------------------------------------------------


@mutant("the forgotten change may be the client's own", worlds.registers_with_one_session)
def own_forgotten_change_called_undone(patch: Patch) -> None:
    """A client repeats a change in a new session though the first attempt was chosen."""
    patch.edit(RegisterService.decided, "outcome == FORGOTTEN and effect.repeated", "False")
