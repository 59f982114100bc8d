"""Limits what the probes of many clients cost the leader, with separate roles.

Clients time probes to find the nearest replica (`client.requests.probing`). A probe takes the path
of a read, so the leader exchanges a heartbeat with every member, which costs more than an entry.
That path is the same for all clients of a replica. So a replica with many clients sends only a
sample of their probes along it, and delays its replies to the others by the time that those took.
"""

import heapq
from collections import deque
from collections.abc import Iterator

from raycons.consensus.contract import NEVER
from raycons.runtime.member.serving.requests import ClientRequest

MANY_CLIENTS = 16
INTERVAL_S = 0.25  # between samples
VALID_S = 2 * INTERVAL_S  # a replica that has lost the leader must soon stop replying
SAMPLES = 4  # the fastest of these counts, because the others have waited in queues


class ProbeSampler:
    """The times of recent probes, and the replies that wait for as long."""

    def __init__(self) -> None:
        self._sample: ClientRequest | None = None
        self._sampled_at = self._valid_until = -NEVER
        self._times_s: deque[float] = deque(maxlen=SAMPLES)
        self._delayed: list[tuple[float, ClientRequest]] = []  # a heap
        self.due_at = NEVER  # when to call `take_due`

    def delays(self, probe: ClientRequest, now: float) -> bool:
        """Schedule the reply to a probe; False if the probe must go to the leader instead."""
        if now >= self._sampled_at + INTERVAL_S:
            self._sample, self._sampled_at = probe, now
            return False
        if now >= self._valid_until:
            return False
        heapq.heappush(self._delayed, (now + min(self._times_s), probe))
        self.due_at = self._delayed[0][0]
        return True

    def confirmed(self, probe: ClientRequest, now: float) -> None:
        """A probe has returned from the leader."""
        if probe == self._sample:
            self._times_s.append(now - self._sampled_at)
            self._valid_until = now + VALID_S

    def take_due(self, now: float) -> Iterator[ClientRequest]:
        while self.due_at <= now:
            _, probe = heapq.heappop(self._delayed)
            self.due_at = self._delayed[0][0] if self._delayed else NEVER
            yield probe
