"""`at_most`: the clock of a call, where an overdue call hangs, and cancelling a coroutine.

Python cannot interrupt a plain function. A batch ends its worker's process for one
(`maps.running.watchdog`), and a queue leaves it behind in its thread (`caller`).
"""

import asyncio
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import dropwhile
from traceback import walk_stack
from types import FrameType, TracebackType
from typing import Any

from raycons.features.user_functions.children import Children
from raycons.features.user_functions.starts import current_deadline as current_deadline  # noqa: PLC0414
from raycons.features.user_functions.starts import follow_starts
from raycons.runtime.serialization.origins import is_user_file
from raycons.util import thread_locks

LATE_S = 0.1  # a timer that fires later shows that something has held up all calls
CANCEL_S = 0.5  # for a cancelled coroutine to end
POLL_S = 0.01  # the shortest time between two looks at a clock, which may stand still
Frames = Sequence[tuple[FrameType, int]]  # with their lines, the outermost first

_BEFORE_THE_CALL = ("raycons", "asyncio", "concurrent", "contextlib", "threading", "uvloop")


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


def timeout_error(at_most_s: float, frames: Frames = ()) -> TimeoutError:
    """The error of an overdue call, whose traceback has the call's part of these frames."""
    words = f"the attempt took longer than at_most={at_most_s:g} s"
    first = next((at for at, each in enumerate(frames) if _package_of(each[0]) == "raycons"), 0)
    frames = [*dropwhile(lambda each: _package_of(each[0]) in _BEFORE_THE_CALL, frames[first:])]
    own = [
        (frame, line)
        for frame, line in frames
        if is_user_file(frame.f_code.co_filename) and _package_of(frame) != "raycons"
    ]
    for frame, line in (own or frames)[-1:]:
        words += f", in {frame.f_code.co_name} at {frame.f_code.co_filename}:{line}"
    traceback = None
    for frame, line in reversed(frames):
        traceback = TracebackType(traceback, frame, -1, line)
    return TimeoutError(words).with_traceback(traceback)


def _package_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def frames_of_thread(ident: int) -> Frames:
    """Where a thread is."""
    frame = sys._current_frames().get(ident)
    return [] if frame is None else [*walk_stack(frame)][::-1]


def frames_of_task(task: asyncio.Task[Any]) -> Frames:
    """Where a task waits, or blocks its event loop."""
    awaited: Any = task.get_coro()
    if awaited.cr_running:  # then its frames are on the stack of a thread
        for stack in map(frames_of_thread, sys._current_frames()):
            for at, (frame, _) in enumerate(stack):
                if frame is awaited.cr_frame:
                    return stack[at:]
    frames = []
    while waiting := getattr(awaited, "cr_frame", None):
        frames.append((waiting, waiting.f_lineno))
        awaited = awaited.cr_await
    return frames
