"""Calls functions that ask Ray, which may not answer for minutes.

Such a call needs a daemon thread of its own: a thread of an executor would keep the program from
ending.
"""

import asyncio
import concurrent.futures
from collections.abc import Callable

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
