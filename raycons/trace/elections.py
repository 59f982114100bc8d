"""Finds the elections in a trace."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from raycons.charts.events import Event, Kind


class Election(NamedTuple):
    """The election of one term."""

    term: str
    candidates: tuple[str, ...]
    leader: str  # "": there was none
    began_s: float
    took_s: float  # the time until there was a leader; 0 without one

    @property
    def is_split(self) -> bool:
        """Whether there were several candidates, and none won."""
        return len(self.candidates) > 1 and not self.leader


def elections(events: Iterable[Event]) -> list[Election]:
    """All elections, in the order of their start.

    >>> one = [Event(1.0, "m1", Kind.ROLE, "candidate", term="2")]
    >>> elections([*one, Event(1.5, "m1", Kind.ROLE, "leader", term="2")])
    [Election(term='2', candidates=('m1',), leader='m1', began_s=1.0, took_s=0.5)]
    """
    found: dict[str, Election] = {}
    for event in events:
        if event.kind is not Kind.ROLE or event.role not in ("candidate", "leader"):
            continue
        known = found.get(event.term)
        if event.role == "candidate":
            known = known or Election(event.term, (), "", event.at_s, 0.0)
            candidates = tuple(dict.fromkeys([*known.candidates, event.actor]))
            found[event.term] = known._replace(candidates=candidates)
        elif known is not None and not known.leader:  # otherwise it was the leader before the trace
            took_s = event.at_s - known.began_s
            found[event.term] = known._replace(leader=event.actor, took_s=took_s)
    return list(found.values())
