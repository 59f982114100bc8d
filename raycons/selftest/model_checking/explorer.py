"""Exhaustive search of a small scope: all orders of events, with all losses of messages.

The simulator samples the runs of large groups; the explorer covers all runs of a very small one.
The search is breadth-first, so the counterexample that it finds is as short as possible.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import NamedTuple, Protocol

import msgspec

from raycons.errors import BadArgument

MAX_STATES = 5_000_000


class StateSpace[State](Protocol):
    """The state space to explore."""

    def initial(self) -> State:
        """The first state."""

    def successors(self, state: State) -> Iterable[tuple[str, State]]:
        """Each possible next step, in words, with the state that it leads to."""

    def key(self, state: State) -> Hashable:
        """Identifies the state; states with equal keys differ only in the names of actors."""

    def violation(self, state: State) -> str | None:
        """What is wrong in this state; None if nothing is."""


class Exploration(msgspec.Struct, frozen=True):
    """The result of an exploration. `broken` is None if nothing was wrong in any state."""

    states: int  # with different keys
    transitions: int
    depth: int  # the most steps from the first state to another
    broken: str | None
    story: list[str]  # the shortest path to the broken state


class _Search[State]:
    """Yields each state that can be reached, with its key, the nearest first."""

    def __init__(self, scope: StateSpace[State], start: State, most: int = MAX_STATES) -> None:
        self.predecessors: dict[Hashable, list[Hashable]] | None = None  # recorded if set
        self._scope, self._start, self._most = scope, start, most
        self._before: dict[Hashable, tuple[Hashable, str] | None] = {scope.key(start): None}
        self._transitions = self._depth = 0

    def __iter__(self) -> Iterator[tuple[Hashable, State]]:
        scope, most, before, predecessors = self._scope, self._most, self._before, self.predecessors
        waiting = deque([(self._start, scope.key(self._start), 0)])
        while waiting:
            state, key, self._depth = waiting.popleft()
            yield key, state
            for what, after in scope.successors(state):
                self._transitions += 1
                key_after = scope.key(after)
                if predecessors is not None:
                    predecessors[key_after].append(key)
                if key_after not in before:
                    if len(before) >= most:
                        raise BadArgument(f"more than {most:,} states: choose a smaller scope")
                    before[key_after] = key, what
                    waiting.append((after, key_after, self._depth + 1))

    def steps_to(self, key: Hashable) -> list[str]:
        told = []
        while (step := self._before[key]) is not None:
            key, what = step
            told.append(what)
        return told[::-1]

    def result(self, broken: str | None, story: list[str]) -> Exploration:
        """The counts so far."""
        return Exploration(len(self._before), self._transitions, self._depth, broken, story)


def explore[State](scope: StateSpace[State], most: int = MAX_STATES) -> Exploration:
    """Visit all states that can be reached.

    Raises BadArgument if there are more than `most`: the scope is too large.
    """
    search = _Search(scope, scope.initial(), most)
    for key, state in search:
        if (broken := scope.violation(state)) is not None:
            return search.result(broken, search.steps_to(key))
    return search.result(None, [])


class StateGraph[State](NamedTuple):
    """All states of a scope."""

    found: Exploration  # its counts
    broken: list[State]  # those in which something is wrong, the nearest first
    dead_ends: list[State]  # those from which the goal cannot be reached, the nearest first


def build_state_graph[State](
    scope: StateSpace[State], goal: Callable[[State], bool], most: int = MAX_STATES
) -> StateGraph[State]:
    """Visit all states, also those behind a broken one.

    Raises BadArgument if there are more than `most`.
    """
    search = _Search(scope, scope.initial(), most)
    search.predecessors = defaultdict(list)
    states = dict(search)
    waiting = [key for key, state in states.items() if goal(state)]
    alive = set(waiting)
    while waiting:
        before = [key for key in search.predecessors[waiting.pop()] if key not in alive]
        alive.update(before)
        waiting += before
    return StateGraph(
        search.result(None, []),
        [state for state in states.values() if scope.violation(state) is not None],
        [state for key, state in states.items() if key not in alive],
    )


class StepPath[State](NamedTuple):
    """Steps that lead somewhere."""

    story: list[str]
    end: State


def find_path[State](
    scope: StateSpace[State], start: State, *moments: Callable[[State], bool]
) -> StepPath[State] | None:
    """The steps to the nearest state of the first moment, from there to the second, and so on.

    None if one of them cannot be reached.
    """
    story: list[str] = []
    for moment in moments:
        search = _Search(scope, start)
        reached = next(((key, state) for key, state in search if moment(state)), None)
        if reached is None:
            return None
        key, start = reached
        story += search.steps_to(key)
    return StepPath(story, start)


# --- small states ---------------------------------------------------------------------------------


class Interner[T: Hashable]:
    """Numbers values in the order in which they first appear."""

    def __init__(self) -> None:
        self.values: list[T] = []
        self._known: dict[T, int] = {}

    def intern(self, value: T) -> int:
        number = self._known.get(value)
        if number is None:
            number = self._known[value] = len(self.values)
            self.values.append(value)
        return number


def set_bits(mask: int) -> Iterator[int]:
    """The numbers of the bits that are set, from the lowest.

    >>> list(set_bits(0b1101))
    [0, 2, 3]
    """
    while mask:
        lowest = mask & -mask
        mask ^= lowest
        yield lowest.bit_length() - 1
