"""Aligns the clocks of other hosts with that of this process."""

from collections import deque
from typing import Any, NamedTuple

from raycons.runtime.member.clock import boottime

CLOCK_SAMPLES = 20  # few enough that the clocks do not drift apart meanwhile


class ClockOffset:
    """Estimates what to add to another host's times, from the round trips of calls (Cristian).

    >>> offset = ClockOffset()
    >>> offset.add(sent_s=100.0, theirs_s=7.0, received_s=101.0)
    93.5
    """

    def __init__(self) -> None:
        self._bounds: deque[tuple[float, float]] = deque(maxlen=CLOCK_SAMPLES)

    def add(self, sent_s: float, theirs_s: float, received_s: float) -> float:
        """Add a call, and return the estimate: exactly 0 if both can be reading the same clock."""
        self._bounds.append((sent_s - theirs_s, received_s - theirs_s))
        low, high = max(low for low, _ in self._bounds), min(high for _, high in self._bounds)
        return 0.0 if low <= 0.0 <= high else (low + high) / 2


class Alignment(NamedTuple):
    """What to add to another host's times, and by how much that can be wrong."""

    offset_s: float = 0.0
    error_s: float = 0.0


async def align_with(actor: Any, calls: int = 10) -> Alignment:
    """Compare an actor's clock with ours. Raises Ray's errors."""
    clock, offset_s, round_trips_s = ClockOffset(), 0.0, []
    for _ in range(calls):
        sent_s = boottime()
        theirs_s = await actor.__ray_call__.remote(lambda _: boottime())
        offset_s = clock.add(sent_s, theirs_s, boottime())
        round_trips_s.append(boottime() - sent_s)
    return Alignment(offset_s, min(round_trips_s) / 2 if offset_s else 0.0)
