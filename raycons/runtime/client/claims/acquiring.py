"""Waits, for asyncio, until `claim_session` has made, resumed or released a claim."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from raycons import errors
from raycons.runtime.client import long_waits
from raycons.runtime.client.claims.claim_handle import ClaimHandle, ignore
from raycons.runtime.client.claims.claim_session import ClaimSession
from raycons.runtime.client.requests import outcome

OnLost = Callable[[str], object]  # called with the reason

# The timeout of the cluster's answer, if the caller does not wait for the grant.
REPLY_TIMEOUT_S = 10.0


async def acquire(
    claim_session: ClaimSession, holder: ClaimHandle, name: str, timeout: float | None
) -> bool:
    """Make a claim on `name`; returns whether it was granted within `timeout` seconds.

    Otherwise, and if this is cancelled, the claim is withdrawn. A granted claim can be lost before
    this returns: see `ClaimSession.is_held`.
    """
    granted: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
    holder.granted = partial(resolve, granted)
    limit_s = timeout if holder.waits else timeout or REPLY_TIMEOUT_S
    left_s = None if limit_s is None else limit_s - holder.waited_s()
    claim_session.claim(holder)
    try:
        async with asyncio.timeout(left_s):
            with long_waits.awaiting():
                result = await granted
    except TimeoutError:
        claim_session.release(holder, ignore)
        if holder.waits or timeout:
            return False
        raise errors.Unavailable.timed_out(
            f"the cluster did not confirm within {REPLY_TIMEOUT_S:g} s whether {name!r} is free; "
            "it was not acquired: a majority of the members may be down"
        ) from None
    except asyncio.CancelledError:
        claim_session.release(holder, ignore)
        raise
    if not isinstance(result, int):
        raise outcome.to_exception(result)
    return result > 0


async def resume(claim_session: ClaimSession, lost: ClaimHandle) -> bool:
    """Claim again what was lost with its lease; False if another program has had it since."""
    resumed: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
    claim_session.resume(lost, partial(resolve, resumed))
    try:
        async with asyncio.timeout(REPLY_TIMEOUT_S):
            return await resumed
    except (TimeoutError, asyncio.CancelledError) as error:
        claim_session.release(lost, ignore)
        if isinstance(error, asyncio.CancelledError):
            raise
        return False


async def release(claim_session: ClaimSession, holder: ClaimHandle) -> bool | errors.OutcomeUnknown:
    """Release a claim; returns False if another program has had the same before.

    If the lease ended before the release arrived, the claim is resumed, and released again. If
    nobody can tell, this returns OutcomeUnknown.
    """
    while True:
        released: asyncio.Future[bool | errors.OutcomeUnknown]
        released = asyncio.get_running_loop().create_future()
        claim_session.release(holder, partial(resolve, released))
        held = await released
        if held or not await resume(claim_session, holder):
            return held


def resolve(future: asyncio.Future[Any], result: Any) -> None:
    """Set the result, unless nobody waits for it any more."""
    if not future.done():
        future.set_result(result)
