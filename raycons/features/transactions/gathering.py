"""Waits for several databases at the same time, at less cost than `asyncio.gather`."""

import asyncio
from collections.abc import Coroutine, Iterable
from typing import Any


async def gather[T](calls: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """The results of all calls, which begin in this order; the first runs in the caller's task.

    A transaction does this in four phases, and each task costs it more turns of the loop. An
    exception waits for the other calls: cancelling a command would close a healthy connection.

    >>> asyncio.run(gather(asyncio.sleep(0, each) for each in "ab"))
    ['a', 'b']
    """
    waiting = [*calls]
    if not waiting:
        return []
    others = [asyncio.create_task(each) for each in waiting[1:]]
    try:
        return [await waiting[0], *[await each for each in others]]
    except asyncio.CancelledError:
        for each in others:
            each.cancel()
        await asyncio.gather(*others, return_exceptions=True)
        raise
    except Exception:
        await asyncio.gather(*others, return_exceptions=True)
        raise
