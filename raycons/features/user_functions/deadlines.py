"""`at_most`: the clock of a call, and the cancellation of a coroutine that exceeds it.

Python cannot interrupt a plain function. A batch ends its worker's process for one
(`maps.running.watchdog`), and a queue leaves it behind in its thread (`caller`).
"""

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any

from raycons.features.user_functions.children import Children
from raycons.features.user_functions.stacks import frames_of_task, frames_of_thread, timeout_error
from raycons.features.user_functions.starts import current_deadline as current_deadline  # noqa: PLC0414
from raycons.features.user_functions.starts import follow_starts
from raycons.util import thread_locks

LATE_S = 0.1  # a timer that fires later shows that something has held up all calls
CANCEL_S = 0.5  # for a cancelled coroutine to end
POLL_S = 0.01  # the shortest time between two looks at a clock, which may stand still


class Deadline:
    """The time limit of one call, whose clock runs from now on; safe from any thread."""

    def __init__(self, limit_s: float) -> None:
        self.limit_s = limit_s
        self.runner: int | asyncio.Task[Any] = threading.get_ident()  # the call's thread or task
        self.grace_until = 0.0  # others have held the call up, so it may be overdue until then
        self.has_cancelled = False  # whether `within` has cancelled the call
        self.children = Children()
        self.on_first_stop: Callable[[], object] | None = None  # for others that time the call
        self._lock = thread_locks.Lock()
        self._ends_at = time.monotonic() + limit_s
        self._waits = 0  # that stop the clock
        self._stopped_at = 0.0
        follow_starts()

    def left_s(self, now: float | None = None) -> float:
        """The time on the clock: the call cannot be overdue sooner. 0 or less: it is."""
        with self._lock:
            if self._waits:
                return self._ends_at - self._stopped_at
            return self._ends_at - (time.monotonic() if now is None else now)

    def expire(self) -> None:
        """Make the call overdue now."""
        with self._lock:
            self._ends_at = self._stopped_at = time.monotonic()

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """The time in this block does not count. Several threads or tasks may be in one."""
        with self._lock:
            if not self._waits:
                self._stopped_at = time.monotonic()
            self._waits += 1
            notify, self.on_first_stop = self.on_first_stop, None
        try:
            if notify is not None:
                notify()
            yield
        finally:
            with self._lock:
                self._waits -= 1
                if not self._waits:
                    self._ends_at += time.monotonic() - self._stopped_at

    def error(self) -> TimeoutError:
        """The error of the overdue call, whose message and traceback show where it is now."""
        runner = self.runner
        frames = frames_of_thread(runner) if isinstance(runner, int) else frames_of_task(runner)
        return timeout_error(self.limit_s, frames)


@contextmanager
def clock_stopped() -> Iterator[None]:
    """The time in this block does not count for the `at_most` of the call that runs, if any."""
    if (deadline := current_deadline.get()) is None:
        yield
    else:
        with deadline.stopped():
            yield


async def within(deadline: Deadline | None, awaitable: Awaitable[Any]) -> Any:
    """Its result. At the deadline, cancels it, kills its processes, and raises TimeoutError."""
    if deadline is None:
        return await awaitable
    task = asyncio.current_task()
    assert task is not None
    loop, thread, deadline.runner = task.get_loop(), deadline.runner, task
    errors: list[TimeoutError] = []
    timer: asyncio.TimerHandle

    def look(may_wait: bool) -> None:
        nonlocal timer
        now = time.monotonic()
        left_s = deadline.left_s(now)
        if left_s > 0:
            timer = loop.call_later(max(left_s, POLL_S), look, True)
        elif may_wait and -left_s > LATE_S:  # its reply may be there by now
            deadline.grace_until = now - left_s + CANCEL_S
            timer = loop.call_later(-left_s, look, False)
        else:
            errors.append(deadline.error())
            deadline.has_cancelled = True
            # It may end its children itself, which would hide theirs; or it may wait for them.
            deadline.children.add_descendants()
            timer = loop.call_later(CANCEL_S / 2, deadline.children.kill)
            task.cancel()

    timer = loop.call_later(deadline.left_s(), look, True)
    try:
        return await awaitable
    except asyncio.CancelledError:
        if errors:
            raise errors[0] from None
        raise
    finally:
        timer.cancel()
        # The thread needs a moment to report the call's end.
        deadline.grace_until = max(deadline.grace_until, time.monotonic() + CANCEL_S)
        deadline.runner = thread
        if errors:
            task.uncancel()
            deadline.children.kill()
