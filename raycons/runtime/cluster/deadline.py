"""Deadlines for calls that ask Ray, which may take a minute to answer while its head is down."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from raycons.arguments import check_seconds
from raycons.errors import RayconsError, Unavailable

MARGIN_S = 5.0  # for the answer of a supervisor that applies the timeout itself


@contextlib.asynccontextmanager
async def with_deadline(
    timeout_s: float,
    what: str,
    error: type[RayconsError] = Unavailable,
    margin_s: float = 0.0,
) -> AsyncIterator[None]:
    """Fail with `error` if a call takes longer than `timeout_s` plus `margin_s`.

    `what` says what did not happen in time, and what to do about it. Raises BadArgument for an
    invalid timeout.
    """
    timeout_s = check_seconds("timeout", timeout_s)
    try:
        async with asyncio.timeout(timeout_s + margin_s) as limit:
            yield
    except TimeoutError:
        if not limit.expired():
            raise
        raise error.timed_out(f"timed out after {timeout_s:g} s: {what}") from None
