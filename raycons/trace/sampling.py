"""Chooses the messages that a picture shows if it has no room for all."""

import math
from bisect import bisect_left
from collections import deque
from collections.abc import Sequence

from raycons.charts.events import Event, Kind
from raycons.trace.time_scale import EVENTFUL

MAX_PER_CAMPAIGN = 100  # its last ones: an isolated member can campaign for a long time


def important_messages(events: Sequence[Event], limit: int) -> set[str]:
    """The messages of all campaigns and, up to `limit`, those nearest to a fault or a new role."""
    kept = _campaign_messages(events)
    others = [e for e in events if e.kind is Kind.SENT and e.message not in kept]
    return kept | {event.message for event in nearest(others, events, max(0, limit - len(kept)))}


def nearest(candidates: Sequence[Event], events: Sequence[Event], count: int) -> list[Event]:
    """The candidates nearest to a fault or a new role among the events; without any, the first."""
    moments_s = sorted(e.at_s for e in events if e.kind in EVENTFUL and not e.is_initial)

    def distance_s(event: Event) -> float:
        after = bisect_left(moments_s, event.at_s)
        around_s = moments_s[max(0, after - 1) : after + 1]
        return min((abs(at_s - event.at_s) for at_s in around_s), default=math.inf)

    return sorted(candidates, key=distance_s)[:count]


def _campaign_messages(events: Sequence[Event]) -> set[str]:
    """The messages from and to members while they are candidates or pre-candidates."""
    campaigns: list[deque[str]] = []
    current: dict[str, deque[str]] = {}
    for event in events:
        if event.kind is Kind.SENT:
            for member in current.keys() & {event.actor, event.peer}:
                current[member].append(event.message)
        elif event.kind is Kind.ROLE and event.role in ("pre-candidate", "candidate"):
            if event.actor not in current:
                campaigns.append(current.setdefault(event.actor, deque(maxlen=MAX_PER_CAMPAIGN)))
        elif event.kind in (Kind.ROLE, Kind.CRASHED):
            current.pop(event.actor, None)
    return {message for campaign in campaigns for message in campaign}
