"""The roles of members over time, and their outages."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from raycons.charts.events import EARLIER, Event, Kind, describe_term, with_fixed_roles
from raycons.trace.links import LinkSpan, is_only_slow, link_spans
from raycons.util.grouping import group_by

if TYPE_CHECKING:
    from raycons.trace.trace import Trace

DOWN, REMOVED = "down", "removed"
PAUSED = "paused"  # the text of such an outage
SYNC = Kind.SYNC.value
RUNNING = "running"  # without a role so far


class RoleSpan(NamedTuple):
    """A time in which a member had one role in one term."""

    member: str
    begin_s: float
    end_s: float
    role: str  # the role, or `DOWN`, `REMOVED` or `RUNNING`; "": unknown
    term: str
    reason: str

    @property
    def words(self) -> str:
        """The role with its term."""
        return f"{self.role}, {describe_term(self.term)}" if self.term else self.role


class Outage(NamedTuple):
    """A time in which a member ran, but was disconnected or paused, or waited for its disk."""

    member: str
    begin_s: float
    end_s: float
    text: str


def displayed_spans(trace: Trace) -> list[RoleSpan]:
    """The roles of all members as pictures name them, where an acceptor is no "follower"."""
    return spans(with_fixed_roles(trace.events, trace.roles), trace.members, trace.end_s)


def spans(events: Sequence[Event], members: Sequence[str], end_s: float) -> list[RoleSpan]:
    """The roles of all members, member by member."""
    by_member = group_by(events, lambda event: event.actor)
    return [span for member in members for span in _spans(by_member.get(member, ()), end_s)]


def _spans(events: Sequence[Event], end_s: float) -> list[RoleSpan]:
    found: list[RoleSpan] = []
    for event in events:
        if event.kind is Kind.CRASHED:
            role = REMOVED if event.text == REMOVED else DOWN
            new = RoleSpan(event.actor, event.at_s, end_s, role, "", event.text or "crashed")
        elif event.kind is Kind.RESTARTED:
            new = RoleSpan(event.actor, event.at_s, end_s, RUNNING, "", "restarted")
        elif event.kind is Kind.ROLE:
            new = RoleSpan(event.actor, event.at_s, end_s, event.role, event.term, event.reason)
        else:
            continue
        if found and (found[-1].role, found[-1].term) == (new.role, new.term):
            continue
        if found:
            found[-1] = found[-1]._replace(end_s=new.begin_s)
        found.append(new)
    return [one for one in found if one.end_s > one.begin_s or one.reason != "restarted"]


def outages(events: Sequence[Event], end_s: float) -> list[Outage]:
    """All outages, in the order of their start."""
    return _periods(events, end_s, Kind.CUT, Kind.HEALED, Kind.CRASHED)


def disk_spans(events: Sequence[Event], end_s: float) -> list[Outage]:
    """The times in which a disk was slow, and those of its syncs, which have the text `SYNC`."""
    syncs = _periods(events, end_s, Kind.SYNC, Kind.SYNCED, Kind.CRASHED)
    return [*_periods(events, end_s, Kind.DISK), *syncs]


def _periods(events: Sequence[Event], end_s: float, start: Kind, *ends: Kind) -> list[Outage]:
    """Each start also ends the member's previous period: it can resume in a partition."""
    found: list[Outage] = []
    open_: dict[str, int] = {}
    for event in events:
        if (event.kind is start or event.kind in ends) and event.actor in open_:
            place = open_.pop(event.actor)
            found[place] = found[place]._replace(end_s=event.at_s)
        if event.kind is start and (event.text or start is not Kind.DISK):
            open_[event.actor] = len(found)
            found.append(Outage(event.actor, event.at_s, end_s, event.words))
    return found


def fault_periods(trace: Trace) -> dict[str, list[tuple[float, float]]]:
    """The times of each "outage" of a member or a link, and of each "slowdown", if any."""
    events, end_s = trace.events, trace.end_s
    links = link_spans(events, end_s)
    down = [span for span in spans(events, trace.members, end_s) if span.role == DOWN]
    broken = [one for one in links if not all(map(is_only_slow, one.faults.values()))]
    slow = [one for one in links if any(map(is_only_slow, one.faults.values()))]
    disks = [one for one in disk_spans(events, end_s) if one.text != SYNC]
    found: dict[str, list[RoleSpan | Outage | LinkSpan]] = {
        "outage": [*down, *outages(events, end_s), *broken],
        "slowdown": [*slow, *disks],
    }
    return {kind: [(it.begin_s, it.end_s) for it in each] for kind, each in found.items() if each}


def state_at(events: Sequence[Event], at_s: float) -> list[Event]:
    """Events, all at the time `at_s`, that reproduce the state of all members at that time."""
    roles: dict[str, Event] = {}
    cuts: dict[str, Event] = {}
    others: dict[tuple[Kind, str, str], Event] = {}
    for event in events:
        if event.at_s >= at_s:
            break
        if event.kind in (Kind.ROLE, Kind.CRASHED):
            roles[event.actor] = event
        elif event.kind is Kind.RESTARTED:
            roles.pop(event.actor, None)
        elif event.kind in (Kind.LINK, Kind.DISK, Kind.LOG, Kind.COMMITTED):
            others[event.kind, event.actor, event.peer] = event
            if event.kind in (Kind.LINK, Kind.DISK) and not event.text:  # it has healed
                del others[event.kind, event.actor, event.peer]
        if event.kind is Kind.CUT:
            cuts[event.actor] = event
        elif event.kind in (Kind.HEALED, Kind.CRASHED):
            cuts.pop(event.actor, None)
    latest = [*roles.values(), *cuts.values(), *others.values()]
    return [replace(event, at_s=at_s, reason=EARLIER) for event in latest]
