"""Timers of a client, which may share its interpreter with code that keeps it for seconds."""

import asyncio
import math
from collections.abc import Callable

from raycons.runtime.member.clock import boottime

LATE_S = 0.1  # a timer that fires later than this was held up


def call_later(
    loop: asyncio.AbstractEventLoop, delay_s: float, call: Callable[[], None]
) -> asyncio.TimerHandle:
    """As `loop.call_later`, but a loop that was held up first reads its sockets.

    The members were not silent meanwhile: their answers wait there.
    """
    due = boottime() + delay_s

    def ring() -> None:
        if boottime() - due > LATE_S:
            # The loop reads sockets after the callbacks of `call_soon`, so this needs two of them.
            loop.call_soon(loop.call_soon, call)
        else:
            call()

    return loop.call_later(delay_s, ring)


class ResettableTimer:
    """One timer of `call_later`, which can be moved."""

    def __init__(self, loop: asyncio.AbstractEventLoop, call: Callable[[], None]) -> None:
        self.due = math.inf  # when it rings, on the clock of `boottime`; infinity: it is not set
        self._loop = loop
        self._call = call
        self._timer: asyncio.TimerHandle | None = None

    def set(self, due: float) -> None:
        """Ring at `due`, in place of the time that was set before."""
        self.cancel()
        self.due = due
        self._timer = call_later(self._loop, max(0.0, due - boottime()), self._fire)

    def cancel(self) -> None:
        """Do not ring."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self.due = None, math.inf

    def _fire(self) -> None:
        self._timer, self.due = None, math.inf
        self._call()
