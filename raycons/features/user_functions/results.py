"""Runs the coroutine or generator that a call has returned, since its work is not done before.

Only the returned value shows these for a lambda or a decorator. The result of a generator is the
list of what it yields.
"""

from collections.abc import Awaitable
from contextlib import closing
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any

from raycons.features.user_functions.deadlines import Deadline, within
from raycons.features.user_functions.loops import SharedEventLoop

_NOT_BEGUN = (CoroutineType, GeneratorType, AsyncGeneratorType)

# For `isinstance`: the values that are no result yet.
UNFINISHED = (*_NOT_BEGUN, Awaitable)
# Usual types of results, which are cheaper to look up than to ask `Awaitable`.
PLAIN = frozenset({type(None), bool, int, float, str, bytes, tuple, list, dict})


def close_unstarted(result: Any) -> bool:
    """Whether a result is a coroutine or a generator, or a list with some; closes the coroutines.

    >>> close_unstarted([1, awaited(2)]), close_unstarted([1, 2])
    (True, False)
    """
    values = result if type(result) in (list, tuple) else (result,)
    found = [each for each in values if type(each) in _NOT_BEGUN]
    for each in found:
        if isinstance(each, CoroutineType):
            each.close()
    return bool(found)


def collected(returned: Any) -> Any:
    """The list of a plain generator, which needs no event loop; all else as it is."""
    return [*returned] if isinstance(returned, GeneratorType) else returned


async def awaited(returned: Any) -> Any:
    """The result of a call that has returned this."""
    if type(returned) is CoroutineType or isinstance(returned, Awaitable):
        returned = await returned
    # A task or an ObjectRef that a coroutine returns runs by itself, and is not waited for.
    while type(returned) in _NOT_BEGUN:
        if isinstance(returned, AsyncGeneratorType):
            return [each async for each in returned]
        returned = await returned if isinstance(returned, CoroutineType) else [*returned]
    return returned


def finished(returned: Any, loop: SharedEventLoop, deadline: Deadline | None = None) -> Any:
    """`awaited` for blocking code; raises TimeoutError if it cancels a coroutine at `deadline`."""
    returned = collected(returned)
    if not isinstance(returned, UNFINISHED):
        return returned
    return loop.run(within(deadline, awaited(returned)))


def finished_alone(returned: Any) -> Any:
    """`finished` for a single call, on an event loop that ends with it."""
    with closing(SharedEventLoop()) as loop:
        return finished(returned, loop)
