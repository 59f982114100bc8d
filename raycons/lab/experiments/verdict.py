"""Decides whether an experiment has shown something that consensus must prevent."""

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate
from typing import NamedTuple

from raycons import verify
from raycons.lab.experiments.calls import Call, history_of
from raycons.lab.experiments.contract import SafetyViolation
from raycons.util.grouping import group_by
from raycons.verify.explanation import explain, headline, timeline
from raycons.verify.history import Operation

NOT_LINEARIZABLE = "The clients' history is not linearizable."
UNIQUE_VALUES = "No other operation writes these values."
INCONCLUSIVE = "inconclusive"  # in place of an invariant


@dataclass(frozen=True)
class Verdict:
    """The result of `Experiment.check`. It is true if something was checked, and all of it held."""

    invariant: str | None
    """The first property that was violated, such as "leader completeness", or None. It is
    "inconclusive" if the run could not have shown a violation."""
    linearizable: bool
    """Whether the clients' history is linearizable. They may not have seen a violation yet."""
    explanation: str
    """What happened, in plain words."""
    remarks: tuple[str, ...] = ()
    """What looks wrong with your class or `Scenario`, but does not change the verdict."""

    def __bool__(self) -> bool:
        return self.invariant is None

    def __repr__(self) -> str:
        return "\n".join([self.explanation, *(f"Remark: {each}" for each in self.remarks)])


def judge(
    calls: list[Call],
    violations: Sequence[SafetyViolation],
    timeout_s: float,
    *,
    saw_commits: bool = False,
) -> Verdict:
    """Check the history. Raises TimeoutError if that takes too long.

    `saw_commits` says whether the search for `violations` had any commits to compare.
    """
    operations = history_of(calls)
    has_only_puts = all(each.op in ("get", "put") for each in operations)
    suspects = find_conflict(operations) if has_only_puts else operations
    history = verify.check(suspects, timeout=timeout_s)
    if history.answer == "undecided" and not violations:
        raise TimeoutError(f"the history was not checked within {timeout_s:g} s; raise timeout=")
    anomaly = history.violation
    if violations:  # later ones are consequences of the first
        seen = "" if anomaly is None else f" {NOT_LINEARIZABLE}"
        return Verdict(violations[0].invariant, anomaly is None, violations[0].explanation + seen)
    if anomaly is not None:
        lines = explain(anomaly)
        if has_only_puts:  # the checker saw only the suspects, so its states may never have held
            count = sum(each.key == anomaly.impossible.key for each in operations)
            ops = tuple(sorted(suspects, key=lambda each: each.call))
            anomaly = replace(anomaly, operations=ops, labels=(), of=count)
            lines = [headline(anomaly), "", *timeline(anomaly), "", UNIQUE_VALUES]
        return Verdict("linearizability", False, "\n".join([NOT_LINEARIZABLE, *lines]))
    if any(call.ok and call.op in ("get", "cas") for call in calls):
        return Verdict(
            None, True, f"The history of {len(operations):,} operations is linearizable."
        )
    lack = "there were no client operations to check"
    if any(call.ok for call in calls):
        lack = "the history has no reads that could show a lost write"
    if saw_commits:
        return Verdict(None, True, f"The members' commits agree, but {lack}.")
    advice = "Run it with clients and a read_share above 0."
    return Verdict(INCONCLUSIVE, True, f"Nothing was checked: {lack}. {advice}")


class _Zone(NamedTuple):
    first_return: float
    last_call: float
    operations: list[Operation]  # the put, and those with these two times


def find_conflict(history: Iterable[Operation]) -> list[Operation]:
    """A few operations that no order explains; none if the history is linearizable.

    This checks puts of unique values, and gets, without a search (Gibbons and Korach, 1997). A
    general checker needs exponential time for many concurrent operations on one key. Here each get
    names its put, so the operations with one value are adjacent in any linearization. They cover
    the zone from their first return to their last call. The history is linearizable unless a get
    precedes its put, or two values must each come before the other.
    """
    groups = group_by(history, lambda it: (it.key, it.value if it.op == "put" else it.out))
    zones: dict[str, list[_Zone]] = defaultdict(list)
    for (key, value), group in groups.items():
        first, last = min(group, key=_returned), max(group, key=lambda each: each.call)
        puts = [each for each in group if each.op == "put"]
        if value is None:  # the key is absent from the start
            zones[key].append(_Zone(-math.inf, last.call, [last]))
        elif not puts or _returned(first) < puts[0].call:
            return [first, *puts]
        else:
            decisive = list(dict.fromkeys([*puts, first, last]))
            zones[key].append(_Zone(_returned(first), last.call, decisive))
    return next(filter(None, map(_find_overlap, zones.values())), [])


def _called_later(a: _Zone, b: _Zone) -> _Zone:
    return a if a.last_call >= b.last_call else b


def _find_overlap(zones: list[_Zone]) -> list[Operation]:
    zones.sort(key=lambda zone: zone.first_return)
    returns = [zone.first_return for zone in zones]
    latest = list(accumulate(zones, _called_later))
    for place, zone in enumerate(zones):
        preceding = bisect_left(returns, zone.last_call, hi=place)
        if preceding and latest[preceding - 1].last_call > zone.first_return:
            return latest[preceding - 1].operations + zone.operations
    return []


def _returned(operation: Operation) -> float:
    return math.inf if operation.returned is None else operation.returned
