"""Finds the elections in a trace."""

from collections.abc import Iterable
from typing import NamedTuple

from raycons.charts.events import Event, Kind


class Election(NamedTuple):
    """The election of one term."""

    term: str
    candidates: tuple[str, ...]  # none if the leader took over without a campaign
    leader: str  # "": there was none
    began_s: float
    took_s: float  # the time until there was a leader; 0 without one

    @property
    def is_split(self) -> bool:
        """Whether there were several candidates, and none won."""
        return len(self.candidates) > 1 and not self.leader


def elections(events: Iterable[Event], *, is_complete: bool = False) -> list[Election]:
    """All elections, in the order of their start.

    A member that takes over without a campaign wins at once. But the first leader may have led
    before the trace, unless that `is_complete`. A part of a trace has only those that begin in it.

    >>> one = [Event(1.0, "m1", Kind.ROLE, "candidate", term="2")]
    >>> elections([*one, Event(1.5, "m1", Kind.ROLE, "leader", term="2")])
    [Election(term='2', candidates=('m1',), leader='m1', began_s=1.0, took_s=0.5)]
    """
    found: list[Election] = []
    latest: dict[str, int] = {}  # by term, its place in `found`
    first: Event | None = None  # of a leader
    earlier: set[str] = set()  # terms
    for event in events:
        if event.kind is not Kind.ROLE or event.role not in ("candidate", "leader"):
            continue
        if event.role == "leader" and first is None:
            first = event
        if event.is_initial and event.term:
            earlier.add(event.term)
        if event.is_initial or event.term in earlier:
            continue
        known = found[latest[event.term]] if event.term in latest else None
        if known and not event.term and known.leader not in ("", event.actor):
            known = None  # without terms, each change of the leader is an election
        if known is None:
            if event.role == "leader" and not (is_complete or _succeeds(event, first)):
                continue
            known, latest[event.term] = Election(event.term, (), "", event.at_s, 0.0), len(found)
            found.append(known)
        if event.role == "candidate":
            candidates = tuple(dict.fromkeys([*known.candidates, event.actor]))
            found[latest[event.term]] = known._replace(candidates=candidates)
        elif not known.leader:
            took_s = event.at_s - known.began_s
            found[latest[event.term]] = known._replace(leader=event.actor, took_s=took_s)
    return found


def _succeeds(leader: Event, first: Event | None) -> bool:
    if first is None or leader.at_s <= first.at_s:
        return False
    return (leader.actor, leader.term) != (first.actor, first.term)
