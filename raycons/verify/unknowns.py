"""The operations of unknown outcome that a search may still place: rules 2, 3 and 4 of `search`."""

from collections.abc import Hashable, Iterator, Sequence
from typing import Any

from raycons.errors import BadArgument
from raycons.util.grouping import group_by
from raycons.verify.dancing_links import DancingLinks
from raycons.verify.history import Operation
from raycons.verify.models.contract import SEVERAL, Model
from raycons.verify.order import RealTimeOrder


class UnknownOperations:
    """Groups of operations that differ only in their call times, and how many are placed."""

    def __init__(self, ops: Sequence[Operation], order: RealTimeOrder, model: Model) -> None:
        self._opens = order.opens
        groups: dict[Hashable, list[int]] = {}
        for number in order.unknown:
            op = ops[number]
            if not model.only_reads(op):
                # An operation that must also wait for its predecessor is in a group of its own.
                alone = number if number in order.predecessor else None
                key = hashable((op.op, op.key, op.value, op.old, alone))
                groups.setdefault(key, []).append(number)
        self._groups = list(groups.values())  # by the call of their first operation
        self._group_of = {op: place for place, group in enumerate(self._groups) for op in group}
        self._used = [0] * len(self._groups)
        self._unused = DancingLinks(range(len(self._groups)), len(self._groups))
        firsts = [ops[group[0]] for group in self._groups]
        self._requires = [hashable(model.requires(op)) for op in firsts]
        results = [hashable(model.leads_to(op)) for op in firsts]
        self._leading_to = group_by(range(len(firsts)), results.__getitem__)
        self._is_indexed = SEVERAL not in self._leading_to

    def __contains__(self, op: int) -> bool:
        return op in self._group_of

    def __bool__(self) -> bool:
        return bool(self._groups)

    def all(self, position: int) -> Iterator[int]:
        """The first operation left in each group, if real time allows it at `position`."""
        for place in self._unused:
            if self._opens[self._groups[place][0]] > position:
                break
            yield from self._first(place, position)

    def leading_to(self, wanted: set[Hashable], position: int) -> Iterator[int]:
        """Those of `all` that lead to one of the states, directly or through others."""
        if not self._is_indexed:
            yield from self.all(position)
            return
        reached = set(wanted)
        ahead = list(wanted)
        while ahead:
            for place in self._leading_to.get(ahead.pop(), ()):
                for op in self._first(place, position):
                    required = self._requires[place]
                    if required is not SEVERAL and required not in reached:
                        reached.add(required)
                        ahead.append(required)
                    yield op

    def _first(self, place: int, position: int) -> Iterator[int]:
        group, used = self._groups[place], self._used[place]
        if used < len(group) and self._opens[group[used]] <= position:
            yield group[used]

    def remove(self, op: int) -> None:
        """Place an operation, which was the first one left in its group."""
        place = self._group_of[op]
        self._used[place] += 1
        if self._used[place] == len(self._groups[place]):
            self._unused.remove(place)

    def restore(self, op: int) -> None:
        """Undo the last `remove` that is not undone yet, which must have been of this operation."""
        place = self._group_of[op]
        if self._used[place] == len(self._groups[place]):
            self._unused.restore(place)
        self._used[place] -= 1


def hashable(state: Any) -> Hashable:
    """The state, or a hashable equivalent if it consists of lists, dicts or sets.

    >>> hashable([1, {"a": 2}]) == hashable([1, {"a": 2}])
    True

    Raises:
        BadArgument: it contains anything else that cannot be hashed.
    """
    try:
        hash(state)
    except TypeError:
        return _freeze(state)
    return state  # type: ignore[no-any-return]


def _freeze(state: Any) -> Hashable:
    match state:
        case list() | tuple():
            return type(state), tuple(hashable(item) for item in state)
        case dict():
            return dict, frozenset((key, hashable(value)) for key, value in state.items())
        case set():
            return set, frozenset(state)
        case _:
            raise BadArgument(
                f"a model's state must be hashable, and {type(state).__name__} is not:"
                " make it a frozen dataclass, or a tuple"
            )
