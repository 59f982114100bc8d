"""Checks whether a history is linearizable (Herlihy and Wing 1990), and explains why it is not.

Each object is searched separately (`Model.partition`), small ones first. If a search makes no
progress for a while, it is interrupted to check whether the last few operations cannot be explained
from any state at all (`window.refute`). That settles the question without searching
everything before them.
"""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Literal

from raycons.errors import BadHistory
from raycons.verify.history import Operation
from raycons.verify.models import KeyValue, Model
from raycons.verify.search import LinearizationSearch, SearchTimeout
from raycons.verify.violation import Violation, violation
from raycons.verify.window import MAX_STEPS_WITHOUT_PROGRESS, refute

Answer = Literal["linearizable", "not linearizable", "undecided"]

BUDGET_FACTOR = 4  # the factor by which a search may run longer after each interruption


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of a check. It is true if the history has operations, and is linearizable."""

    answer: Answer
    operations: int
    objects: int  # keys, if the model treats keys separately
    undecided: int  # objects that were not decided in time
    violation: Violation | None  # if not linearizable

    def __bool__(self) -> bool:
        return self.answer == "linearizable" and self.operations > 0


def check(
    history: Sequence[Operation],
    model: Model | None = None,
    *,
    timeout: float = 60.0,
    clock: Callable[[], float] = time.monotonic,
) -> Verdict:
    """Check a history.

    Args:
        history: the operations, in any order.
        model: the specification. Defaults to the key-value store.
        timeout: how many seconds to search before reporting the rest as undecided.
        clock: a monotonic clock, in seconds.

    Raises:
        BadHistory: an operation is invalid for the model; the error gives its 1-based position in
            `history` as the line number.
    """
    model = model or KeyValue()
    end = clock() + timeout
    objects: dict[object, list[Operation]] = {}
    for line, op in enumerate(history, 1):
        if objection := model.objection(op):
            raise BadHistory(f"line {line}: {objection}")
        objects.setdefault(model.partition(op), []).append(op)
    undecided = 0
    for ops in sorted(objects.values(), key=len):
        try:
            failed = _failed_search(ops, model, lambda: clock() >= end)
        except SearchTimeout:
            undecided += 1
            continue
        if failed is not None:
            shown = violation(ops, model, failed)
            return Verdict("not linearizable", len(history), len(objects), undecided, shown)
    answer: Answer = "undecided" if undecided else "linearizable"
    return Verdict(answer, len(history), len(objects), undecided, None)


def _failed_search(
    ops: Sequence[Operation], model: Model, late: Callable[[], bool]
) -> LinearizationSearch | None:
    """The search through `ops` if no order explains them, or None; raises SearchTimeout."""
    if late():
        raise SearchTimeout
    search = LinearizationSearch(model.simplified(ops), model, model.initial(), late)
    patience = MAX_STEPS_WITHOUT_PROGRESS
    limit = None
    try:
        while (is_complete := search.run(patience)) is None:
            limit = refute(ops, search, model, late) or limit
            # The search must get that far, or it would blame an earlier response that is correct.
            if limit is not None and search.stuck_at >= limit:
                return search
            patience *= BUDGET_FACTOR
    except SearchTimeout:
        if limit is None:
            raise
        return search
    return None if is_complete else search
