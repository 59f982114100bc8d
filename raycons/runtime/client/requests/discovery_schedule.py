"""Decides when to search for the members' addresses outside the group.

All members that a client is connected to may have been removed, or be disconnected from the others.
They answer, but refuse. A search costs each member a call, at a time when the group may be busy
with an election. So the client first allows the known members some time. Then it searches less and
less often, with random pauses, so that many clients do not search at once.
"""

from random import Random

from raycons.runtime.client.requests.routing import Router
from raycons.runtime.client.settings import ClientSettings

# The wait before the first search, in attempt timeouts, is drawn from this range.
PATIENCE = (2.0, 4.0)
SOON_S = 0.2  # between searches in vain


class DiscoverySchedule:
    """The schedule of searches; all times are seconds of the caller's clock."""

    def __init__(self, random: Random, settings: ClientSettings, now: float) -> None:
        self.patience_s = settings.attempt_timeout_s * random.uniform(*PATIENCE)
        self._interval_s = settings.rediscovery_interval_s
        self._longest_pause_s = settings.last_attempt_timeout_s
        self._last = now - self._interval_s

    def due(self, routing: Router) -> float:
        """When to search next; infinity while members answer."""
        if not routing.connected:
            return self._last + self._interval_s
        unserved_since = routing.unserved_since
        # Each pause is as long as the whole time without an answer before it.
        pause_s = min(self._last - unserved_since, self._longest_pause_s)
        return max(unserved_since + self.patience_s, self._last + pause_s)

    def note_failure(self, now: float) -> None:
        """The last search showed that waiting does not help, so callers wait for the next one."""
        self._last = now + SOON_S - self._interval_s

    def note_started(self, now: float) -> None:
        """A search begins."""
        self._last = now
