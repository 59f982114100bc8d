"""Enforces `at_most` for calls that cannot be cancelled: they end with their worker's process."""

import asyncio
import os
import signal
import time
import weakref
from contextlib import suppress

from raycons.features.jobs.maps.core.execution import Call, UnitResult
from raycons.features.jobs.maps.running.monitor import TICK_S, Monitor
from raycons.features.jobs.maps.storage.outcomes import encode_failure
from raycons.features.jobs.maps.storage.records import inline_value
from raycons.features.rate_limits.loans import return_unused_permits
from raycons.features.user_functions.deadlines import CANCEL_S, LATE_S, Deadline
from raycons.runtime.system import processes

NEIGHBOURS_S = 0.25  # for the other calls of a process to end, or to be overdue as well
EXIT_S = 30.0  # the schedulers of earlier releases end no worker


class Watchdog:
    """Has a process ended in which a call is stuck. It runs on the client's event loop."""

    def __init__(self) -> None:
        self.monitors: weakref.WeakSet[Monitor] = weakref.WeakSet()  # of the runs under way
        self._ending: asyncio.Task[None] | None = None
        self._ended: list[Call] = []  # which end with the process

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
        now = time.monotonic()
        with monitor.lock:
            overdue = monitor.execution.overdue(now)
            stuck = [(call, it) for call in overdue if (it := call.deadline) and is_stuck(it, now)]
            for call, deadline in stuck:
                failure = encode_failure(deadline.error())
                monitor.execution.abandon(call, UnitResult(inline_value(failure), failed=True), now)
                self._ended.append(call)
        return bool(stuck)

    async def _end(self, overdue: Monitor) -> None:
        try:
            for monitor in self.monitors:
                with monitor.lock:
                    monitor.execution.close(time.monotonic())
            if overdue.checkpoints.spec.concurrency > 1:
                await asyncio.sleep(NEIGHBOURS_S)
            for monitor in [*self.monitors]:
                self._abandon_stuck(monitor)
            await asyncio.gather(*(asyncio.wrap_future(each.catch_up()) for each in self.monitors))
            for monitor in self.monitors:  # the next signals may make calls raise
                with monitor.lock:
                    self._ended += monitor.execution.drop_calls()
            # Ray ends only the children of a worker, and not theirs.
            for pid in processes.descendants(os.getpid()):
                with suppress(OSError):
                    os.kill(pid, signal.SIGKILL)
            for call in self._ended:  # also the processes whose parents have ended
                if call.deadline is not None:
                    call.deadline.children.kill()
            await asyncio.to_thread(return_unused_permits)
            await overdue.report_stuck()
        finally:
            await asyncio.sleep(EXIT_S)
            os._exit(1)


def is_stuck(deadline: Deadline, now: float) -> bool:
    """Whether only the end of the process stops an overdue call."""
    late_s, runner = -deadline.left_s(now), deadline.runner
    if late_s < 0:  # it has time left
        return False
    if not isinstance(runner, asyncio.Task):
        if late_s > TICK_S + LATE_S and not deadline.grace_until:  # some call has held the GIL
            deadline.grace_until = now + NEIGHBOURS_S
        return now >= deadline.grace_until
    # If another task blocks the loop, that one should get the blame: it is overdue soon.
    if asyncio.current_task(runner.get_loop()) not in (None, runner):
        deadline.grace_until = now + CANCEL_S
        return late_s >= CANCEL_S + deadline.limit_s
    return late_s >= CANCEL_S and now >= deadline.grace_until
