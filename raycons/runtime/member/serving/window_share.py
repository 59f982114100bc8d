"""Keeps a member's entries within its share of MultiPaxos' window.

The leader has at most `window` slots open, so over long distances it can choose only so many
entries per second. A member that nears the end of its share spaces its entries evenly over
their latency, and the commands that arrive in between share one (`gathering`). Waiting for a free
slot instead would send them in bursts, and add up to a whole round trip.

Commands of one session cannot share an entry. So each client gets a limit, too, and combines its
writes by the same rule (`client.requests.outbox`).
"""

import math
from collections import deque

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.contract import NEVER, Replica
from raycons.runtime.member.protocol import BURST_SHARE, MAX_SPACING_S, spacing_s

REMEMBERED_ENTRIES = 1024
CLIENT_SHARE = 0.75  # of the member's, so that the frames of a single client wait only once


def max_entries(configuration: Configuration) -> int:
    """The slots of the window for each member that takes commands; 0: there is no window."""
    replicas = len(configuration.playing(Duty.REPLICA)) if configuration.has_separate_roles else 1
    return configuration.window and max(1, configuration.window // max(1, replicas))


def max_frames(configuration: Configuration) -> int:
    """The frames that each client should have in flight; 0: any number."""
    return math.ceil(CLIENT_SHARE * max_entries(configuration))


class WindowShare:
    """When a member proposed its latest entries, and when it should propose the next."""

    def __init__(self) -> None:
        self.next_entry_at = -NEVER
        self._proposed_at: deque[float] = deque(maxlen=REMEMBERED_ENTRIES)

    def proposed(self, in_flight: int, replica: Replica, now: float) -> None:
        """The member has proposed an entry, so that `in_flight` have no answer yet."""
        limit, times = max_entries(replica.configuration), self._proposed_at
        times.append(now)
        if in_flight >= BURST_SHARE * limit:
            # At the start of a burst, only the distance shows how long the entries will take.
            nearest_s = min([it.distance_s for it in replica.progress.values()], default=0.0)
            latency_s = max(nearest_s, now - times[-min(in_flight, len(times))])
            # Entries that were proposed together each add a pause.
            start = min(max(now, self.next_entry_at), now + MAX_SPACING_S)
            self.next_entry_at = start + spacing_s(in_flight, limit, latency_s)
