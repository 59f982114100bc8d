"""Waits and tasks that the standard library lacks."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from typing import Any

_running: set[asyncio.Future[Any]] = set()  # event loops keep only weak references


async def first_completed[T](*works: Awaitable[T]) -> T:
    """The outcome of the work that ends first, or is first in a tie; the others are cancelled."""
    tasks = [asyncio.ensure_future(work) for work in works]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        return next(task for task in tasks if task.done()).result()
    finally:
        for task in tasks:
            task.cancel()
            ignore_outcome(task)


def in_background[T](work: Awaitable[T]) -> asyncio.Future[T]:
    """Run `work` as a task that lives until it ends, even if the caller drops it."""
    task = asyncio.ensure_future(work)
    _running.add(task)
    task.add_done_callback(_running.discard)
    return task


def ignore_outcome(future: asyncio.Future[Any]) -> None:
    """Keep asyncio from logging the exception of a future that nobody may await."""
    future.add_done_callback(lambda done: done.cancelled() or done.exception())


async def wait_for_event(event: asyncio.Event, timeout_s: float) -> None:
    """Wait until the event is set, for at most `timeout_s`."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()


def wait_until(condition: Callable[[], bool], timeout_s: float, interval_s: float = 0.1) -> bool:
    """Block until `condition` holds; returns False if it still does not after `timeout_s`."""
    deadline = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() >= deadline:
            return False
        time.sleep(interval_s)
    return True
