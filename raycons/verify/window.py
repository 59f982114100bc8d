"""Refutes a history from its last operations alone, if the search through all of them is hard.

Cut the history at a time T. Everything that returned by T precedes everything called after T. So
every explanation has a moment at which all of the former and none of the latter are done. Keep the
latter, start in an unknown state, and let operations in progress at T take effect or not. This
cannot make a possible history impossible.
"""

import math
from collections.abc import Callable, Iterator, Sequence

import msgspec

from raycons.verify.history import Operation
from raycons.verify.models.contract import Model
from raycons.verify.search import LinearizationSearch

MAX_STEPS_WITHOUT_PROGRESS = 20_000  # points without progress after which a search counts as hard
# the number of operations to keep before the one that cannot be explained
CUT_SIZES = (8, 32, 128, 512)


def refute(
    ops: Sequence[Operation], search: LinearizationSearch, model: Model, late: Callable[[], bool]
) -> int | None:
    """The time of a return that no order passes, near the point at which `search` is stuck.

    None if the operations around that point don't suffice to show that.
    """
    order, position = search.order, search.position
    if position == len(order.by_return):
        return None
    near = [op for op, opens in zip(ops, order.opens, strict=True) if opens <= position]
    # The later operations are left out, although they may explain a return from this time on.
    later = (op.call for op, opens in zip(ops, order.opens, strict=True) if opens > position)
    horizon = min(later, default=math.inf)
    limit = None
    for size in CUT_SIZES:
        if size >= position or limit == search.stuck_at:
            break
        time = ops[order.by_return[position - size]].returned
        assert time is not None
        window = model.simplified(list(_since(time, near, model)))
        reached: list[int] = []
        for start in model.states(window) or ():
            trial = LinearizationSearch(window, model, start, late)
            if trial.run(MAX_STEPS_WITHOUT_PROGRESS) is not False or trial.stuck_at >= horizon:
                reached.clear()
                break
            reached.append(trial.stuck_at)
        limit = max(reached, default=limit)
    return limit


def _since(time: int, ops: Sequence[Operation], model: Model) -> Iterator[Operation]:
    for op in ops:
        if op.call > time:
            yield op
        elif (op.returned is None or op.returned > time) and not model.only_reads(op):
            yield msgspec.structs.replace(op, returned=None, out=None)
