"""Exhaustive search of a small scope: all orders of events, with all losses of messages.

The simulator samples the runs of large groups; the explorer covers all runs of a very small one.
The search is breadth-first, so the counterexample that it finds is as short as possible.
"""

from collections import deque
from collections.abc import Hashable, Iterable
from typing import Protocol

import msgspec

from raycons.errors import BadArgument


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


def explore[State](scope: StateSpace[State], most: int = 5_000_000) -> Exploration:
    """Visit all states that can be reached.

    Raises BadArgument if there are more than `most`: the scope is too large.
    """
    first = scope.initial()
    key = scope.key(first)
    before: dict[Hashable, tuple[Hashable, str] | None] = {key: None}
    waiting = deque([(first, key, 0)])
    transitions = depth = 0
    while waiting:
        state, key, depth = waiting.popleft()
        broken = scope.violation(state)
        if broken is not None:
            return Exploration(len(before), transitions, depth, broken, _path_to(before, key))
        for what, after in scope.successors(state):
            transitions += 1
            key_after = scope.key(after)
            if key_after not in before:
                if len(before) >= most:
                    raise BadArgument(f"more than {most:,} states: choose a smaller scope")
                before[key_after] = key, what
                waiting.append((after, key_after, depth + 1))
    return Exploration(len(before), transitions, depth, None, [])


def _path_to(before: dict[Hashable, tuple[Hashable, str] | None], key: Hashable) -> list[str]:
    """The steps that led to a state."""
    told = []
    while (step := before[key]) is not None:
        key, what = step
        told.append(what)
    return told[::-1]
