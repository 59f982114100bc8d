"""Describes a trace in text, for terminals and screen readers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from raycons.charts.events import Event, Kind, describe_term
from raycons.util.formatting import counted

if TYPE_CHECKING:
    from raycons.trace.trace import Trace

DESCRIBED_KINDS = frozenset(
    (Kind.CRASHED, Kind.RESTARTED, Kind.CUT, Kind.HEALED, Kind.CHOSEN, Kind.DISK)
)


def describe_member(name: str, roles: Mapping[str, str]) -> str:
    """A member's name with its separate role, if it has one.

    >>> describe_member("m3", {"m3": "acceptor"})
    'm3 (acceptor)'
    """
    return f"{name} ({roles[name]})" if name in roles else name


def describe_event(event: Event, roles: Mapping[str, str] = {}) -> str:
    """An event as text, without its time.

    >>> describe_event(Event(0.1, "m1", Kind.ROLE, "candidate", term="2", reason="leader silent"))
    'm1: candidate, term 2 (leader silent)'
    """
    if event.kind is Kind.SENT:
        return f"{event.actor} to {event.peer}: {event.text}"
    if event.kind is Kind.RECEIVED:
        return f"{event.actor} from {event.peer}: {event.text}"
    reason = f" ({event.reason})" if event.reason else ""
    return f"{describe_member(event.actor, roles)}: {event.words}{reason}"


def event_log(trace: Trace) -> list[str]:
    """A line for each fault and each leader, with its time."""
    return [
        f"{event.at_s:.3f} s  {describe_event(event, trace.roles)}"
        for event in trace.events
        if event.kind in DESCRIBED_KINDS
        or event.kind is Kind.LINK
        or (event.kind is Kind.ROLE and event.role in ("candidate", "leader"))
    ]


def summary(trace: Trace) -> str:
    """A summary in one or two sentences: members, duration and leaders."""
    parts = [describe_event(event) for event in trace.events if event.kind is Kind.CHOSEN]
    parts.append(f"{len(trace.members)} members, {trace.end_s - trace.begin_s:.3g} s")
    led = [f"{one.leader} in {describe_term(one.term)}" for one in trace.elections if one.leader]
    split = sum(one.is_split for one in trace.elections)
    if led:
        parts.append(f"elected: {', '.join(led)}")
    if split:
        parts.append(counted(split, "split vote"))
    return "; ".join(parts)


def chart_alt_text(events: Sequence[Event]) -> str:
    """The alternative text for the chart of messages."""
    sent = sum(event.kind is Kind.SENT for event in events)
    return f"A chart of {sent} messages between the members; print(trace.chart()) gives it as text"
