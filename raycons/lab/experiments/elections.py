"""Splits each election into phases, from the members' roles and the clients' operations.

The winner's clock times the election, and the clients' clock the whole failover. Only the split of
the remainder between the first and the last phase depends on the offset between the two.
"""

import enum
import math
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from raycons.charts.events import Event, Kind
from raycons.config import RaftSettings
from raycons.lab.bench.measures import CAMPAIGNING, failover_phases
from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.saved import Setup
from raycons.lab.experiments.steps import Change, InjectedFault
from raycons.lab.experiments.terms import term_value
from raycons.runtime.member.protocol import ReadLevel
from raycons.trace.elections import Election, elections

MIN_HARMFUL_LOSS = 0.02  # a leader judges a link by its last 50 heartbeats


class ElectionRow(NamedTuple):
    """One election; see `Experiment.elections`."""

    term: int | str
    start_s: float
    candidates: tuple[str, ...]
    leader: str | None
    cause: str | None = None
    detection_ms: float = math.nan
    election_ms: float = math.nan
    first_commit_ms: float = math.nan
    failover_ms: float = math.nan


def election_rows(
    events: Sequence[Event], faults: Sequence[InjectedFault], calls: Sequence[Call], setup: Setup
) -> list[ElectionRow]:
    """All elections, in the order of their start."""
    roles, distances_s = [event for event in events if event.kind is Kind.ROLE], setup.distances_s
    held = elections(roles, is_complete=True)
    wins_s = [-math.inf, *sorted(one.began_s + one.took_s for one in held if one.leader), math.inf]
    answers = sorted(  # those that need a leader
        (call.end_s, call.start_s, call.client % len(distances_s))
        for call in calls
        if call.end_s and call.ok and call.level is ReadLevel.LINEARIZABLE
    )
    leaders = {one.began_s + one.took_s: one.leader for one in held if one.leader}
    first_leader = next((event.actor for event in roles if event.role == "leader"), "")
    finder, rows = _CauseFinder(setup.arguments), []
    for one in held:
        row = ElectionRow(term_value(one.term), one.began_s, one.candidates, one.leader or None)
        if one.leader:
            won_s = one.began_s + one.took_s
            place = bisect_right(wins_s, won_s)
            previous_s, next_s = wins_s[place - 2], wins_s[place]
            recent = [fault for fault in faults if previous_s <= fault.start_s <= one.began_s]
            last = answers[: bisect_right(answers, (one.began_s,))][-1:]
            old_leader = leaders.get(previous_s, first_leader)
            find = partial(finder.find, leader=old_leader, served_s=last[0][1] if last else None)
            deposed_s = _stepped_down_s(old_leader, roles, one.began_s)
            cause = find([fault for fault in recent if fault.start_s <= deposed_s]) or find(recent)
            fault_s = cause.start_s if cause else math.nan
            term = answers[bisect_right(answers, (won_s,)) : bisect_right(answers, (next_s,))]
            # A distant client can still receive the old leader's last answers.
            fresh = (at for at, _, n in term if at >= won_s + distances_s[n].get(one.leader, 0.0))
            served_s = next(fresh, math.nan)
            phases = failover_phases(fault_s, _campaigns_s(one, roles, cause), won_s, served_s)
            row = row._replace(
                cause=cause.text if cause else None,
                detection_ms=1e3 * phases.detection,
                election_ms=1e3 * phases.election,
                first_commit_ms=1e3 * phases.first_commit,
                failover_ms=1e3 * (served_s - fault_s),
            )
        rows.append(row)
    return rows


def _stepped_down_s(leader: str, roles: Sequence[Event], until_s: float) -> float:
    """When a member last gave up its leadership; `until_s` if it has not by then."""
    for event in reversed(roles):
        if event.actor == leader and event.at_s <= until_s:
            if event.role == "leader":
                break
            until_s = event.at_s
    return until_s


def _campaigns_s(won: Election, roles: Sequence[Event], cause: InjectedFault | None) -> list[float]:
    """When the winner campaigned; without a fault, only when its last try began."""
    own = [
        event
        for event in roles
        if event.actor == won.leader and event.at_s <= won.began_s + won.took_s
        if event.role in CAMPAIGNING
    ] or [Event(won.began_s, won.leader, Kind.ROLE)]
    if cause is None:
        own = [next((event for event in own[-2:] if event.role == "pre-candidate"), own[-1])]
    return [event.at_s for event in own]


class Severity(enum.IntEnum):
    """How likely a step is to depose a leader that it hits."""

    MILD = 0
    LOSSY = 1
    SEVERE = 2


class _CauseFinder:
    """Finds the step that cost a leader its role, by the timeouts in an experiment's arguments.

    Most faults interrupt the clients at once. But a leader with a hung disk or a lossy link keeps
    serving until it steps down, so other steps can lie between the cause and its effect.
    """

    def __init__(self, arguments: Mapping[str, Any]) -> None:
        raft, defaults = arguments.get("raft") or {}, RaftSettings()
        election_s = raft.get("election_timeout_s", defaults.election_timeout_s)
        if isinstance(ms := arguments.get("election_timeout_ms"), int | float):
            election_s = ms / 1e3
        disk_s = raft.get("disk_stall_s", defaults.disk_stall_s)
        self._timeouts_s = {"delay": election_s, "slow disk": disk_s}

    def find(
        self, faults: Sequence[InjectedFault], leader: str, served_s: float | None
    ) -> InjectedFault | None:
        """The cause among the steps of a leader's term.

        `served_s` is the start of the last operation that got through. Of equal steps, the cause is
        the first one after that time, or the last one if there were no operations.
        """
        if served_s is None:
            suspects = list(reversed(faults))
        else:
            suspects = [fault for fault in faults if fault.end_s >= served_s]
        suspects.sort(key=lambda it: (_hits(it.change, leader), self._severity(it)), reverse=True)
        if degradation := self._degradation(faults, leader):
            suspects.append(degradation)
        return min(suspects, key=lambda it: self._severity(it) is Severity.MILD, default=None)

    def _degradation(self, faults: Sequence[InjectedFault], leader: str) -> InjectedFault | None:
        """The leader's worst slow disk or lossy link, unless a later step may be the cause."""
        found: list[InjectedFault] = []
        for number, fault in enumerate(faults):
            change, severity, later = fault.change, self._severity(fault), faults[number + 1 :]
            is_gradual = change.action == "slow disk" or _is_lossy(change)
            if not (is_gradual and change.amount and _lasts(change, later, leader)):
                continue
            if not any(
                self._severity(it) > severity and _lasts(it.change, later[place + 1 :], leader)
                for place, it in enumerate(later)
            ):
                found.insert(0, fault)  # of equal ones, the last
        return max(found, key=lambda it: (self._severity(it), it.change.amount), default=None)

    def _severity(self, fault: InjectedFault) -> Severity:
        action, amount = fault.change.action, fault.change.amount
        if action in self._timeouts_s:  # a round trip has two delays, and a queued write two syncs
            return Severity.SEVERE if 2 * amount >= self._timeouts_s[action] else Severity.MILD
        if _is_lossy(fault.change):
            return Severity.LOSSY if amount >= MIN_HARMFUL_LOSS else Severity.MILD
        return Severity.MILD if action in ("heal", "restart", "resume", "add") else Severity.SEVERE


def _is_lossy(change: Change) -> bool:
    return change.action == "cut" and change.amount < 1


def _hits(change: Change, leader: str) -> bool:
    return change.names(leader) or change.action == "transfer to"


def _lasts(change: Change, later: Sequence[InjectedFault], leader: str) -> bool:
    """Whether a change still affects the leader after these steps."""
    # Any partition cuts some of the leader's links.
    left = {it for it in change.targets if leader in it or change.action == "partition"}
    for step in (fault.change for fault in later):
        if step.action == "heal":
            left = {it for it in left if step.members and not any(map(step.names, it))}
        elif step.action == change.action:
            left -= step.targets
    return bool(left)
