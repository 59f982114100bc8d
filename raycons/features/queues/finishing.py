"""Finishes items: deletes them from their queue, or returns them to it.

Items that are finished together end in one operation, which goes on if the caller stops waiting.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from raycons import errors
from raycons.features.kv.fencing import await_outcome
from raycons.features.queues.builder import QueueOperationBuilder, error_text
from raycons.features.queues.claims import DONE, ItemDisposition
from raycons.features.user_functions.failures import decisive
from raycons.runtime.client.claims.acquiring import REPLY_TIMEOUT_S
from raycons.runtime.client.claims.claim_handle import ClaimHandle
from raycons.runtime.client.claims.leases import Callback
from raycons.runtime.state_machines.kv.queues.messages import MAX_US, Disposition

if TYPE_CHECKING:
    from raycons.features.queues.items import AsyncItem


_RESULTS_BYTES = 512 * 1024  # an operation ends with the result that reaches this


def failure_outcome(error: BaseException | str | ItemDisposition | None) -> ItemDisposition:
    """The end of an item whose attempt has failed with this error.

    The text of an error is the user's code, so blocking handles call this first, and pass the end.
    """
    if isinstance(error, ItemDisposition):
        return error
    error = decisive(error) if isinstance(error, BaseException) else error
    if isinstance(error, errors.RetryAfter):
        after_us = round(min(error.seconds * 1e6, MAX_US))
        text = "" if after_us else "RetryAfter: 0.0"  # for `QueueStats.retry_errors`
        return ItemDisposition(Disposition.DECLINED, text, after_us=after_us)
    return ItemDisposition(Disposition.FAILED, error_text(error), isinstance(error, errors.GiveUp))


def stored_result[V](
    item: AsyncItem[V], result: Any, builder: QueueOperationBuilder[Any]
) -> bytes | None:
    """The bytes of a result, with the codec of the values; None if the queue keeps none."""
    if result is None or not item._claim.item.keeps_result:
        return None
    return builder.encode_value(result)


def is_open[V](item: AsyncItem[V]) -> bool:
    """Whether its end is not known."""
    return item.in_doubt or not item.finished


async def finish[V](
    items: Sequence[AsyncItem[V]],
    end: ItemDisposition,
    results: Sequence[Any],
    timeout: float | None,
) -> None:
    """Delete or return items of one `take`.

    Raises LockLost if another program has had an item, and OutcomeUnknown after `timeout`.
    """
    begin_finish(items, end, results)
    await await_finish(items, timeout)


def begin_finish[V](
    items: Sequence[AsyncItem[V]], end: ItemDisposition, results: Sequence[Any] = ()
) -> None:
    """Begin to `finish` items, unless that has begun; none, if a result cannot be encoded.

    The operation is submitted before this returns, so the caller can add another to its frame.
    """
    if not items:
        return
    first, pairs = items[0], zip(items, results, strict=False)
    encoded = iter([stored_result(item, each, item._source.builder) for item, each in pairs])
    first.check_loop()
    releases: list[tuple[ClaimHandle, Callback]] = []
    size_bytes = 0
    for item in items:
        if size_bytes >= _RESULTS_BYTES:
            first._claim_session.release_all(releases)
            releases, size_bytes = [], 0
        result = next(encoded, None)
        size_bytes += len(result or b"")
        item.finished = item.in_doubt = True
        if item._is_held:
            item._is_held, item._claim.end, item._claim.result = False, end, result
            item._ending = first._loop.create_future()
            releases.append((item._claim, partial(item._released, item._ending)))
        elif item._ending is None:
            item._ending = asyncio.ensure_future(item._release_lost(end, result))
    first._claim_session.release_all(releases)


async def await_finish[V](items: Sequence[AsyncItem[V]], timeout: float | None) -> None:
    """Wait for all that `begin_finish` has begun, and then raise the first error."""
    if not items:
        return
    endings = [item._ending for item in items if item._ending is not None]
    name = items[0]._source.builder.name
    if not all(ending.done() for ending in endings):
        await await_outcome(_all_of(endings), timeout, f"{name!r} is released")
    failed = next((each.result() for each in endings if each.result() is not True), None)
    for item in items:
        item._ending, item.in_doubt = None, isinstance(failed, errors.OutcomeUnknown)
    if failed is False or isinstance(failed, errors.LockLost):
        raise lost_error(name, failed or f"{name!r} was lost while it was being released")
    if failed is not None:
        raise failed


async def _all_of(endings: Sequence[asyncio.Future[Any]]) -> None:
    """Wait for releases, most of which come with one answer; they go on if this is cancelled."""
    for ending in reversed(endings):
        if not ending.done():
            await asyncio.shield(ending)


async def exit_block[V](items: Sequence[AsyncItem[V]], error: BaseException | None) -> None:
    """Finish the items of a `with` block; raises only if the block did not: `error`."""
    unfinished = [item for item in items if not item.finished]
    if error is None:
        await finish(unfinished, DONE, (), None)
        return
    with suppress(errors.LockLost, errors.OutcomeUnknown):
        await finish(unfinished, failure_outcome(error), (), REPLY_TIMEOUT_S)


def lost_error(name: str, reason: object) -> errors.LockLost:
    """The error for an item that is no longer held by this program."""
    return errors.LockLost(
        f"an item of queue {name!r} was lost before its work was done ({reason}):"
        " another program may have taken it"
    )
