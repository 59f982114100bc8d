"""The pauses, crashes, cuts and elections at each time of an experiment."""

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from operator import attrgetter

from raycons.charts.events import Event, Kind
from raycons.lab.bench.measures import CAMPAIGNING
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.trace.spans import PAUSED

DOWN = "down"
_AT = attrgetter("at_s")
_STATES = (Kind.CRASHED, Kind.RESTARTED, Kind.CUT, Kind.HEALED)
_TIMEOUT = "election timeout at {}"
_BEFORE_CAMPAIGN = {  # by the reason of a campaign that no election timeout has started
    "campaigning, asked by the leader": "transfer of the leadership to {}",
    "leader's connection dropped": "{} notices the loss of the leader",
}


class Conditions:
    """Answers questions about the events of members and links. `labels` has their places."""

    def __init__(self, events: Iterable[Event], labels: Mapping[str, str]) -> None:
        places = [*labels.values()]
        self._names = {name: it for name, it in labels.items() if places.count(it) == 1}
        self._changes: dict[tuple[str, str], list[Event]] = defaultdict(list)
        self._roles: list[Event] = []
        for event in sorted(events, key=_AT):
            if event.kind in _STATES or event.kind is Kind.LINK:
                self._changes[event.actor, event.peer].append(event)
            elif event.kind is Kind.ROLE:
                self._roles.append(event)

    def name(self, member: int | str) -> str:
        """A member's place, unless it shares that with another one."""
        label = member_label(member) if isinstance(member, int) else member
        return self._names.get(label, label)

    def state(self, member: int, at_s: float) -> str:
        """DOWN, PAUSED or ""."""
        last = self._latest(member_label(member), "", at_s)
        if last is None:
            return ""
        return DOWN if last.kind is Kind.CRASHED else PAUSED if last.text == PAUSED else ""

    def link_fault(self, sender: int, receiver: int, at_s: float) -> str:
        """Such as "cut" or "5 ms delay"; "": none."""
        last = self._latest(member_label(sender), member_label(receiver), at_s)
        return last.text if last else ""

    def _latest(self, actor: str, peer: str, at_s: float) -> Event | None:
        events = self._changes.get((actor, peer), [])
        place = bisect_right(events, at_s, key=_AT)
        return events[place - 1] if place else None

    def paused_s(self, member: int, start_s: float, end_s: float) -> float:
        """For how much of this period the member was paused."""
        total_s = 0.0
        for event in reversed(self._changes.get((member_label(member), ""), ())):
            if event.text == PAUSED:
                total_s += max(0.0, end_s - max(start_s, event.at_s))
            end_s = min(end_s, event.at_s)
        return total_s

    def roles(self, start_s: float, end_s: float) -> list[Event]:
        """The changes of roles in this period."""
        first, last = (bisect_right(self._roles, at_s, key=_AT) for at_s in (start_s, end_s))
        return self._roles[first:last]

    def election(self, start_s: float, end_s: float) -> Iterator[tuple[float, str]]:
        """The start and the name of each phase of the last election that ended in this period."""
        roles = self.roles(start_s, end_s)
        won = next((it for it in reversed(roles) if it.role == "leader"), None)
        if won is None:
            return
        name = self.name(won.actor)
        campaign = next(it for it in roles if it.actor == won.actor and it.role != "follower")
        earlier = (it for it in reversed(self.roles(-math.inf, start_s)) if it.actor == won.actor)
        if campaign is won or next(earlier, won).role in CAMPAIGNING:
            yield start_s, f"election of {name}"
        else:
            yield start_s, _BEFORE_CAMPAIGN.get(campaign.reason, _TIMEOUT).format(name)
            yield campaign.at_s, f"election of {name}"
        yield won.at_s, "retry with the new leader"
