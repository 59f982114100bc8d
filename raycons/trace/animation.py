"""The data of the animation: all events with their positions on the timeline."""

from __future__ import annotations

import math
from collections.abc import Iterator
from statistics import median
from typing import TYPE_CHECKING, Any

from raycons.charts.events import LOCAL_IO, Event, Kind, term_noun, with_fixed_roles
from raycons.charts.style import LIGHT
from raycons.runtime.member.monitoring.message_text import HEARTBEAT
from raycons.trace import timeline
from raycons.trace.links import describe_faults, link_spans, link_style
from raycons.trace.logs import decode_runs
from raycons.trace.sampling import important_messages, nearest
from raycons.trace.spans import SYNC, disk_spans, displayed_spans, outages
from raycons.trace.text import DESCRIBED_KINDS, describe_event
from raycons.trace.time_scale import TimeScale, make_time_scale

if TYPE_CHECKING:
    from raycons.trace.trace import Trace

FLIGHT_S = 0.5  # how long a typical message is visible in an eventful time
SHORTEST_S, LONGEST_S = 10.0, 60.0  # the limits for the duration of the animation
MAX_MESSAGES = 3000  # more would slow down the page; the rest is omitted from quiet times
QUIET_MESSAGES = 1000  # of these are spread over the whole trace
MAX_STATES = 3000  # likewise, of logs, of commit indexes, and of requests and syncs


def animation_data(trace: Trace) -> dict[str, Any]:
    """The data for `trace.js`: times are places on the timeline, and members are numbers."""
    scale = make_time_scale(trace.events, trace.begin_s, trace.end_s)
    numbers = {name: number for number, name in enumerate(trace.members)}

    def place(at_s: float) -> float:
        return round(scale.position(at_s), 9)

    flights = _messages_in_flight(trace)
    local_io = nearest([e for e in trace.events if e.kind in LOCAL_IO], trace.events, MAX_STATES)
    shown_s = {event.at_s for event in local_io}
    logs = _states(trace, Kind.LOG, scale)
    texts = {text: number for number, text in enumerate(dict.fromkeys(e.text for e in logs))}
    runs = [decode_runs(text) for text in texts]
    terms = dict.fromkeys(term for each in runs for _, term in each if term)
    return {
        "seconds": _duration_s(flights, scale),
        "rows": timeline.rows_height(trace),
        "members": trace.members,
        "labels": [trace.labels.get(name, "") for name in numbers],
        "duties": [trace.roles.get(name, "") for name in numbers],
        "noun": term_noun(*terms, *{event.term for event in trace.events}),
        "knots": [*([one.begin, one.begin_s] for one in scale.stretches), [1, trace.end_s]],
        "roles": [
            [place(span.begin_s), numbers[span.member], span.role, span.term]
            for span in displayed_spans(trace)
        ],
        "outages": [
            [place(one.begin_s), place(one.end_s), numbers[one.member], one.text]
            for one in outages(trace.events, trace.end_s)
        ],
        "commits": [
            [place(event.at_s), numbers[event.actor], event.index]
            for event in _states(trace, Kind.COMMITTED, scale)
        ],
        "entries": [[place(e.at_s), numbers[e.actor], e.index, texts[e.text]] for e in logs],
        "runs": runs,
        "colors": {term: LIGHT[number % len(LIGHT)] for number, term in enumerate(terms)},
        "links": [
            [place(span.begin_s), place(span.end_s), numbers[a], numbers[b], link_style(fault)]
            for span in link_spans(trace.events, trace.end_s)
            for (a, b), fault in span.faults.items()
        ],
        "disks": [
            [place(one.begin_s), place(one.end_s), numbers[one.member], one.text]
            for one in disk_spans(trace.events, trace.end_s)
            if one.text != SYNC or one.begin_s in shown_s
        ],
        "io": [[place(event.at_s), describe_event(event)] for event in local_io],
        "messages": [
            [place(e.at_s), place(end_s), numbers[e.actor], numbers[e.peer], e.text, fate]
            for e, end_s, fate in flights
        ],
        "events": [[place(at_s), words] for at_s, words in _events(trace)],
    }


def _events(trace: Trace) -> Iterator[tuple[float, str]]:
    """The faults and the changes of role as text, with one line for all links."""
    for event in with_fixed_roles(trace.events, trace.roles):
        if event.kind in DESCRIBED_KINDS or event.kind in (Kind.ROLE, Kind.NOTE):
            yield event.at_s, describe_event(event)
    links = link_spans(trace.events, trace.end_s)
    changes = {span.end_s: "healed" for span in links if span.end_s < trace.end_s}
    changes |= {span.begin_s: describe_faults(span.faults) for span in links}
    yield from ((at_s, f"links: {words}") for at_s, words in changes.items())


def _states(trace: Trace, kind: Kind, scale: TimeScale) -> list[Event]:
    """The events of this kind; of too many, each member's last one in each short interval."""
    events = [event for event in trace.events if event.kind is kind]
    if len(events) <= MAX_STATES:
        return events
    steps = MAX_STATES // len(trace.members)
    kept = {(e.actor, e.text, math.ceil(steps * scale.position(e.at_s))): e for e in events}
    return sorted(kept.values(), key=lambda event: event.at_s)


_Flight = tuple[Event, float, str]  # the sent message, its end, and its kind


def _messages_in_flight(trace: Trace) -> list[_Flight]:
    """All messages; the kind is `beat` for a heartbeat, and `lost` for one that did not arrive."""
    arrived = {e.message: e.at_s for e in trace.events if e.kind is Kind.RECEIVED}
    sent = [event for event in trace.events if event.kind is Kind.SENT]
    if len(sent) > MAX_MESSAGES:
        kept = important_messages(trace.events, MAX_MESSAGES - QUIET_MESSAGES)
        kept |= {event.message for event in sent[:: 1 + len(sent) // QUIET_MESSAGES]}
        sent = [event for event in sent if event.message in kept]
    usual_s = median([arrived[e.message] - e.at_s for e in sent if e.message in arrived] or [0.001])
    flights = []
    for event in sent:
        fate = "beat" if event.text.startswith(HEARTBEAT) else ""
        end_s = arrived.get(event.message)
        if end_s is None:
            flights.append((event, event.at_s + usual_s, "lost"))
        else:
            flights.append((event, max(event.at_s, end_s), fate))  # the clocks of hosts differ
    return flights


def _duration_s(flights: list[_Flight], scale: TimeScale) -> float:
    """The duration of the animation at normal speed."""
    seen = [
        scale.position(end_s) - scale.position(sent.at_s)
        for sent, end_s, fate in flights
        if not fate and scale.is_slow(sent.at_s)
    ]
    usual = median(seen) if seen else 0.0
    return round(min(LONGEST_S, max(SHORTEST_S, FLIGHT_S / usual if usual > 0 else 0.0)), 1)
