"""What `explore` can answer beyond "is any state broken?".

- `build_state_graph` visits all states, and finds those from which a goal can no longer be reached.
- `find_path` finds the shortest steps through some moments, in their order.

Both hand the explorer a scope that watches what it visits.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import NamedTuple

from raycons.selftest.model_checking.explorer import Exploration, StateSpace, explore


class StateGraph[State](NamedTuple):
    """All states of a scope."""

    found: Exploration  # its counts
    broken: list[State]  # those in which something is wrong, the nearest first
    dead_ends: list[State]  # those from which the goal cannot be reached, the nearest first


def build_state_graph[State](
    scope: StateSpace[State], goal: Callable[[State], bool], most: int = 5_000_000
) -> StateGraph[State]:
    """Visit all states, also those behind a broken one.

    Raises BadArgument if there are more than `most`.
    """
    watched = _RecordingStateSpace(scope)
    found = explore(watched, most)
    waiting = [key for key, state in watched.states.items() if goal(state)]
    alive = set(waiting)
    while waiting:
        before = [key for key in watched.before[waiting.pop()] if key not in alive]
        alive.update(before)
        waiting += before
    return StateGraph(
        found,
        [state for state in watched.states.values() if scope.violation(state) is not None],
        [state for key, state in watched.states.items() if key not in alive],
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
        search = _GoalStateSpace(scope, start, moment)
        found = explore(search)
        if found.broken is None:
            return None
        story += found.story
        start = search.reached
    return StepPath(story, start)


class _RecordingStateSpace[State]:
    """A scope that records its states, and which of them leads to which."""

    def __init__(self, scope: StateSpace[State]) -> None:
        self.initial = scope.initial
        self._scope = scope
        self._latest: tuple[State, Hashable] | None = None  # `explore` asks for each key again
        self.states: dict[Hashable, State] = {}
        self.before: dict[Hashable, list[Hashable]] = {}

    def successors(self, state: State) -> Iterator[tuple[str, State]]:
        before = self.key(state)
        self.states[before] = state
        self.before.setdefault(before, [])
        for what, after in self._scope.successors(state):
            self.before.setdefault(self.key(after), []).append(before)
            yield what, after

    def key(self, state: State) -> Hashable:
        if self._latest is None or self._latest[0] is not state:
            self._latest = state, self._scope.key(state)
        return self._latest[1]

    def violation(self, state: State) -> str | None:
        return None


class _GoalStateSpace[State]:
    """A scope with another beginning, in which the state that is searched for counts as broken."""

    def __init__(
        self, scope: StateSpace[State], start: State, wanted: Callable[[State], bool]
    ) -> None:
        self.key = scope.key
        self.successors: Callable[[State], Iterable[tuple[str, State]]] = scope.successors
        self.reached = start
        self._wanted = wanted

    def initial(self) -> State:
        return self.reached

    def violation(self, state: State) -> str | None:
        if not self._wanted(state):
            return None
        self.reached = state
        return "reached"
