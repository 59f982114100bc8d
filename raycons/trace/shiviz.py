"""Writes a trace for ShiViz (https://bestchai.bitbucket.io/shiviz), with vector clocks.

The first line is the regular expression with which ShiViz parses the events. The second one, which
is empty, is the delimiter between several runs. An event's clock contains, for each member, the
number of its events up to this one ("Virtual Time and Global States of Distributed Systems",
Mattern, 1989).
"""

from collections.abc import Iterable, Iterator, Mapping

import msgspec

from raycons.charts.events import Event, Kind, with_fixed_roles
from raycons.util.formatting import printable

PARSER = r"(?<host>\S*) (?<clock>{.*})\n(?<event>.*)"
Clock = dict[str, int]


def log(events: Iterable[Event], roles: Mapping[str, str] = {}) -> str:
    """The content of the file."""
    lines = [PARSER, ""]
    for event, clock in clocks(with_fixed_roles(events, roles)):
        role = f"[{roles[event.actor]}] " if event.actor in roles else ""
        lines += [
            f"{event.actor} {msgspec.json.encode(clock).decode()}",
            printable(role + _describe(event)),
        ]
    return "\n".join(lines) + "\n"


def clocks(events: Iterable[Event]) -> Iterator[tuple[Event, Clock]]:
    """Each event with its vector clock.

    >>> sent = Event(1.0, "m1", Kind.SENT, "hello", "1", "m2")
    >>> [clock for _, clock in clocks([sent, Event(1.1, "m2", Kind.RECEIVED, "hello", "1", "m1")])]
    [{'m1': 1}, {'m1': 1, 'm2': 1}]
    """
    members: dict[str, Clock] = {}
    letters: dict[str, Clock] = {}
    for event in events:
        clock = members.get(event.actor, {})
        if event.kind is Kind.RECEIVED:
            letter = letters[event.message]
            clock = {name: max(clock.get(name, 0), letter.get(name, 0)) for name in clock | letter}
        clock = {**clock, event.actor: clock.get(event.actor, 0) + 1}
        members[event.actor] = clock
        if event.kind is Kind.SENT:
            letters[event.message] = clock
        yield event, clock


def _describe(event: Event) -> str:
    if event.kind is Kind.SENT:
        return f"to {event.peer}: {event.text}"
    if event.kind is Kind.RECEIVED:
        return f"from {event.peer}: {event.text}"
    return event.words
