"""Splits each election into phases, from the members' roles and the clients' operations.

The winner's clock times the election, and the clients' clock the whole failover. Only the split of
the remainder between the first and the last phase depends on the offset between the two.
"""

import math
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from functools import partial
from typing import NamedTuple

from raycons.charts.events import Event, Kind
from raycons.lab.bench.measures import CAMPAIGNING, failover_phases
from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.causes import CauseFinder
from raycons.lab.experiments.steps import InjectedFault
from raycons.lab.experiments.terms import term_value
from raycons.runtime.member.protocol import ReadLevel
from raycons.trace.elections import Election, elections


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
    events: Sequence[Event],
    faults: Sequence[InjectedFault],
    calls: Sequence[Call],
    distances_s: Sequence[Mapping[str, float]],
    finder: CauseFinder,
) -> list[ElectionRow]:
    """All elections, in the order of their start. `distances_s` is as in `saved.Setup`."""
    roles = [event for event in events if event.kind is Kind.ROLE]
    held = elections(roles, is_complete=True)
    wins_s = [-math.inf, *sorted(one.began_s + one.took_s for one in held if one.leader), math.inf]
    answers = sorted(  # those that need a leader
        (call.end_s, call.start_s, call.client % len(distances_s))
        for call in calls
        if call.end_s and call.ok and call.level is ReadLevel.LINEARIZABLE
    )
    leaders = {one.began_s + one.took_s: one.leader for one in held if one.leader}
    first_leader = next((event.actor for event in roles if event.role == "leader"), "")
    rows = []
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
