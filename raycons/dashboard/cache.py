"""Lets all open pages share each reading. Nothing is read unless a page asks for it."""

import asyncio
import logging
import math
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from typing import Any

from raycons.dashboard.parameters import Missing
from raycons.errors import RayconsError

log = logging.getLogger(__name__)


FRESH_S = 0.8  # a page asks every second, so that it shows a change within two
MAX_READINGS = 200
# Of a costly reading:
REST_FACTOR = 10  # it rests so many times as long as it took
MAX_AGE_S = 30.0  # then it is read again, although nothing shows a change
LATER_S = 0.05  # a page that has an earlier value waits no longer for the next one


class Reading[T]:
    """The last value of something that is read again and again."""

    def __init__(self, read: Callable[[], Awaitable[T]]) -> None:
        self.value: T | None = None
        self.error: Exception | None = None  # of the last attempt
        self._read = read
        self._read_at = self._tried_at = -math.inf
        self._task: asyncio.Task[None] | None = None

    @property
    def age_s(self) -> float:
        """The time since `value` was read; infinite if it has not been."""
        return time.monotonic() - self._read_at

    async def refresh(self, wait_s: float) -> None:
        """Read again unless the value is fresh. After `wait_s`, that goes on in the background."""
        if self._task is None and time.monotonic() - self._tried_at >= FRESH_S:
            self._tried_at = time.monotonic()
            self._task = asyncio.create_task(self._attempt())
        if self._task is not None:
            await asyncio.wait([self._task], timeout=wait_s)

    def expire(self) -> None:
        """Let the next `refresh` read again."""
        self._tried_at = -math.inf

    def cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def _attempt(self) -> None:
        try:
            self.value, self.error = await self._read(), None
            self._read_at = time.monotonic()
        except Exception as error:  # the page shows it, and the other views go on
            self.error = error
            if not isinstance(error, RayconsError | Missing):
                log.exception("event=reading-failed")
        finally:
            self._task = None


class CostlyReading[T](Reading[T]):
    """A reading that may take long. It is repeated after a change, and rests in between."""

    def __init__(
        self,
        read: Callable[[], Awaitable[T]],
        *,
        min_rest_s: float = 0.0,
        max_rest_s: float = math.inf,
    ) -> None:
        """Give `max_rest_s` if the work is bounded, so that only a busy cluster makes it long."""
        super().__init__(read)
        self._min_rest_s, self._max_rest_s = min_rest_s, max_rest_s
        self._rests_until = -math.inf
        self._is_due = True

    async def follow(self, first_s: float, *, has_changed: bool) -> None:
        """Read again if that is due. Without a value, or after `expire`, wait for `first_s`."""
        may_differ = has_changed or self.error is not None or self.age_s > MAX_AGE_S
        if self._is_due:
            await self.refresh(first_s)
        elif may_differ and time.monotonic() >= self._rests_until:
            await self.refresh(LATER_S)

    def expire(self) -> None:
        """Let the next `follow` read again."""
        super().expire()
        self._is_due = True

    def forget(self) -> None:
        """The value is known to be wrong."""
        self.expire()
        self.value = self.error = None

    async def _attempt(self) -> None:
        began_at, self._is_due = time.monotonic(), False
        await super()._attempt()
        now = time.monotonic()
        rest_s = 0.0 if self.error else min(REST_FACTOR * (now - began_at), self._max_rest_s)
        self._rests_until = now + max(rest_s, self._min_rest_s)


class Cache:
    """The readings that pages have asked for last."""

    def __init__(self) -> None:
        self._readings: OrderedDict[Hashable, Reading[Any]] = OrderedDict()

    def reading[T](self, key: Hashable, read: Callable[[], Awaitable[T]]) -> Reading[T]:
        """The reading with this key, which `read` makes if it is new."""
        if key not in self._readings:
            self._readings[key] = Reading(read)
        self._readings.move_to_end(key)
        if len(self._readings) > MAX_READINGS:
            self._readings.popitem(last=False)[1].cancel()
        return self._readings[key]

    def expire(self) -> None:
        """Read everything again, because a button has changed something."""
        for reading in self._readings.values():
            reading.expire()

    def clear(self) -> None:
        while self._readings:
            self._readings.popitem()[1].cancel()
