"""Puts the calls and queries of an experiment into the order of the log.

Each outcome names its place, so linearizability needs no search: this order must respect real time,
and a plain instance must return the same results in it.
"""

import math
from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate
from typing import NamedTuple

from raycons.lab.experiments.calls import MethodCall
from raycons.lab.experiments.objects.reports import TIMER, AppliedCall, CopyState, ObjectReports
from raycons.runtime.objects.saving.comparison import ADVICE
from raycons.runtime.state_machines.kv.objects import RunTimer


class Finding(Exception):
    """A violated property, and what has happened."""

    def __init__(self, invariant: str, explanation: str) -> None:
        self.invariant, self.explanation = invariant, explanation


class Step(NamedTuple):
    """A call, a timer, a query, or the comparison of a member's copy."""

    id: int  # of the call, or of the last call before it
    time_us: int
    what: MethodCall | CopyState
    stamp: bytes = b""

    @property
    def place(self) -> tuple[int, bool]:
        return self.id, not (isinstance(self.what, MethodCall) and self.what.is_write)


Describe = Callable[[MethodCall], str]


def log_order(
    calls: Sequence[MethodCall], reports: ObjectReports, describe: Describe
) -> list[Step]:
    """The steps in order. Raises Finding if they have none, or if it contradicts real time."""
    applied = {each for each in reports.applied if each.number < len(calls)}
    steps = [Step(copy.id, 0, copy) for copy in reports.copies if not copy.divergence]
    for number, call in enumerate(calls):
        if call.ok and (outcome := call.outcome) and ADVICE not in outcome.text:  # not stopped
            if call.is_write:
                applied.add(AppliedCall(outcome.id, outcome.time_us, number, outcome.stamp))
            else:
                steps.append(Step(outcome.id, outcome.time_us, call, outcome.stamp))
    by_id: dict[int, int] = {}
    numbers: set[int] = set()
    for id, time_us, number, stamp in sorted(applied):
        if number == TIMER:
            timer = MethodCall(0, -math.inf, "call", "a timer", request=RunTimer())
            steps.append(Step(id, time_us, timer, stamp))
            continue
        call = calls[number]
        if by_id.setdefault(id, number) != number:
            other = describe(calls[by_id[id]])
            raise Finding("agreement", f"{other} and {describe(call)} have one place in the log.")
        if number in numbers:
            raise Finding("exactly once", f"{describe(call)} was applied twice.")
        if call.had_no_effect:
            explanation = f"{describe(call)} was applied, although it raised {call.error}."
            raise Finding("linearizability", explanation)
        numbers.add(number)
        steps.append(Step(id, time_us, call, stamp))
    steps.sort(key=lambda step: step.place)
    _check_real_time(steps, describe)
    return steps


def _check_real_time(steps: Iterable[Step], describe: Describe) -> None:
    calls = [(step.place, step.what) for step in steps if isinstance(step.what, MethodCall)]
    ended = sorted((call.end_s or 0.0, n) for n, (_, call) in enumerate(calls) if call.ok)
    ends_s = [end_s for end_s, _ in ended]
    latest = [calls[n] for n in accumulate((n for _, n in ended), max)]  # in the order
    for place, call in calls:
        if (before := bisect_right(ends_s, call.start_s)) and latest[before - 1][0] > place:
            raise Finding(
                "linearizability",
                f"{describe(call)} began after {describe(latest[before - 1][1])} had returned, "
                "but saw an earlier state.",
            )


def without_gaps(steps: list[Step], first_revision: int) -> list[Step]:
    """The steps before the first call that nobody has reported. Each call takes one revision.

    On Ray, a member may apply a call just before it is killed, and its client may still be waiting.
    """
    revision, complete = first_revision, 0
    for position, step in enumerate(steps, 1):
        revision += not step.place[1]
        what = step.what
        seen = what if isinstance(what, CopyState) else what.outcome
        if seen is not None and seen.revision > revision:
            return steps[:complete]
        complete = complete if seen is None else position
    return steps
