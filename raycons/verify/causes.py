"""Finds the few operations that explain why a response is impossible, with any model.

The input is an order of all operations that returned before the impossible one. Nothing is removed
from it, because that would produce states that the object never had. Instead, two questions select
the operations to show:

1. When was the response last possible? The operation that ended this period is the write that a
   stale read missed, or the `acquire` of a lock's other holder.
2. Would it be possible if one operation had been lost, or had taken effect twice?
"""

import math
from collections.abc import Iterator, Sequence
from itertools import islice, pairwise
from typing import Any

from raycons.verify.history import Operation
from raycons.verify.models.contract import IMPOSSIBLE, Model

MAX_REPLAYED_STEPS = 600_000  # for each half of question 2, which is quadratic
MAX_SUSPECTS = 3  # for each half as well; any holder of a semaphore may be the one too many
LAST_CHANGES = 2  # shown in any case, because they lead to the final state

UNTIL = "It was possible until {} took effect."
WHAT_IF = {
    0: "It would be possible if {} had been lost.",
    2: "It would be possible if {} had taken effect twice.",
}
EARLIER = "It was called after {} had returned."


class Causes:
    """The analysis of an order of `ops`, after which `impossible` had to take effect.

    `states[i]` is the state before `ops[i]`, and the last one is the state after all of them.

    Attributes:
        changes: the indexes of the operations that changed the state.
        findings: a sentence about some operations, by index, with `{}` for the operation.
        shown: the indexes of the operations to show.
    """

    def __init__(
        self, model: Model, ops: Sequence[Operation], states: Sequence[Any], impossible: Operation
    ) -> None:
        self._model, self._ops, self._states, self._impossible = model, ops, states, impossible
        self.changes = [at for at in range(len(ops)) if states[at] != states[at + 1]]
        self.findings: dict[int, str] = {}
        self.shown = set(self.changes[-LAST_CHANGES:])
        self._find_last_possible()
        for times, sentence in WHAT_IF.items():
            for at in islice(self._find_miscounted(times), MAX_SUSPECTS):
                if at not in self.findings:
                    self.findings[at] = sentence
                    self._find_evidence(next(self._periods(at)), -math.inf)
        if not self.findings:  # show the last read too, which may have fixed the order of writes
            reads = sorted(set(range(min(self.shown, default=0), len(ops))) - self.shown)
            self.shown.update([at for at in reads if self._end(at) < impossible.call][-1:])
        self.shown.update(self.findings)

    def _step(self, state: Any, op: Operation) -> Any:
        try:
            return self._model.step(state, op)
        except Exception:  # noqa: BLE001  a user's model may not expect a state that never occurred
            return IMPOSSIBLE

    def _allows(self, state: Any) -> bool:
        return self._step(state, self._impossible) is not IMPOSSIBLE

    def _end(self, at: int) -> float:
        returned = self._ops[at].returned
        return math.inf if returned is None else returned

    def _periods(self, since: int) -> Iterator[range]:
        """Each change from `since` on, with the operations that then saw its state."""
        bounds = [*(at for at in self.changes if at >= since), len(self._ops)]
        return (range(*pair) for pair in pairwise(bounds))

    def _find_last_possible(self) -> None:
        states = self._states
        ended = next((at for at in reversed(self.changes) if self._allows(states[at])), None)
        if ended is None or self._allows(states[-1]):
            return
        self.findings[ended] = UNTIL
        earlier = (at for at in reversed(self.changes) if at < ended)
        began = next((at for at in earlier if not self._allows(states[at])), None)
        first = None if began is None else min(range(began, ended), key=self._end)
        after = -math.inf if first is None else self._end(first)
        self.shown.update(at for at in (began, first) if at is not None)
        any(self._find_evidence(period, after) for period in self._periods(ended))

    def _find_evidence(self, period: range, after: float) -> bool:
        """Look for proof that a state held past `after`, and began before the impossible call.

        Without it, a reader would wonder why concurrent writes can't have another order.
        """
        later = [at for at in period if self._ops[at].call > after]
        earlier = [at for at in period if self._end(at) < self._impossible.call]
        if later and earlier:
            self.shown.update((period[0], later[0]))
            self.findings.setdefault(earlier[0], EARLIER)
        return bool(later and earlier)

    def _find_miscounted(self, times: int) -> Iterator[int]:
        """The changes that allow the response if they take effect so many times, latest first."""
        ops, states, changes = self._ops, self._states, self.changes
        steps, found = 0, []
        for number in reversed(range(len(changes))):
            suspect = changes[number]
            state, request = states[suspect], (ops[suspect].op, ops[suspect].value)
            if request in found:  # one `add 1` is as good as another
                continue
            for _ in range(times):
                state = state if state is IMPOSSIBLE else self._step(state, ops[suspect])
            # Reads are skipped, because they may have seen a write before it was lost.
            for at in map(changes.__getitem__, range(number + 1, len(changes))):
                if state is IMPOSSIBLE or state == states[at]:
                    break
                state = self._step(state, ops[at])
                steps += 1
            else:
                if state is not IMPOSSIBLE and self._allows(state):
                    found.append(request)
                    yield suspect
            if steps > MAX_REPLAYED_STEPS:
                return
