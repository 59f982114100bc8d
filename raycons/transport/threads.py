"""Calls functions that ask Ray, which may not answer for minutes.

Such a call needs a daemon thread of its own: a thread of an executor would keep the program from
ending.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
from collections.abc import Callable
from typing import ParamSpec, TypeVar

from raycons.green_threads import start_thread

P = ParamSpec("P")
T = TypeVar("T")


async def call_in_thread(question: Callable[P, T], *arguments: P.args, **named: P.kwargs) -> T:
    """The result of a call, which gets a thread of its own."""
    answer: concurrent.futures.Future[T] = concurrent.futures.Future()
    answer.set_running_or_notify_cancel()

    def call() -> None:
        try:
            answer.set_result(question(*arguments, **named))
        except Exception as error:  # noqa: BLE001 - the caller gets it
            answer.set_exception(error)

    start_thread(call, "raycons-lookup")
    return await asyncio.wrap_future(answer)
