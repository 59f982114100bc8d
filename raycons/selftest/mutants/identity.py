"""Mutants of replica identities."""

from raycons.consensus import membership
from raycons.runtime.member import admission
from raycons.runtime.member.serving import management
from raycons.runtime.member.storage.peers import PeerTable
from raycons.selftest.mutants import scenarios
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant


@mutant("dissertation, section 4.1: ids are never used twice", scenarios.membership_churn)
def removed_replica_re_added_under_its_old_id(patch: Patch) -> None:
    """A new replica gets the lowest free id, which a removed one had."""
    lowest = "next(id for id in range(1, 99) if id not in configuration.ids)"
    patch.edit(
        membership.reserve,
        "(*configuration.reserved, configuration.next_id)[-8:]",
        f"(*configuration.reserved, {lowest})[-8:]",
    )
    patch.edit(management.plan_change, "configuration.next_id, lambda", f"{lowest}, lambda")


@mutant("a member that was restored from an old disk image votes again", scenarios.with_impostors)
def twin_not_fenced(patch: Patch) -> None:
    """Members accept connections from an old copy of a store."""
    patch.edit(PeerTable.rejection_reason, "known.nonce != greeting.nonce", "True")


@mutant("Ray may restart an actor where its disk is missing", scenarios.with_impostors)
def restart_on_an_empty_store_under_its_old_identity(patch: Patch) -> None:
    """Members accept a new, empty store in place of the one with the same id that was lost."""
    patch.edit(admission.rejection_reason, "listed.nonce != greeting.nonce", "False")
