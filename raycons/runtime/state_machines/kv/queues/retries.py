"""Counts the attempts of queues' items that will be tried again.

The counts are no part of the state. Each replica keeps its own, from the entries that it applies.
"""

from collections import OrderedDict

from raycons.util.error_groups import RECENT_S, ErrorGroup, RecentErrors

NO_ERROR = "it was returned without an error"


class QueueRetries:
    """Those of the last minute of replicated time, by queue."""

    def __init__(self) -> None:
        # Each with the time of its last one; the queue that has had none for longest is first.
        self._queues: OrderedDict[bytes, tuple[float, RecentErrors]] = OrderedDict()

    def add(self, name: bytes, error: str, time_us: int) -> None:
        """An item of this queue has returned with this error."""
        queues, now = self._queues, time_us / 1e6
        recent = queues.pop(name)[1] if name in queues else RecentErrors()
        recent.add(error or NO_ERROR, 1, now)
        queues[name] = now, recent
        while next(iter(queues.values()))[0] < now - RECENT_S:
            queues.popitem(last=False)

    def names(self, start: bytes, time_us: int) -> list[bytes]:
        """The queues that have some, in order, from `start` on."""
        since = time_us / 1e6 - RECENT_S
        return sorted(it for it, (at, _) in self._queues.items() if at > since and it >= start)

    def groups(self, name: bytes, time_us: int) -> tuple[ErrorGroup, ...]:
        """Their errors, the most frequent first."""
        return self._queues[name][1].groups(time_us / 1e6) if name in self._queues else ()
