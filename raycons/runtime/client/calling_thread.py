"""Lets a coroutine run the user's code in the thread that has called the blocking method.

    values = await in_calling_thread(list, cursor)

The background loop serves all threads of the process, and renews their leases. The user's code must
not run there: it may be slow, belong to its thread as a cursor of SQLite does, or call raycons, as
a module may that a pickle imports. Iterators, `key=`, codecs, pickles and callbacks are such code.

Each use wakes two threads. So frequent methods, such as `kv.put` and `item.done`, encode before
they go to the loop, and decode afterwards.
"""

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from raycons.runtime.client.background import running_background
from raycons.runtime.green_threads import start_thread


async def in_calling_thread[**P, T](
    function: Callable[P, T], /, *arguments: P.args, **named: P.kwargs
) -> T:
    """What the function returns or raises. On the user's own event loop, it is simply called.

    If no thread waits for this task, as for a timer, the function gets a new one.
    """
    background = running_background()
    if background is None:
        return function(*arguments, **named)
    ended: asyncio.Future[tuple[Any, BaseException | None]] = background.loop.create_future()

    def settle(result: Any, error: BaseException | None) -> None:
        if not ended.done():
            ended.set_result((result, error))

    def call(caught: type[BaseException]) -> None:
        if ended.cancelled():
            return
        try:
            outcome = function(*arguments, **named), None
        except caught as error:
            background.loop.call_soon_threadsafe(settle, None, error)
        else:
            background.loop.call_soon_threadsafe(settle, *outcome)

    if (waiter := background.waiter()) is not None:
        waiter.ask(partial(call, Exception))  # an interrupt ends its wait, and cancels this task
    else:
        start_thread(partial(call, BaseException), "user-code")
    result, error = await ended
    if error is not None:
        raise error
    return result  # type: ignore[no-any-return]


def create_subtask[T](coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """A task with the calling thread of the present one; cancel it if that one ends first."""
    background = running_background()
    if background is None:
        return asyncio.create_task(coroutine)
    return background.spawn(coroutine, background.waiter())
