"""Decides whether an experiment has shown something that consensus must prevent."""

from collections.abc import Sequence
from dataclasses import dataclass

from raycons import verify
from raycons.lab.experiments.calls import Call, history_of
from raycons.lab.experiments.contract import SafetyViolation
from raycons.lab.experiments.zones import find_conflict
from raycons.verify.explanation import explain

NOT_LINEARIZABLE = "The clients' history is not linearizable."


@dataclass(frozen=True)
class Verdict:
    """The result of `Experiment.check`. It is true if nothing went wrong."""

    invariant: str | None
    """The first property that was violated, such as "leader completeness", or None."""
    linearizable: bool
    """Whether the clients' history is linearizable. They may not have seen a violation yet."""
    explanation: str
    """What happened, in plain words."""
    remarks: tuple[str, ...] = ()
    """What looks wrong with your class or `Scenario`, but does not change the verdict."""

    def __bool__(self) -> bool:
        return self.invariant is None

    def __repr__(self) -> str:
        return "\n".join([self.explanation, *(f"Remark: {each}" for each in self.remarks)])


def judge(calls: list[Call], violations: Sequence[SafetyViolation], timeout_s: float) -> Verdict:
    """Check the history. Raises TimeoutError if that takes too long."""
    operations = history_of(calls)
    has_only_puts = all(each.op in ("get", "put") for each in operations)
    suspects = find_conflict(operations) if has_only_puts else operations
    history = verify.check(suspects, timeout=timeout_s)
    if history.answer == "undecided" and not violations:
        raise TimeoutError(f"the history was not checked within {timeout_s:g} s; raise timeout=")
    anomaly = history.violation
    if violations:  # later ones are consequences of the first
        seen = "" if anomaly is None else f" {NOT_LINEARIZABLE}"
        return Verdict(violations[0].invariant, anomaly is None, violations[0].explanation + seen)
    if anomaly is not None:
        return Verdict("linearizability", False, "\n".join([NOT_LINEARIZABLE, *explain(anomaly)]))
    if not operations:
        return Verdict(None, True, "No violation, but there were no client operations to check.")
    explanation = f"The history of {len(operations):,} operations is linearizable."
    if not any(call.ok and call.op in ("get", "cas") for call in calls):
        explanation += " It has no reads, so it could not have shown a lost write."
    return Verdict(None, True, explanation)
