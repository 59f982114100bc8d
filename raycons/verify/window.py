"""Finds a small part of a history that no order explains, regardless of the other operations.

There are two ways to leave operations out. Neither can make a possible history impossible:

**Cut** at a time T. Everything that returned by T precedes everything called after T. So every
explanation has a moment at which all of the former and none of the latter are done. Keep the
latter, start in an unknown state, and let operations in progress at T take effect or not.

**Loosen** an operation: make its outcome unknown. It may then take effect at any time after its
call or never, and its answer is no evidence. If the history is still impossible, the cause is not
the return time or the answer of this operation. Removing a write instead could add a false cause: a
read of a value that nobody wrote.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from raycons.verify.history import Operation
from raycons.verify.models.contract import Model
from raycons.verify.search import LinearizationSearch, SearchResult

MAX_STEPS_WITHOUT_PROGRESS = 20_000  # points without progress after which a search counts as hard
# the number of operations to keep before the one that cannot be explained
CUT_SIZES = (8, 32, 128, 512)
SMALL = 24  # up to this many operations are shown from the beginning, without a cut


@dataclass(frozen=True, slots=True)
class Window:
    """Operations that no order explains."""

    ops: tuple[Operation, ...]
    loose: frozenset[int]  # indexes into `ops` of those whose outcome counts as unknown
    is_cut: bool  # whether it starts in an unknown state


@dataclass(frozen=True, slots=True)
class WindowSearch:
    """Short searches through windows of one model."""

    model: Model
    late: Callable[[], bool]

    def best_failed_start(
        self, window: Window, patience: int | None = MAX_STEPS_WITHOUT_PROGRESS
    ) -> tuple[Any, LinearizationSearch, SearchResult] | None:
        """The best start state, from which the search still fails; None if it may succeed."""
        ops = self.model.simplified(
            [
                with_unknown_outcome(op) if place in window.loose else op
                for place, op in enumerate(window.ops)
            ]
        )
        starts = self.model.states(ops) if window.is_cut else [self.model.initial()]
        best: tuple[Any, LinearizationSearch, SearchResult] | None = None
        for start in starts or ():
            search = LinearizationSearch(ops, self.model, start, self.late)
            found = search.run(patience)
            if found is None or found.complete:
                return None
            if best is None or found.position > best[2].position:
                best = start, search, found
        return best


def with_unknown_outcome(op: Operation) -> Operation:
    """A copy of the operation with an unknown outcome."""
    return msgspec.structs.replace(op, returned=None, out=None)


def smallest_window(
    ops: Sequence[Operation], search: LinearizationSearch, trial: WindowSearch
) -> Window | None:
    """The smallest window before the point at which `search` through `ops` is stuck, if there is
    one.
    """
    order, position = search.order, search.position
    near = [place for place in range(len(ops)) if order.opens[place] <= position]
    for size in CUT_SIZES:
        if size >= position:
            break
        time = ops[order.by_return[position - size]].returned
        assert time is not None
        window = _window_since(time, [ops[place] for place in near], trial.model)
        if trial.best_failed_start(window) is not None:
            return window
    return None


def _window_since(time: int, ops: Sequence[Operation], model: Model) -> Window:
    kept: list[Operation] = []
    loose: set[int] = set()
    for op in ops:
        if op.returned is not None and op.returned <= time:
            continue
        if op.call <= time:
            if model.only_reads(op):
                continue
            loose.add(len(kept))
        kept.append(op)
    return Window(tuple(kept), frozenset(loose), True)


def up_to(ops: Sequence[Operation], search: LinearizationSearch) -> Window:
    """Everything that was called before the return that `search` through `ops` cannot pass."""
    opens = search.order.opens
    kept = tuple(op for place, op in enumerate(ops) if opens[place] <= search.position)
    return Window(kept, frozenset(), False)


def shrink(window: Window, trial: WindowSearch) -> Window:
    """The window with as many operations as possible loosened or left out.

    Reads come first, because they have no effect. A loosened write must be shown if its value is
    read. A trial that takes too long counts as failed; raises SearchTimeout.
    """
    already = [place for place, op in enumerate(window.ops) if op.unknown]
    window = _drop_or_loosen(window, already, trial.model)
    window = _bisect(window, trial, trial.model.only_reads)
    return _bisect(window, trial, lambda op: True)


def _bisect(window: Window, trial: WindowSearch, may_go: Callable[[Operation], bool]) -> Window:
    """Loosen chunks of the operations in `may_go`: halves, quarters and so on, older ones first.

    Zeller and Hildebrandt 2002, "Simplifying and isolating failure-inducing input".
    """
    size = len(window.ops)
    while size:
        place = 0
        while place < len(window.ops):
            chunk = range(place, min(place + size, len(window.ops)))
            fixed = [one for one in chunk if one not in window.loose and may_go(window.ops[one])]
            place += size
            if not fixed:
                continue
            smaller = _drop_or_loosen(window, fixed, trial.model)
            if trial.best_failed_start(smaller) is not None:
                place -= len(window.ops) - len(smaller.ops)
                window = smaller
        size //= 2
    return window


def _drop_or_loosen(window: Window, places: Sequence[int], model: Model) -> Window:
    """Leave out the reads among `places`, and loosen the others."""
    chosen = set(places)
    kept: list[Operation] = []
    loose: set[int] = set()
    for place, op in enumerate(window.ops):
        if place in chosen and model.only_reads(op):
            continue
        if place in chosen or place in window.loose:
            loose.add(len(kept))
        kept.append(op)
    return Window(tuple(kept), frozenset(loose), window.is_cut)


def drop_irrelevant(window: Window, trial: WindowSearch) -> Window:
    """The window without the loosened operations that do not matter for the violation.

    The remaining ones are shown, because others depend on them, such as a read on the write of its
    value. The search explains as many operations with them as with all.
    """
    stuck = trial.best_failed_start(window, None)
    assert stuck is not None
    used = set(stuck[2].linearized)
    window = _subset(
        window, [place not in window.loose or place in used for place in range(len(window.ops))]
    )
    for place in reversed(range(len(window.ops))):
        if place in window.loose:
            smaller = _subset(window, [other != place for other in range(len(window.ops))])
            without = trial.best_failed_start(smaller)
            if without is not None and without[2].position == stuck[2].position:
                window = smaller
    return window


def _subset(window: Window, keep: Sequence[bool]) -> Window:
    places = [place for place, kept in enumerate(keep) if kept]
    loose = {new for new, place in enumerate(places) if place in window.loose}
    return Window(tuple(window.ops[place] for place in places), frozenset(loose), window.is_cut)
