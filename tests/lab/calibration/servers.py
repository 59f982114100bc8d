"""Model servers, whose true behavior follows from their parameters."""

import asyncio
import gc
import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from raycons.errors import Overloaded, Unavailable
from tests.lab.calibration.virtual_time import now


class Stall(NamedTuple):
    """The server freezes for `seconds` at `at_s`, and again every `every_s`."""

    at_s: float
    seconds: float
    every_s: float = math.inf

    def remaining_s(self, now_s: float) -> float:
        if now_s < self.at_s:
            return 0.0
        return max(0.0, self.seconds - (now_s - self.at_s) % self.every_s)


class Request(NamedTuple):
    """What the server did with one request."""

    arrived_s: float
    ended_s: float
    ok: bool


@dataclass(kw_only=True)
class ModelServer:
    """One FIFO queue, followed by a delay. Pass the server itself to a loop as its operation."""

    capacity: float = math.inf  # requests per second, unless it stalls
    latencies_s: Sequence[float] = (0.002,)  # the delays of successive requests, in a cycle
    stall: Stall = Stall(math.inf, 0.0)  # noqa: RUF009
    refuses_every: int = 0  # each n-th request fails at once
    timeout_s: float = math.inf  # a request fails after this time, but stays in the queue
    log: list[Request] = field(default_factory=list)
    _free_s: float = 0.0

    @property
    def sustained_rate(self) -> float:
        """The capacity in the long run."""
        return self.capacity * (1 - self.stall.seconds / self.stall.every_s)

    async def __call__(self, *_: object) -> None:
        number, arrived_s = len(self.log), now()
        if self.refuses_every and (number + 1) % self.refuses_every == 0:
            self.log.append(Request(arrived_s, arrived_s, ok=False))
            raise Overloaded("the model server refused the request")
        self._free_s = max(self._free_s, arrived_s)
        self._free_s += self.stall.remaining_s(self._free_s) + 1 / self.capacity
        needs_s = self._free_s - arrived_s + self.latencies_s[number % len(self.latencies_s)]
        takes_s = min(needs_s, self.timeout_s)
        self.log.append(Request(arrived_s, arrived_s + takes_s, ok=takes_s == needs_s))
        await asyncio.sleep(takes_s)
        if takes_s < needs_s:
            raise Unavailable("the model server did not answer in time")

    async def drain(self) -> None:
        """Wait until the queue is empty."""
        await asyncio.sleep(max(0.0, self._free_s - now()))


def collects_garbage() -> bool:
    """Whether this process stops for a collection if it allocates a few thousand objects now."""
    before = gc.get_stats()
    _kept: list[object] = [[] for _ in range(5000)]
    return gc.get_stats() != before
