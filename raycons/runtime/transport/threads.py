"""Calls functions that ask Ray, which may not answer for minutes.

Such a call needs a daemon thread of its own: a thread of an executor would keep the program from
ending.
"""

import asyncio
import concurrent.futures
from collections import Counter
from collections.abc import Callable, Coroutine, Hashable
from typing import Any

from raycons.runtime.green_threads import start_thread
from raycons.runtime.ray_internals.process import ray_connection_id
from raycons.util import thread_locks

CHECK_S = 1.0  # between two checks that a pending call still has its connection to Ray


async def call_in_thread[**P, T](
    question: Callable[P, T], *arguments: P.args, **named: P.kwargs
) -> T:
    """The result of a call, which gets a thread of its own."""
    answer: concurrent.futures.Future[T] = thread_locks.Future()
    answer.set_running_or_notify_cancel()

    def call() -> None:
        try:
            answer.set_result(question(*arguments, **named))
        except Exception as error:  # noqa: BLE001 - the caller gets it
            answer.set_exception(error)

    start_thread(call, "raycons-lookup")
    return await asyncio.wrap_future(answer)


async def call_while_connected[**P, T](
    question: Callable[P, T], *arguments: P.args, **named: P.kwargs
) -> T:
    """As `call_in_thread`, but raises ConnectionError if this process leaves its Ray meanwhile.

    A call that is waiting for a dead head during `ray.shutdown` never returns.
    """
    connection = ray_connection_id()
    answer = asyncio.create_task(call_in_thread(question, *arguments, **named))
    try:
        while ray_connection_id() == connection:
            await asyncio.wait([answer], timeout=CHECK_S)
            if answer.done():
                return answer.result()
        raise ConnectionError("this process has disconnected from Ray")
    finally:
        if not answer.get_loop().is_closed():
            answer.cancel()


class SingleFlight[T]:
    """Runs at most one call per key and event loop at a time. It caches no results."""

    def __init__(self) -> None:
        self._calls: dict[Hashable, asyncio.Task[T]] = {}
        self._callers: Counter[asyncio.Task[T]] = Counter()

    async def run(self, key: Hashable, call: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Join the call in flight for `key`, or start `call`. It ends with its last caller."""
        key = asyncio.get_running_loop(), key
        task = self._calls.get(key)
        if task is None or task.done():
            task = self._calls[key] = asyncio.create_task(call())
        self._callers[task] += 1
        try:
            return await asyncio.shield(task)
        finally:
            self._callers[task] -= 1
            if not self._callers[task]:
                del self._callers[task]
                if self._calls.get(key) is task:
                    del self._calls[key]
                if not task.get_loop().is_closed():
                    task.cancel()
