"""Calls the function of `work` in threads, or its coroutines on an event loop of their own.

The threads are daemons. The interpreter would wait for those of a `ThreadPoolExecutor`, so a call
that hangs would outlast Ctrl-C and a second SIGTERM.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextvars
import inspect
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import Any

# A result and an exception. As the exception of a task, SystemExit would end its event loop.
Outcome = tuple[Any, BaseException | None]
Pending = concurrent.futures.Future[Outcome]

CLEAN_UP_S = 5.0  # for the coroutines that are cancelled when the work ends
MAX_HUNG = 1000  # threads with a call that has exceeded `at_most`
# For `asyncio.to_thread`, started on demand. Its usual handful would limit `concurrency`.
MAX_THREADS = 10_000


class AtMostExceeded(TimeoutError):
    """A call was cancelled or left behind, because its items were no longer this worker's."""


class TooManyHungCalls(AtMostExceeded):
    """It ends the work, since only the end of the process frees their threads."""


class Calls:
    """The calls of one function. Threads and the loop start when a call needs them."""

    def __init__(self, function: Callable[[Any], Any], at_most_s: float) -> None:
        """After `at_most_s`, a coroutine is cancelled, and a thread is left behind; 0: never."""
        self._function = function
        self._at_most_s = at_most_s
        self._is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
        self._context = contextvars.copy_context()
        self._jobs: SimpleQueue[tuple[Pending, Any] | None] = SimpleQueue()
        self._threads = 0
        self._running: set[Pending] = (
            set()
        )  # the calls in threads, with those that were left behind
        self._awaited = 0  # the others
        self._loop: _Loop | None = None

    def here(self, argument: Any) -> Any:
        """Call the function in this thread, and wait for the coroutine that it may return."""
        result = self._function(argument)
        if not inspect.isawaitable(result):
            return result
        return _unpacked(self._on_own_loop(result).result())

    async def in_thread(self, argument: Any) -> Any:
        """Call a plain function in a thread; the result may be awaitable."""
        if self._is_async:
            return self._function(argument)
        pending = Pending()
        self._running.add(pending)
        pending.add_done_callback(self._running.discard)
        if len(self._running) > self._threads:
            self._threads += 1
            threading.Thread(target=self._serve, name="queue-work", daemon=True).start()
        self._jobs.put((pending, argument))
        self._awaited += 1
        try:
            outcome = await self.within_limit(asyncio.wrap_future(pending))
        except AtMostExceeded as error:
            if len(self._running) - self._awaited < MAX_HUNG:
                raise
            raise TooManyHungCalls(
                f"{MAX_HUNG:,} calls have exceeded at_most={self._at_most_s:g} s and still hang in"
                " their threads: give the function's requests a timeout, and start the worker again"
            ) from error
        finally:
            self._awaited -= 1
        return _unpacked(outcome)

    async def on_this_loop(self, argument: Any) -> Any:
        """As `in_thread`, and await a coroutine on the present event loop."""
        result = await self.in_thread(argument)
        return await self.within_limit(result) if inspect.isawaitable(result) else result

    async def on_another_loop(self, argument: Any) -> Any:
        """As `in_thread`, and await a coroutine where it cannot block the present event loop."""
        result = await self.in_thread(argument)
        if not inspect.isawaitable(result):
            return result
        return _unpacked(await asyncio.wrap_future(self._on_own_loop(result)))

    async def within_limit(self, awaitable: Awaitable[Any]) -> Any:
        """Its result; raises AtMostExceeded when its items have gone to another worker."""
        try:
            async with asyncio.timeout(self._at_most_s or None) as limit:
                return await awaitable
        except TimeoutError as error:
            if not limit.expired():
                raise
            raise AtMostExceeded(f"it took longer than at_most={self._at_most_s:g} s") from error

    def close(self) -> None:
        """End each thread after its call, and cancel the coroutines."""
        self._jobs.put(None)
        if self._loop is not None:
            self._loop.close()

    def _serve(self) -> None:
        context = self._context.copy()
        while (job := self._jobs.get()) is not None:
            pending, argument = job
            if pending.set_running_or_notify_cancel():
                try:
                    pending.set_result((context.run(self._function, argument), None))
                except BaseException as error:  # noqa: BLE001 - the caller raises it
                    pending.set_result((None, error))
        self._jobs.put(None)  # for the next thread

    def _on_own_loop(self, awaitable: Awaitable[Any]) -> Pending:
        self._loop = self._loop or _Loop()
        return self._context.run(self._loop.begin, self.within_limit(awaitable))


class _Loop(threading.Thread):
    """An event loop that lasts, so that coroutines can share sessions and connections."""

    def __init__(self) -> None:
        super().__init__(name="queue-work", daemon=True)
        self._loop = asyncio.new_event_loop()
        self._loop.set_default_executor(concurrent.futures.ThreadPoolExecutor(MAX_THREADS))
        self._closing = asyncio.Event()
        self.start()

    def run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._closing.wait())

    def begin(self, awaitable: Awaitable[Any]) -> Pending:
        return asyncio.run_coroutine_threadsafe(_outcome(awaitable), self._loop)

    def close(self) -> None:
        with suppress(RuntimeError):  # it is closed already
            self._loop.call_soon_threadsafe(self._closing.set)
        self.join(CLEAN_UP_S)


async def _outcome(awaitable: Awaitable[Any]) -> Outcome:
    try:
        return await awaitable, None
    except BaseException as error:  # noqa: BLE001 - the caller raises it
        return None, error


def _unpacked(outcome: Outcome) -> Any:
    result, error = outcome
    if error is not None:
        raise error
    return result
