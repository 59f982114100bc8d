"""Enforces `at_most` in a worker. A coroutine is cancelled; other calls end with the process."""

from __future__ import annotations

import asyncio
import os
import signal
import time
import weakref
from collections.abc import Awaitable
from contextlib import suppress
from functools import partial
from typing import Any

from raycons.batches.core.execution import Call, UnitResult
from raycons.batches.running.calls import frames_of_task, frames_of_thread, timeout_error
from raycons.batches.running.monitor import TICK_S, Monitor
from raycons.batches.storage.outcomes import encode_failure
from raycons.batches.storage.records import inline_value
from raycons.system import processes

LATE_S = 0.1  # a timer that fires later shows that something has held up all calls
CANCEL_S = 0.5  # for a cancelled coroutine to end
NEIGHBOURS_S = 0.25  # for the other calls of a process to end, or to be overdue as well
EXIT_S = 30.0  # the schedulers of earlier releases end no worker


async def within(call: Call, coroutine: Awaitable[Any], at_most_s: float) -> Any:
    """What the coroutine of a call returns; raises TimeoutError after `at_most_s`, unless 0."""
    if not at_most_s:
        return await coroutine
    task = asyncio.current_task()
    assert task is not None
    call.runner = task
    errors: list[TimeoutError] = []
    timer: asyncio.TimerHandle

    def cancel(*, may_wait: bool) -> None:
        nonlocal timer
        now = time.monotonic()
        if may_wait and (late_s := now - deadline) > LATE_S:  # its reply may be there by now
            call.grace_until = now + late_s + CANCEL_S
            timer = loop.call_later(late_s, partial(cancel, may_wait=False))
        else:
            errors.append(timeout_error(at_most_s, frames_of_task(task)))
            task.cancel()

    loop, deadline = task.get_loop(), call.began_at + at_most_s
    timer = loop.call_later(deadline - time.monotonic(), partial(cancel, may_wait=True))
    try:
        return await coroutine
    except asyncio.CancelledError:
        if errors:
            raise errors[0] from None
        raise
    finally:
        timer.cancel()
        if errors:
            task.uncancel()


class Watchdog:
    """Has a process ended in which a call is stuck. It runs on the client's event loop."""

    def __init__(self) -> None:
        self.monitors: weakref.WeakSet[Monitor] = weakref.WeakSet()  # of the runs under way
        self._ending: asyncio.Task[None] | None = None

    async def wait_if_ending(self) -> None:
        """Keep a run from beginning in a process that ends."""
        if self._ending is not None:
            await asyncio.shield(self._ending)

    def look(self, monitor: Monitor) -> None:
        """Some calls of this run are overdue."""
        if self._abandon_stuck(monitor) and self._ending is None:
            self._ending = asyncio.create_task(self._end(monitor))

    def _abandon_stuck(self, monitor: Monitor) -> bool:
        """Give each stuck call its TimeoutError; returns whether there was one."""
        now, at_most_s = time.monotonic(), monitor.checkpoints.spec.at_most_s
        with monitor.lock:
            overdue = monitor.execution.overdue(now)
            stuck = [each for each in overdue if _is_stuck(each, now, at_most_s)]
            for call in stuck:
                failure = encode_failure(timeout_error(at_most_s, _frames(call)))
                monitor.execution.abandon(call, UnitResult(inline_value(failure), failed=True), now)
        return bool(stuck)

    async def _end(self, culprit: Monitor) -> None:
        try:
            for monitor in self.monitors:
                with monitor.lock:
                    monitor.execution.close(time.monotonic())
            if culprit.checkpoints.spec.concurrency > 1:
                await asyncio.sleep(NEIGHBOURS_S)
            for monitor in [*self.monitors]:
                self._abandon_stuck(monitor)
            await asyncio.gather(*(asyncio.wrap_future(each.catch_up()) for each in self.monitors))
            for monitor in self.monitors:  # the next signals may make calls raise
                with monitor.lock:
                    monitor.execution.drop_calls()
            # Ray ends only the children of a worker, and not theirs.
            for pid in processes.descendants(os.getpid()):
                with suppress(OSError):
                    os.kill(pid, signal.SIGKILL)
            await culprit.report_stuck()
        finally:
            await asyncio.sleep(EXIT_S)
            os._exit(1)


def _is_stuck(call: Call, now: float, at_most_s: float) -> bool:
    """Whether only the end of the process stops an overdue call."""
    late_s = now - call.began_at - at_most_s
    if not isinstance(call.runner, asyncio.Task):
        if late_s > TICK_S + LATE_S and not call.grace_until:  # some call has held the GIL
            call.grace_until = now + NEIGHBOURS_S
        return now >= call.grace_until
    # If another task blocks the loop, that one should get the blame: it is overdue soon.
    if asyncio.current_task(call.runner.get_loop()) not in (None, call.runner):
        call.grace_until = now + CANCEL_S
        return late_s >= CANCEL_S + at_most_s
    return late_s >= CANCEL_S and now >= call.grace_until


def _frames(call: Call) -> list[Any]:
    if not isinstance(call.runner, asyncio.Task):
        return frames_of_thread(call.runner)
    return frames_of_task(call.runner)
