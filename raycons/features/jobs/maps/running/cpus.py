"""Frees the CPU of a worker while its units wait for raycons, which may need a CPU to go on.

Ray takes a task's CPU back while its main thread is in `ray.wait`. So after a moment, that thread
waits there, and another one wakes it. Ray does not do that for an actor, or for another thread.
The worker then lends its CPU to other batches instead (`cpu_loans`). A call that returns within the
moment does none of this.
"""

import asyncio
import select
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from queue import Empty
from typing import Any

from raycons.features.jobs.maps.running.checkpoints import running
from raycons.features.jobs.maps.running.cpu_loans import CpuLender
from raycons.runtime.client.background import background
from raycons.runtime.green_threads import Mailbox
from raycons.runtime.ray_internals.objects import pending_reference

GRACE_S = 0.25  # a shorter wait keeps the CPU
# An idle event loop stands still until it has I/O, or for so long: its timers may be that late.
SLICE_S = 0.05
GAP_S = 0.002  # for which it runs in between


class FreedCpu:
    """The `WaitHandler` of a worker."""

    def __init__(self, lender: CpuLender) -> None:
        self._lender = lender
        self._awaiting = 0  # coroutines, on the loop of the main thread
        self._next_slice: asyncio.TimerHandle | None = None

    def block(self, gate: Mailbox) -> None:

        def wait() -> None:
            gate.put(gate.get())

        with suppress(Empty):
            gate.put(gate.get(timeout=GRACE_S))
            return
        if _ray_takes_cpu_back():
            if running.get(None) is not None:  # the worker's own calls need no other worker
                _without_cpu(wait)
        else:
            self._lender.count_waits(1)
            try:
                wait()
            finally:
                self._lender.count_waits(-1)

    @contextmanager
    def awaiting(self) -> Iterator[None]:
        loop = asyncio.get_running_loop()
        undo: list[Callable[[], None]] = []

        def free() -> None:
            if _ray_takes_cpu_back():
                self._awaiting += 1
                undo.append(self._end_awaiting)
                if self._awaiting == 1:
                    self._after_gap(loop)
            elif loop is not background().loop:  # there, the thread or task that called reports it
                self._lender.count_waits(1)
                undo.append(lambda: self._lender.count_waits(-1))

        timer = loop.call_later(GRACE_S, free)
        try:
            yield
        finally:
            timer.cancel()
            for each in undo:
                each()

    def _end_awaiting(self) -> None:
        self._awaiting -= 1
        if not self._awaiting and self._next_slice is not None:
            self._next_slice.cancel()

    def _after_gap(self, loop: asyncio.AbstractEventLoop) -> None:
        self._next_slice = loop.call_later(GAP_S, self._rest, loop, time.thread_time())

    def _rest(self, loop: asyncio.AbstractEventLoop, worked_s: float) -> None:
        if time.thread_time() - worked_s < GAP_S / 2:  # else other coroutines use the CPU
            _without_cpu(lambda: _wait_for_io(loop))
        self._after_gap(loop)


def _ray_takes_cpu_back() -> bool:
    """Whether it would, if this thread were in `ray.wait`."""
    import ray

    if threading.current_thread() is not threading.main_thread():
        return False
    context: Any = ray.get_runtime_context()
    return context.get_actor_id() is None and "CPU" in context.get_assigned_resources()


def _wait_for_io(loop: Any) -> None:
    """Wait for a slice, or until the selector of a loop that stands still has an event."""
    poll = select.poll()
    if hasattr(loop, "_get_backend_id"):  # uvloop, which Ray prefers
        poll.register(loop._get_backend_id(), select.POLLIN)
    elif hasattr(getattr(loop, "_selector", None), "fileno"):
        poll.register(loop._selector, select.POLLIN)
    poll.poll(1000 * SLICE_S)


def _without_cpu(wait: Callable[[], None]) -> None:
    """Be in `ray.wait` until another thread has returned from `wait`."""
    import ray

    if (pending := pending_reference()) is None:
        wait()
        return
    reference, complete = pending

    def wake() -> None:
        try:
            wait()
        finally:
            complete()

    threading.Thread(target=wake, name="raycons-wait", daemon=True).start()
    ray.wait([reference], fetch_local=False)
