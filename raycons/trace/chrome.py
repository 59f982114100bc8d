"""Writes a trace in Chrome's trace event format, with a process for each member.

Times are whole microseconds. A message consists of a slice of one microsecond at each end and a
flow between them. So slices never overlap partially, which the format forbids.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import msgspec

from raycons.charts.events import Event, Kind
from raycons.trace.spans import displayed_spans, outages
from raycons.trace.text import DESCRIBED_KINDS, describe_member

if TYPE_CHECKING:
    from raycons.trace.trace import Trace

ROLES, MESSAGES, DISK = 1, 2, 3  # the threads of each member
INSTANT_KINDS = DESCRIBED_KINDS | {Kind.NOTE, Kind.LINK}


def trace_json(trace: Trace) -> str:
    """The content of the file."""
    pids = {name: number for number, name in enumerate(trace.members, 1)}
    events = [
        *_name_metadata(trace, pids),
        *_roles(trace, pids),
        *(each for event in trace.events for each in _trace_events(event, pids[event.actor])),
        *_flows(trace.events, pids),
        *_requests_and_syncs(trace.events, pids),
    ]
    return msgspec.json.encode({"displayTimeUnit": "ms", "traceEvents": events}).decode()


def _name_metadata(trace: Trace, pids: dict[str, int]) -> Iterator[dict[str, Any]]:
    for member, pid in pids.items():
        name = describe_member(member, trace.roles)
        yield {"ph": "M", "name": "process_name", "pid": pid, "args": {"name": name}}
        for tid, thread in ((ROLES, "role"), (MESSAGES, "messages"), (DISK, "disk")):
            named = {"ph": "M", "name": "thread_name", "pid": pid, "tid": tid}
            yield {**named, "args": {"name": thread}}


def _roles(trace: Trace, pids: dict[str, int]) -> Iterator[dict[str, Any]]:
    for span in displayed_spans(trace):
        begin = _us(span.begin_s)
        yield {
            "ph": "X", "cat": "role", "name": span.words, "pid": pids[span.member], "tid": ROLES,
            "ts": begin, "dur": _us(span.end_s) - begin, "args": {"reason": span.reason},
        }  # fmt: skip
    for number, outage in enumerate(outages(trace.events, trace.end_s)):
        common = {"cat": "fault", "name": outage.text, "pid": pids[outage.member], "id": number}
        yield {**common, "ph": "b", "ts": _us(outage.begin_s)}
        yield {**common, "ph": "e", "ts": _us(outage.end_s)}


def _trace_events(event: Event, pid: int) -> Iterator[dict[str, Any]]:
    common = {"pid": pid, "ts": _us(event.at_s)}
    if event.kind in (Kind.SENT, Kind.RECEIVED):
        way = "to" if event.kind is Kind.SENT else "from"
        named = {"name": event.text, "cat": "message", "args": {way: event.peer}}
        yield {**common, **named, "ph": "X", "tid": MESSAGES, "dur": 1}
    elif event.kind in (Kind.REQUEST, Kind.REPLY):
        yield {**common, "ph": "X", "name": event.words, "cat": "client", "tid": MESSAGES, "dur": 1}
    elif event.kind is Kind.COMMITTED:
        yield {**common, "ph": "C", "name": "committed", "args": {"index": event.index}}
    elif event.kind in INSTANT_KINDS:
        yield {**common, "ph": "i", "name": event.words, "cat": "fault", "tid": ROLES, "s": "p"}


def _flows(events: list[Event], pids: dict[str, int]) -> Iterator[dict[str, Any]]:
    sent = {event.message: event for event in events if event.kind is Kind.SENT}
    received = [event for event in events if event.kind is Kind.RECEIVED]
    for number, end in enumerate(received):
        begin = sent[end.message]
        common = {"cat": "message", "name": end.text, "tid": MESSAGES, "id": number}
        yield {**common, "ph": "s", "pid": pids[begin.actor], "ts": _us(begin.at_s)}
        # With different clocks a message can arrive before it was sent, which viewers do not draw.
        at = max(_us(end.at_s), _us(begin.at_s))
        yield {**common, "ph": "f", "bp": "e", "pid": pids[end.actor], "ts": at}


def _requests_and_syncs(events: list[Event], pids: dict[str, int]) -> Iterator[dict[str, Any]]:
    """A slice for each whose start and end were both recorded."""
    begun: dict[tuple[str, str, int], Event] = {}
    for number, event in enumerate(events):
        key = event.actor, event.peer, event.index
        if event.kind in (Kind.REQUEST, Kind.SYNC):
            begun[key] = event
        elif event.kind in (Kind.REPLY, Kind.SYNCED) and (begin := begun.pop(key, None)):
            common = {"pid": pids[event.actor], "name": begin.words, "ts": _us(begin.at_s)}
            if event.kind is Kind.SYNCED:
                duration = _us(event.at_s) - _us(begin.at_s)
                yield {**common, "ph": "X", "cat": "disk", "tid": DISK, "dur": duration}
            else:  # requests overlap, which only asynchronous slices may
                common |= {"cat": "request", "id": number}
                yield {**common, "ph": "b"}
                yield {**common, "ph": "e", "ts": _us(event.at_s)}


def _us(at_s: float) -> int:
    return round(at_s * 1e6)
