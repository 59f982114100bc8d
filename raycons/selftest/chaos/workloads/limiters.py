"""Callers of a rate limiter, and the proof that no window had more permits than the limit."""

import asyncio
import time
from bisect import bisect_left
from collections.abc import Iterable
from typing import NamedTuple

from raycons.errors import RayconsError
from raycons.lab.chaos.proofs import Proof
from raycons.selftest.chaos.workloads.contract import PAUSE_S, Handle, Stopped

LIMIT = 20
WINDOW_S = 2.0  # longer than a failover, so that a new leader must remember the permits
CLAIM = f"a limiter never granted more than {LIMIT} permits in {WINDOW_S:g} s"
CALLERS = 2
PACE_S = 0.02


class Permit(NamedTuple):
    """A permit, which was taken at some moment of its call."""

    called_at: float
    returned_at: float


class LimiterWorkload:
    """See `FeatureWorkload`."""

    def __init__(self, handle: Handle, prefix: str) -> None:
        self._handle = handle
        self._name = f"{prefix}limiter"
        self._permits: list[Permit] = []

    async def run(self, stopped: Stopped) -> None:
        await asyncio.gather(*(self._call(stopped) for _ in range(CALLERS)))

    async def proof(self) -> Proof:
        return within_limit(self._permits)

    async def clear(self) -> None:
        """The cluster deletes a limiter that is not used for a window."""

    async def _call(self, stopped: Stopped) -> None:
        while not stopped():
            called_at = time.monotonic()
            try:
                limiter = self._handle().limiter(self._name, LIMIT, per=WINDOW_S)
                if await limiter.take(blocking=False):  # a long call would hide its moment
                    self._permits.append(Permit(called_at, time.monotonic()))
                await asyncio.sleep(PACE_S)
            except RayconsError:
                await asyncio.sleep(PAUSE_S)


def within_limit(permits: Iterable[Permit]) -> Proof:
    """Whether no window contains more calls than the limit from their beginning to their end.

    >>> full = [Permit(0.0, 0.1)] * LIMIT
    >>> [within_limit([*full, Permit(1.0, end)]).holds for end in (1.9, 2.0)]
    [False, True]
    """
    ordered, most = sorted(permits), 0
    for first, (begin, _) in enumerate(ordered):
        end = begin + WINDOW_S
        called = ordered[first : bisect_left(ordered, (end,))]
        most = max(most, sum(each.returned_at < end for each in called))
    return Proof(CLAIM, most <= LIMIT, f"{len(ordered):,} permits, at most {most} in a window")
