"""What all orders of events show of an atomic commit protocol: who is blocked, and what breaks."""

import msgspec

from raycons.charts.chart import Chart
from raycons.charts.events import Event, Kind
from raycons.selftest.atomic_commit.contract import COORDINATOR, ActorName, TransactionState
from raycons.selftest.atomic_commit.state_space import (
    CommitState,
    CommitStateSpace,
    PartitionState,
)
from raycons.selftest.model_checking.charts import events_of
from raycons.selftest.model_checking.explorer import (
    MAX_STATES,
    StepPath,
    build_state_graph,
    find_path,
)


class Verdict(msgspec.Struct, frozen=True):
    """The result of all orders of events with one kind of failure."""

    failure: str
    states: int  # that differ in more than the names of actors
    transitions: int
    depth: int  # the most steps from the first state to another
    blocked: list[ActorName]  # the participants that can never decide, in the nearest such state
    broken: str | None  # who has decided differently, in the nearest such state
    story: list[str]  # the steps to the broken or blocked state; if there is none, how all decide

    @property
    def summary(self) -> str:
        """The verdict in a few words."""
        if self.broken is not None:
            return self.broken
        return f"{' and '.join(self.blocked)} can never decide" if self.blocked else "all decide"


def check_all_states(failure: str, scope: CommitStateSpace, most: int = MAX_STATES) -> Verdict:
    """Visit all states of a scope.

    A participant is blocked if it has not crashed and can never decide, even if from now on every
    message arrives that still can, and nothing else fails.

    Raises BadArgument if there are more than `most` states.
    """
    seen = build_state_graph(scope, lambda state: not undecided_participants(scope, state), most)
    broken, blocked, end = None, [], None
    if seen.broken:
        end = path_to(scope, seen.broken[0])
        broken = scope.violation(end.end)
    for state in seen.dead_ends:
        blocked = blocked_participants(scope, state)
        if blocked:
            nearest = path_to(scope, state)
            blocked = blocked_participants(scope, nearest.end)
            end = end or nearest
            break
    story = (end or example_execution(scope)).story
    found = seen.found
    return Verdict(failure, found.states, found.transitions, found.depth, blocked, broken, story)


def undecided_participants(scope: CommitStateSpace, state: CommitState) -> list[ActorName]:
    """The participants that have neither crashed nor decided."""
    return [
        name
        for name in scope.participants
        if name not in state.crashed and not scope.stage(state, name).is_final
    ]


def blocked_participants(scope: CommitStateSpace, state: CommitState) -> list[ActorName]:
    """The participants that can never decide."""

    def can_decide(name: ActorName) -> bool:
        return find_path(scope, state, lambda later: scope.stage(later, name).is_final) is not None

    return [name for name in undecided_participants(scope, state) if not can_decide(name)]


def path_to(scope: CommitStateSpace, state: CommitState) -> StepPath[CommitState]:
    """The shortest way to a state, or to one that differs only in names."""
    key = scope.key(state)
    found = find_path(scope, scope.initial(), lambda each: scope.key(each) == key)
    assert found is not None
    return found


def example_execution(scope: CommitStateSpace) -> StepPath[CommitState]:
    """How all decide after the failure that is worst for two-phase commit; they commit if they can.

    With a crash: the coordinator crashes when all participants are prepared, and if there is a
    partition, too, one of them is cut off. With a partition alone: a participant has committed
    while another one is cut off, prepared, and takes over.
    """

    def failed(state: CommitState) -> bool:
        stages = {scope.stage(state, name) for name in scope.participants}
        if scope.faults.cut_off and state.network is not PartitionState.CUT:
            return False
        if scope.faults.crashes:
            return COORDINATOR in state.crashed and stages == {TransactionState.PREPARED}
        return state.takeovers > 0 and stages == {
            TransactionState.PREPARED,
            TransactionState.COMMITTED,
        }

    def all_committed(state: CommitState) -> bool:
        return all(
            scope.stage(state, name) is TransactionState.COMMITTED for name in scope.participants
        )

    def all_decided(state: CommitState) -> bool:
        return not undecided_participants(scope, state)

    start = scope.initial()
    found = find_path(scope, start, failed, all_committed) or find_path(
        scope, start, failed, all_decided
    )
    assert found is not None, "nobody is blocked, so all can decide"
    return found


def chart_of(verdict: Verdict, scope: CommitStateSpace, title: str) -> Chart:
    """The story of a verdict."""
    events = events_of(verdict.story, scope, scope.decisions_between)
    if verdict.broken is None:
        last_s = events[-1].at_s
        events += (Event(last_s, name, Kind.CHOSEN, "blocked") for name in verdict.blocked)
    present = {event.actor for event in events}
    return Chart(events, [name for name in scope.actors if name in present], title)
