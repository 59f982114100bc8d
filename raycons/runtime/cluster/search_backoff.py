"""Limits how often a process searches through Ray for members that are down."""

import random
from collections.abc import Awaitable, Callable, Hashable
from time import monotonic
from typing import NamedTuple

from raycons.errors import Unavailable
from raycons.util.backoff import doubled

FIRST_PAUSE_S = 0.1
LAST_PAUSE_S = 2.0
FORGET_S = 10.0  # after this time without a search, the next failure is a new outage

_random = random.SystemRandom()  # differs between processes that were forked, or seeded alike


def pause_s(failures: int) -> float:
    """The pause after this many failures in a row. Its jitter spreads the processes."""
    return doubled(FIRST_PAUSE_S, LAST_PAUSE_S, times=failures - 1) * _random.uniform(0.5, 1.0)


class _Outage(NamedTuple):
    reason: str
    failures: int
    retry_at: float


class SearchBackoff:
    """After a failed search, repeats its error for a while instead of searching again."""

    def __init__(self) -> None:
        self._outages: dict[Hashable, _Outage] = {}

    async def run[T](self, key: Hashable, search: Callable[[], Awaitable[T]]) -> T:
        """The result of `search`; raises Unavailable at once during a pause."""
        now = monotonic()
        for other, outage in self._outages.copy().items():  # loops in other threads share it
            if now > outage.retry_at + FORGET_S:
                self._outages.pop(other, None)
        last = self._outages.get(key, _Outage("", 0, now))
        if now < last.retry_at:
            raise Unavailable(last.reason)
        try:
            found = await search()
        except Unavailable as error:
            if type(error) is Unavailable:  # callers act on its subclasses, which must be fresh
                failures = last.failures + 1
                self._outages[key] = _Outage(str(error), failures, monotonic() + pause_s(failures))
            raise
        self._outages.pop(key, None)
        return found
