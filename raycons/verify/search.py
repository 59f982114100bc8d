"""Searches for an order of operations that explains the answers that clients received.

Wing and Gong 1993: at each point, try every operation that real time allows to be next and whose
answer agrees with the model; backtrack if none is left. Lowe 2017 ("Testing for linearizability",
section 3) adds a cache of visited points: what was linearized, and the state. Here a point is
(position, taken, state), see `raycons.verify.order`. The list of calls, from which an operation is
removed while it is linearized, is Lowe's.

Four rules prune the tree. A *completion* is an order of the remaining operations that explains
them; operations of unknown outcome may be missing in it.

1. **Reads at once.** If a read is possible, it is linearized, and nothing else is tried. A
   completion that contains this read later remains valid if the read moves to this point: its
   answer is correct here, it changes nothing for the operations that it overtakes, and
   real time does not require any of them to precede it.
2. **Equal operations are interchangeable.** If unknown operations differ only in the times of their
   calls, only the one called first is tried. If a completion has another one before it, exchanging
   the two changes no state. Real time allows this, because an unknown operation has no deadline.
3. **An unknown operation is placed directly before one that needs it.** Let the unknown operation u
   change the state from s to s', and let x be the next operation. If x is possible in s and results
   in the same state from s as from s', the completion is also valid without u. If x is a read that
   is possible in s, rule 1 linearized it before u. So x is tried after u only if x is impossible in
   s or results in another state. An explanation never ends with u, and u is never tried if s' = s.
   For this check, a point whose last operation is unknown stores s as `before`.
4. **Unknown reads are left out**, because they may be missing in every completion.

The rules can be combined, because every completion can be changed to one that follows all of them.
Go through it from its start. If rule 1 requires a read at a point, move the read there. If rule 3
rejects an unknown operation, remove it and continue at the point before it. If rule 2 prefers an
equal operation, exchange the two. Each step settles one position or shortens the completion, so
this ends.

The cache ignores `before`. Points that differ only in `before` have the same completions, so only
the first one is searched. Rule 3 may reject an operation x there. But then x is possible at the
point before u, and the search visits that point as well.
"""

from collections.abc import Callable, Hashable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from raycons.verify.dancing_links import DancingLinks
from raycons.verify.history import Operation
from raycons.verify.models.contract import IMPOSSIBLE, SEVERAL, Model
from raycons.verify.order import RealTimeOrder
from raycons.verify.unknowns import UnknownOperations, hashable

CLOCK_CHECK_INTERVAL = 256  # turns
_NO_MORE = -1
_NOTHING: Final = object()  # `before`, if the outcome of the last operation is known


class SearchTimeout(Exception):
    """The deadline passed before there was an answer."""


class Path(NamedTuple):
    """The linearized operations, the last first."""

    op: int
    earlier: Path | None


class SearchState(NamedTuple):
    """The state of a linearization."""

    position: int  # the number of returns that were passed
    taken: int  # the bits of the operations linearized ahead of it
    state: Any
    before: Any  # the state before the last operation, if its outcome is unknown (rule 3)


class StackFrame(NamedTuple):
    """A point of the current path, with the options not tried yet."""

    point: SearchState
    path: Path | None
    options: Iterator[tuple[int, Any]]  # an operation, and the state after it


class LinearizationSearch:
    """One search through the simplified `ops` of one object, from the state `start`.

    `late` returns whether the time is up.
    """

    def __init__(
        self, ops: Sequence[Operation], model: Model, start: Any, late: Callable[[], bool]
    ) -> None:
        self.order = RealTimeOrder(ops)
        self.ops = ops
        self._step = model.stepping(ops)
        self._late = late
        self._reads = [model.only_reads(op) for op in ops]
        self._waiting = DancingLinks(self.order.known, len(ops))  # not linearized; by their call
        self._unknowns = UnknownOperations(ops, self.order, model)
        self._requires = [hashable(model.requires(op)) for op in ops]
        self._leads_elsewhere = [model.leads_to(op) is SEVERAL for op in ops]
        point = SearchState(0, 0, start, _NOTHING)
        self._best = StackFrame(point, None, self._options(point))
        self._frames = [self._best]
        self._seen = {_cache_key(point)}

    @property
    def position(self) -> int:
        """The number of returns that the longest explanation so far covers."""
        return self._best.point.position

    @property
    def stuck_at(self) -> int:
        """The time of the first return that it does not cover."""
        return self.ops[self.order.by_return[self.position]].returned or 0

    def run(self, patience: int | None = None) -> bool | None:
        """Search until an order explains all responses (True), or no option is left (False).

        Args:
            patience: return None after this many points without progress; the next call continues.

        Raises:
            SearchTimeout: the deadline has passed.
        """
        last = len(self.order.by_return)
        frames, seen = self._frames, self._seen
        limit = len(seen) + patience if patience is not None else None
        turns = 0
        while frames and self.position < last:
            turns += 1
            if not turns % CLOCK_CHECK_INTERVAL and self._late():
                raise SearchTimeout
            frame = frames[-1]
            op, state = next(frame.options, (_NO_MORE, None))
            if op == _NO_MORE:
                frames.pop()
                if frame.path is not None:
                    self._restore(frame.path.op)
                continue
            point = self._next_state(frame.point, op, state)
            memory = _cache_key(point)
            if memory in seen:
                continue
            seen.add(memory)
            self._remove(op)
            options = self._options(point)
            frames.append(StackFrame(point, Path(op, frame.path), options))
            if point.position > self.position:
                self._best = frames[-1]
                limit = len(seen) + patience if patience is not None else None
            if limit is not None and len(seen) > limit:
                return None
        return self.position == last

    def longest_order(self) -> list[int]:
        """The indexes of operations, in an order that explains the first `position` returns."""
        ops: list[int] = []
        path = self._best.path
        while path is not None:
            ops.append(path.op)
            path = path.earlier
        return ops[::-1]

    # --- one point --------------------------------------------------------------------------------

    def _options(self, at: SearchState) -> Iterator[tuple[int, Any]]:
        step, ops = self._step, self.ops
        known = self._candidates(at)
        for op in known:
            if self._reads[op]:
                state = step(at.state, ops[op])
                if state is not IMPOSSIBLE:
                    yield op, state  # rule 1
                    return
        for op in known:
            if not self._reads[op]:
                state = step(at.state, ops[op])
                if state is not IMPOSSIBLE and self._needs_before(at, op, state):
                    yield op, state
        for op in self._enabling_unknowns(at, known) if self._unknowns else ():
            if not self._is_held_back(op, at):
                state = step(at.state, ops[op])
                if state is IMPOSSIBLE or state == at.state:
                    continue
                if self._needs_before(at, op, state):
                    yield op, state

    def _enabling_unknowns(self, at: SearchState, known: Sequence[int]) -> Iterator[int]:
        """The unknown operations that one of the `known` operations may need before it.

        By rule 3, each sequence of unknown operations is followed by a known one that needs the
        last of them. So if the required states of all known operations are fixed, this returns only
        unknown operations that lead to these states.
        """
        wanted: set[Hashable] = set()
        for op in known:
            if self._requires[op] is not SEVERAL:
                wanted.add(self._requires[op])
            elif self._step(at.state, self.ops[op]) is IMPOSSIBLE or (
                self._leads_elsewhere[op] and not self._reads[op]
            ):
                return self._unknowns.all(at.position)
        return self._unknowns.leading_to(wanted, at.position)

    def _candidates(self, at: SearchState) -> list[int]:
        """The known operations that real time allows to be next."""
        opens, position = self.order.opens, at.position
        found: list[int] = []
        for op in self._waiting:
            if opens[op] > position:
                break
            if not self._is_held_back(op, at):
                found.append(op)
        return found

    def _is_held_back(self, op: int, at: SearchState) -> bool:
        """Whether it must wait for an operation of its client that returned at the same instant."""
        order = self.order
        earlier = order.predecessor.get(op)
        if earlier is None or order.rank[earlier] < at.position:
            return False
        return not at.taken & order.bit[earlier]

    def _needs_before(self, at: SearchState, op: int, state: Any) -> bool:
        """Rule 3, if the last operation has an unknown outcome; otherwise true."""
        if at.before is _NOTHING:
            return True
        without = self._step(at.before, self.ops[op])
        return without is IMPOSSIBLE or bool(without != state)

    def _next_state(self, at: SearchState, op: int, state: Any) -> SearchState:
        taken = at.taken | self.order.bit[op]
        if op in self._unknowns:
            return SearchState(at.position, taken, state, at.state)
        return SearchState(*self.order.advance(at.position, taken), state, _NOTHING)

    def _remove(self, op: int) -> None:
        (self._unknowns if op in self._unknowns else self._waiting).remove(op)

    def _restore(self, op: int) -> None:
        (self._unknowns if op in self._unknowns else self._waiting).restore(op)


def _cache_key(point: SearchState) -> Hashable:
    return point.position, point.taken, hashable(point.state)
