"""Mutants of transactions over databases."""

from raycons.consensus.commitment import recovery
from raycons.consensus.commitment.coordinator import Coordinator
from raycons.consensus.commitment.names import Name
from raycons.consensus.commitment.recovery import Survey, forgettable
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import mutant

# --- the coordinator ------------------------------------------------------------------------------


@mutant("two-phase commit: the decision is durable before it is announced")
def commit_before_the_decision(patch: Patch) -> None:
    """The databases commit once all have voted, without a decision of the cluster."""
    patch.edit(
        Coordinator._after_votes,
        "return self._decide(Outcome.COMMIT)",
        "return self._finish(Outcome.COMMIT)",
    )


@mutant("two-phase commit: the decision is durable before it is announced")
def unanswered_decision_taken_for_written(patch: Patch) -> None:
    """The coordinator commits though the cluster has not answered whether it holds the decision."""
    patch.edit(
        Coordinator.unanswered,
        "self._decide(Outcome.ABORT)",
        "self._finish(self._asked or Outcome.ABORT)",
    )


@mutant("Greenplum 10393: a prepare that is carried out after the abort")
def late_prepare_after_an_abort(patch: Patch) -> None:
    """The coordinator records no abort for a database that has not answered, and prepares later."""
    patch.edit(Coordinator._after_finish, "self._unfinished and not self._recorded", "False")


@mutant("a lost connection is not a response")
def lost_vote_taken_for_a_no(patch: Patch) -> None:
    """A database that has not answered its prepare counts as rolled back."""
    patch.edit(Coordinator.voted, "if vote is Vote.NO", "if vote is not Vote.YES")


@mutant("an unknown outcome is never guessed")
def unknown_outcome_called_an_abort(patch: Patch) -> None:
    """If the cluster stays silent, the user is told that nothing is committed."""
    patch.edit(Coordinator.give_up, "Answer(None, ", "Answer(Outcome.ABORT, ")


@mutant("only a coordinator that finishes its transactions counts as alive")
def abandoned_but_still_alive(patch: Patch) -> None:
    """A coordinator that abandons a transaction does not leave it to the resolver."""
    patch.edit(Coordinator.give_up, "[Leave(), Answer(", "[Answer(")


# --- recovery -------------------------------------------------------------------------------------


@mutant("Citus 1030: recovery races with a live coordinator")
def recovery_that_races_the_living(patch: Patch) -> None:
    """The resolver aborts transactions whose coordinators are about to commit them."""
    patch.edit(Survey._transaction, "coordinator_of(id) in self._living", "False")


@mutant("whoever writes first decides")
def recovery_that_does_not_decide(patch: Patch) -> None:
    """The resolver rolls back what seems abandoned without writing that decision first."""
    patch.edit(
        Survey.steps,
        "steps.append(Settle(each.id))",
        "steps += self.settled(each.id, Outcome.ABORT)",
    )


@mutant("a standby or a backup brings back prepared transactions")
def decision_forgotten_too_early(patch: Patch) -> None:
    """Decisions are deleted as soon as their transactions have ended everywhere."""
    patch.edit(forgettable, "now - KEEP_S", "now")


@mutant("a prepared transaction is identified by its name alone")
def name_of_another_cluster_touched(patch: Patch) -> None:
    """The resolver also finishes the prepared transactions of other clusters."""

    def parse(name: str, cluster: str) -> Name | None:
        parts = name.split(":")
        return Name(*parts[1:]) if len(parts) == 4 else None

    patch.attribute(recovery, "parse", parse)


@mutant("a rollback without a decision can be lost with a server")
def living_coordinator_trusted_for_ever(patch: Patch) -> None:
    """The resolver never decides a transaction whose coordinator is alive."""
    patch.edit(Survey.steps, "each.age_s > ABANDONED_S", "False")
