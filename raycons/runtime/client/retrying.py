"""Calls that wait for the cluster as long as it takes."""

import asyncio
from collections.abc import Awaitable, Callable

from raycons import errors

RETRY_S = 0.5


async def retry_until_served[T](call: Callable[[], Awaitable[T]]) -> T:
    """Repeat `call` until the cluster answers: a result must not be lost with the network.

    Raises Unreachable if no member can answer any more.
    """
    while True:
        try:
            return await call()
        except errors.Unreachable:
            raise
        except errors.Unavailable, errors.Overloaded, errors.OutcomeUnknown:
            await asyncio.sleep(RETRY_S)
