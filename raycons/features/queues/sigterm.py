"""Lets SIGTERM stop the loops of `work` between two items.

A process has one handler, and may run several loops. The handler is installed while at least one of
them runs in the main thread, and stops them all. It also calls the handler that the program had
set. If that raises, as `sys.exit` does, the last loop of the main thread raises the exception when
its item is finished.
"""

import asyncio
import os
import signal
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from types import FrameType
from typing import Any

from raycons.runtime.exit_hooks import exit_on_sigterm, has_sigterm_handler


class Aborted(KeyboardInterrupt):
    """A second SIGTERM has interrupted the work on an item.

    `ray.get` and asyncio's event loop go on after other exceptions of a signal handler.
    """


class SigtermStop:
    """The signals of one loop: the first calls `stop`, and later ones also `abort`.

    Both run in a signal handler.
    """

    def __init__(self, stop: Callable[[], object], abort: Callable[[], object] = lambda: 0) -> None:
        self.in_main_thread = threading.current_thread() is threading.main_thread()
        self.is_calling = False
        self._is_interrupted = False
        self._stop = stop
        self._abort = abort

    def listen(self) -> None:
        """Begin to handle signals; raises SystemExit if the program has outlived an earlier one."""
        _handler.add(self)

    def close(self) -> None:
        """Undo `listen`, also if that was interrupted; raises what the program's handler raised."""
        _handler.remove(self)

    def call[V, T](self, function: Callable[[V], T], value: V) -> T:
        """Call a function; raises Aborted at a second signal."""
        try:
            self.is_calling = self.in_main_thread
            return function(value)
        except BaseException:
            if self._is_interrupted:  # `ray.get` raises an exception of its own
                raise Aborted from None
            raise
        finally:
            self.is_calling = False

    def notify(self, count: int) -> None:
        """So many signals have arrived."""
        if count:
            self._stop()
        if count > 1:
            self._is_interrupted = self.is_calling
            self._abort()


class CancellableWait:
    """Waits that another thread or a signal handler can end."""

    def __init__(self) -> None:
        self._is_cancelled = False
        self._loop: asyncio.AbstractEventLoop | None = None
        self._scope: asyncio.Timeout | None = None

    async def run[T](self, awaitable: Awaitable[T]) -> T:
        """The result; raises Aborted after `cancel` or `interrupt`."""
        self._loop = asyncio.get_running_loop()
        scope = self._scope = asyncio.timeout(0 if self._is_cancelled else None)
        try:
            async with scope:
                return await awaitable
        except TimeoutError:
            if scope.expired():
                raise Aborted from None
            raise
        finally:
            self._scope = None

    def cancel(self) -> None:
        """End the present wait and all later ones."""
        self._is_cancelled = True
        if self._loop is not None:
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self.interrupt)

    def interrupt(self) -> None:
        """End only the present wait; call this on the loop."""
        if self._scope is not None and not self._scope.expired():
            self._scope.reschedule(0)


class _Handler:
    def __init__(self) -> None:
        self._loops: list[SigtermStop] = []
        self._installed: Callable[[int, FrameType | None], None] | None = None
        self._former: Any = None  # the handler that it replaces
        self._calls_former = False
        self._count = 0  # of the signals since it was installed
        self._deferred: BaseException | None = None  # what the former handler has raised
        self._is_terminated = False  # a signal has come that would have ended the program

    def add(self, loop: SigtermStop) -> None:
        if loop.in_main_thread and self._installed is None:
            self._install()
        self._loops.append(loop)
        loop.notify(self._count)

    def remove(self, loop: SigtermStop) -> None:
        if loop in self._loops:
            self._loops.remove(loop)
        if loop.in_main_thread and not [each for each in [*self._loops] if each.in_main_thread]:
            self._uninstall()
            deferred, self._deferred = self._deferred, None
            if deferred is not None:
                raise deferred

    def forget(self) -> None:
        """A forked child runs no loop."""
        self._uninstall()
        self._loops, self._deferred, self._is_terminated = [], None, False

    def _install(self) -> None:
        if self._is_terminated:  # or `while True: queue.work(...)` would never end
            raise SystemExit(128 + signal.SIGTERM)
        former: Any = signal.getsignal(signal.SIGTERM)
        if former in (None, signal.SIG_IGN):  # None is from outside Python, and cannot be restored
            return

        def handler(number: int, frame: FrameType | None) -> None:
            if handler is self._installed:
                self._handle(number, frame)
            else:  # a handler that the function of an earlier loop has set passes the signal on
                (former if callable(former) else exit_on_sigterm)(number, frame)

        # A task must not succeed because Ray stops its worker, so that handler is called, too.
        is_of_ray_worker = getattr(former, "__qualname__", "").startswith("Worker.main_loop")
        self._calls_former = has_sigterm_handler() or is_of_ray_worker
        self._installed, self._former, self._count = handler, former, 0
        vars(handler)["replaced_handler"] = former  # for forked children: see `runtime.forks`
        signal.signal(signal.SIGTERM, handler)

    def _uninstall(self) -> None:
        if self._installed is not None and signal.getsignal(signal.SIGTERM) is self._installed:
            signal.signal(signal.SIGTERM, self._former)
        self._installed, self._former, self._count = None, None, 0

    def _handle(self, number: int, frame: FrameType | None) -> None:
        self._count += 1
        loops = [*self._loops]
        for loop in loops:
            loop.notify(self._count)
        if self._calls_former:
            try:
                self._former(number, frame)
            except BaseException as error:  # noqa: BLE001 - `remove` raises it
                self._deferred = error
        else:
            self._is_terminated = True
        if self._count > 1 and any(loop.is_calling for loop in loops):
            raise Aborted


_handler = _Handler()
os.register_at_fork(after_in_child=_handler.forget)
