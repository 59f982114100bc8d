"""The public class for traces."""

import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from raycons.charts.chart import Chart
from raycons.charts.events import LOCAL_IO, Event, Kind
from raycons.charts.saving import check_file_name, save_as
from raycons.errors import BadArgument
from raycons.runtime.member.monitoring.message_text import HEARTBEAT
from raycons.trace import chrome, elections, page, shiviz, timeline
from raycons.trace.elections import Election
from raycons.trace.pairing import drop_partial_messages
from raycons.trace.sampling import important_messages
from raycons.trace.spans import state_at
from raycons.trace.text import event_log
from raycons.trace.time_scale import make_time_scale

FORMATS: dict[str, Callable[[Trace], str]] = {
    ".html": page.document,
    ".json": chrome.trace_json,
    ".log": lambda trace: shiviz.log(trace.events, trace.roles),
}
MIN_DURATION_S = 0.001  # the minimum duration, to avoid a division by zero
CHART_EVENTS = 400  # the maximum for a readable chart


def check_name(file: Path) -> None:
    """Raise BadArgument unless the file's ending is one of the formats."""
    check_file_name(file, *FORMATS)


class Trace:
    """The events of a cluster's members; a notebook displays it as pictures.

    `trace[1.0:1.2]` selects a time range, in seconds.

    Args:
        events: the events, ordered so that every message is sent before it is received (see
            `raycons.charts.ordered`).
        begin_s: the start of the recording, by the events' clock, which is shown as 0; default: the
            first event.
        end_s: the end of the recording; default: the last event.
        labels: what to show next to the names of members, such as their regions.
        roles: each member's role if Paxos runs with separate roles, such as "acceptor".
    """

    roles: Mapping[str, str] = {}  # pickles of earlier releases have none

    def __init__(
        self,
        events: Sequence[Event],
        *,
        begin_s: float | None = None,
        end_s: float | None = None,
        labels: Mapping[str, str] | None = None,
        roles: Mapping[str, str] | None = None,
    ) -> None:
        self.labels = dict(labels or {})
        self.roles = dict(roles or {})
        if begin_s is None:
            first_s = min((event.at_s for event in events), default=0.0)
            events = [replace(event, at_s=event.at_s - first_s) for event in events]
        self.events: list[Event] = list(events)
        self.begin_s = begin_s or 0.0
        last_s = max((event.at_s for event in events), default=0.0)
        self.end_s = max(self.begin_s + MIN_DURATION_S, last_s if end_s is None else end_s)

    @property
    def members(self) -> list[str]:
        """The names of the members, in order."""
        names = {event.actor for event in self.events}
        names |= {event.peer for event in self.events if event.peer and event.kind not in LOCAL_IO}
        return sorted(names, key=lambda name: (len(name), name))

    @property
    def elections(self) -> list[Election]:
        """The elections, with their candidates and leaders."""
        return elections.elections(self.events)

    def __getitem__(self, seconds: slice) -> Trace:
        begin_s = self.begin_s if seconds.start is None else max(self.begin_s, seconds.start)
        end_s = self.end_s if seconds.stop is None else min(self.end_s, seconds.stop)
        if seconds.step is not None or begin_s >= end_s:
            raise BadArgument(
                f"the trace lasts from {self.begin_s:g} to {self.end_s:g} s; expected a part of it,"
                " as in trace[1.0:1.2]"
            )
        part = [event for event in self.events if begin_s <= event.at_s <= end_s]
        events = [*state_at(self.events, begin_s), *drop_partial_messages(part, self.events)]
        return Trace(events, begin_s=begin_s, end_s=end_s, labels=self.labels, roles=self.roles)

    def chart(self, *, heartbeats: bool = False) -> Chart:
        """Return a message-sequence chart; for a long trace, only around faults and elections."""
        title = "Messages"
        events = [event for event in self.events if self._belongs_in_chart(event)]
        if not heartbeats:
            events = [event for event in events if not event.text.startswith(HEARTBEAT)]
        if len(events) > CHART_EVENTS:
            scale = make_time_scale(self.events, self.begin_s, self.end_s)
            near = sum(e.kind is Kind.SENT and scale.is_slow(e.at_s) for e in events)
            others = sum(not event.message for event in events)
            kept = important_messages(
                events, min(near or CHART_EVENTS, (CHART_EVENTS - others) // 2)
            )
            events = [event for event in events if not event.message or event.message in kept]
            title = "Messages around faults and elections" if others else "The first messages"
            if len(events) > CHART_EVENTS:
                events = events[-CHART_EVENTS:]
                title += f", from {events[0].at_s:.3f} s on"
        events = drop_partial_messages(events, self.events)
        return Chart(events, self.members, title, since_s=0.0, roles=self.roles)

    def _belongs_in_chart(self, event: Event) -> bool:
        """Whether it is neither an initial role, local I/O, nor a change of a log or a link."""
        was_before = event.kind is Kind.ROLE and event.at_s <= self.begin_s
        return event.kind not in {Kind.COMMITTED, Kind.LOG, Kind.LINK, *LOCAL_IO} and not was_before

    def timeline(self) -> str:
        """Return a picture of roles, terms and faults over time, as SVG."""
        return timeline.svg(self)

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the trace to a file; its extension determines the format.

        Use .html for the page that a notebook shows; .svg, .png or .pdf for the timeline; .json for
        Chrome's trace format (ui.perfetto.dev); or .log for ShiViz, with vector clocks.

        Raises BadArgument for any other extension, and OSError if the file cannot be written.
        """
        save_as(self, path, Trace.timeline, FORMATS)

    def _repr_html_(self) -> str:
        return page.html(self)

    def __str__(self) -> str:
        return "\n".join(event_log(self))

    def __repr__(self) -> str:
        return f"<Trace of {len(self.members)} members, {self.begin_s:g} to {self.end_s:g} s>"
