"""Runs the coroutines of one worker on one event loop: an instance may keep what belongs to it."""

from __future__ import annotations

import asyncio
import threading
import weakref
from collections.abc import Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

# For `asyncio.to_thread`, started on demand. Its usual handful would limit `concurrency`, and the
# threads that cancelled calls leave behind would use them up.
MAX_THREADS = 10_000


class SharedEventLoop:
    """An event loop without a thread of its own; one of the threads that wait for it runs it.

    So a worker with a single thread runs its units there, where Ray knows their task.
    """

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._changed = threading.Condition()
        self._is_running = False

    def make_current(self) -> None:
        """Have `asyncio.get_event_loop` return it in this thread, also while it does not run."""
        with self._changed:
            asyncio.set_event_loop(self._made())

    def _made(self) -> asyncio.AbstractEventLoop:
        if self._loop is None:
            self._loop = asyncio.new_event_loop()
            self._loop.set_default_executor(ThreadPoolExecutor(MAX_THREADS))
            weakref.finalize(self, self._loop.close)
        return self._loop

    def run(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        """What the coroutine returns or raises. Those of several threads run concurrently."""
        outcome: Future[Any] = Future()
        with self._changed:
            loop = self._made()
            ended = asyncio.run_coroutine_threadsafe(self._await(coroutine, outcome), loop)
            self._changed.wait_for(lambda: outcome.done() or not self._is_running)
            is_mine = not outcome.done()
            self._is_running |= is_mine
        if is_mine:
            try:
                loop.run_until_complete(asyncio.wrap_future(ended, loop=loop))
            finally:
                with self._changed:
                    self._is_running = False
                    self._changed.notify_all()
        return outcome.result()

    async def _await(self, coroutine: Coroutine[Any, Any, Any], outcome: Future[Any]) -> None:
        try:
            outcome.set_result(await coroutine)
        except BaseException as error:  # noqa: BLE001  `run` raises it, in the thread of its unit
            outcome.set_exception(error)
        with self._changed:
            self._changed.notify_all()
