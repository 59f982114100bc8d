"""Runs the coroutines of a function on one event loop, so that they can share connections."""

import asyncio
import threading
import weakref
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from typing import Any, NamedTuple

from raycons.util import thread_locks

CLEAN_UP_S = 5.0  # for the coroutines that `close` cancels
# For `asyncio.to_thread`, started on demand. Its usual handful would limit `concurrency`, and the
# threads that cancelled calls leave behind would use them up.
MAX_THREADS = 10_000


class Outcome(NamedTuple):
    """The end of a call. As the exception of a task, SystemExit would end its event loop."""

    result: Any = None
    error: BaseException | None = None

    def unpacked(self) -> Any:
        """Return the result, or raise the error."""
        if self.error is not None:
            raise self.error
        return self.result


async def outcome_of(awaitable: Awaitable[Any]) -> Outcome:
    """What it returns or raises."""
    try:
        return Outcome(await awaitable)
    except GeneratorExit:
        raise
    except BaseException as error:  # noqa: BLE001  `unpacked` raises it
        return Outcome(error=error)


class _Threads(ThreadPoolExecutor):
    """Gives `run_in_executor` the call's context, which has its deadline, as `to_thread` does."""

    def submit(self, fn: Callable[..., Any], /, *arguments: Any, **named: Any) -> Future[Any]:
        return super().submit(copy_context().run, fn, *arguments, **named)


class SharedEventLoop:
    """An event loop that one of the threads which wait for it runs, until `begin` gives it its own.

    So a worker with a single thread runs its units there, where Ray knows their task.
    """

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._changed = thread_locks.Condition()
        self._is_running = False
        self._is_current = False
        self._thread: threading.Thread | None = None
        self._closing: Future[None] = thread_locks.Future()

    def make_current(self) -> None:
        """Have `asyncio.get_event_loop` return it in this thread, also while it does not run."""
        with self._changed:
            asyncio.set_event_loop(self._made())
            self._is_current = True

    def run(self, awaitable: Awaitable[Any]) -> Any:
        """What it returns or raises. Those of several threads run concurrently."""
        if asyncio._get_running_loop() is not None:  # as in a notebook; a thread runs only one loop
            return self.begin(awaitable).result().unpacked()
        return self._wait(self._submit(awaitable)).unpacked()

    def begin(self, awaitable: Awaitable[Any]) -> Future[Outcome]:
        """Run it without waiting, in a thread that keeps the loop running until `close`."""
        with self._changed:
            if self._thread is None:
                self._thread = threading.Thread(
                    target=self._serve, name="raycons-coroutines", daemon=True
                )
                self._thread.start()
        return self._submit(awaitable)

    def close(self) -> None:
        """Cancel all its tasks, and close it. No thread may be in `run`."""
        if self._is_current:
            asyncio.set_event_loop(None)
        if self._thread is None:
            self._clean_up()
        elif not self._closing.done():
            self._closing.set_result(None)
            self._thread.join(CLEAN_UP_S)

    def _made(self) -> asyncio.AbstractEventLoop:
        with self._changed:
            if self._loop is None:
                self._loop = asyncio.new_event_loop()
                self._loop.set_default_executor(_Threads(MAX_THREADS))
                weakref.finalize(self, self._loop.close).atexit = False  # its thread may run it
            return self._loop

    def _submit(self, awaitable: Awaitable[Any]) -> Future[Outcome]:
        return asyncio.run_coroutine_threadsafe(outcome_of(awaitable), self._made())

    def _wait(self, pending: Future[Any]) -> Any:
        """Its result; runs the loop meanwhile, unless another thread does."""
        pending.add_done_callback(self._notify)
        with self._changed:
            self._changed.wait_for(lambda: pending.done() or not self._is_running)
            is_mine = not pending.done()
            self._is_running |= is_mine
        if is_mine:
            try:
                loop = self._made()
                loop.run_until_complete(asyncio.wrap_future(pending, loop=loop))
            finally:
                self._is_running = False
                self._notify()
        return pending.result()

    def _notify(self, _: object = None) -> None:
        with self._changed:
            self._changed.notify_all()

    def _serve(self) -> None:
        while not self._closing.done():
            # Any task that raises these stops the loop. The call that awaits it gets them, too.
            with suppress(SystemExit, KeyboardInterrupt):
                self._wait(self._closing)
        self._clean_up()

    def _clean_up(self) -> None:
        loop = self._loop
        if loop is None or loop.is_closed():
            return
        if asyncio._get_running_loop() is None:
            loop.run_until_complete(_cancel_tasks())
        loop.close()


async def _cancel_tasks() -> None:
    """As at the end of `asyncio.run`, which would also wait for the threads of overdue calls."""
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    await asyncio.get_running_loop().shutdown_asyncgens()
