"""Items, and how they are taken from a queue.

`take` makes a claim (`claims`) under the client's lease, and wraps each granted one in an item.
`finishing` ends these claims.
"""

import asyncio
from collections.abc import Iterable, Sequence
from functools import cached_property
from types import TracebackType
from typing import TYPE_CHECKING, Any, NamedTuple, Self, overload

from raycons import errors
from raycons.arguments import check_int
from raycons.errors import BadArgument
from raycons.features.kv.fencing import HeldClaim, LoopBound
from raycons.features.queues.builder import QueueOperationBuilder, checked_timeout
from raycons.features.queues.claims import DECLINED, DONE, FAILED, ItemClaim, ItemDisposition
from raycons.features.queues.finishing import (
    await_finish,
    begin_finish,
    exit_block,
    failure_outcome,
    finish,
    is_open,
    lost_error,
)
from raycons.features.queues.rules import tick_time
from raycons.runtime.client.claims import acquiring
from raycons.runtime.client.claims.acquiring import OnLost
from raycons.runtime.client.claims.claim_handle import ignore
from raycons.runtime.client.claims.claim_session import ClaimSession
from raycons.runtime.client.not_picklable import NotPicklable
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.clock import boottime
from raycons.runtime.serialization.codecs import ValueCodec
from raycons.runtime.state_machines.kv.queues.messages import MAX_ITEMS

if TYPE_CHECKING:
    from datetime import datetime


class ItemSource[V](NamedTuple):
    """The queue that items are taken from."""

    client: AsyncClient
    builder: QueueOperationBuilder[V]
    holder: object = None  # the cluster's handle, which must live as long as the items do


class AsyncItem[V](NotPicklable, LoopBound):
    """An item that this program has taken, returned by `AsyncQueue.take`.

    Leaving its `async with` block calls `done`, or `give_back` after an exception, unless the block
    already did so. If the item is lost in the meantime, `lost` is set, and leaving the block raises
    LockLost.
    """

    value: V

    def __init__(
        self,
        source: ItemSource[V],
        claim_session: ClaimSession,
        claim: ItemClaim,
        on_lost: OnLost | None,
        *,
        loop: asyncio.AbstractEventLoop | None = None,
    ) -> None:
        super().__init__(loop)
        item = claim.item
        self.id = item.item_id  # as in its ticket
        self.deliveries = item.deliveries + 1  # including this one
        # The tick of a schedule that has put it, in UTC.
        self.tick: datetime | None = tick_time(item.tick_us) if item.tick_us else None
        self.finished = False  # whether `done` or `give_back` was called
        self.in_doubt = False  # whether that call ended before the cluster had answered
        self._source = source
        self._claim_session = claim_session
        self._claim = claim
        self._on_lost = on_lost
        self._is_held = True
        self._loss = ""  # the reason, while it is lost
        self._may_resume = False
        # The result of its release: True; False if another program has had it; or an exception.
        self._ending: asyncio.Future[Any] | None = None
        claim.end, claim.lost = FAILED, self._handle_loss

    # Made at their first use: few items are ever lost.

    @cached_property
    def lost(self) -> asyncio.Event:
        """Set when the item is lost."""
        return asyncio.Event()

    @cached_property
    def _resuming(self) -> asyncio.Lock:
        return asyncio.Lock()

    @property
    def claim(self) -> HeldClaim:
        """The claim that `holding=` sends with a write; raises LockLost, or NotHeld."""
        return HeldClaim(self._held().claim, self._source.builder.name, self._claim_session.cluster)

    @property
    def token(self) -> int:
        """The fencing token, higher than that of any item previously taken from this queue.

        Raises LockLost or NotHeld.
        """
        return self._held().token

    async def resume(self) -> None:
        """Retake the item if it was lost. Raises LockLost if another program has taken it since."""
        if not self._may_resume:
            return
        self.check_loop()
        async with self._resuming:
            if self._may_resume:  # another task may have tried meanwhile
                # If it was given up, an earlier call was cancelled.
                claim = self._claim
                self._is_held = not claim.given_up and await acquiring.resume(
                    self._claim_session, claim
                )
                self._may_resume = False
            self._held()
            self._loss = ""
            self.lost.clear()

    async def done(self, result: Any = None, *, timeout: float | None = None) -> None:
        """Remove the item from the queue. Raises LockLost if another program has taken it since.

        If the item has a ticket, `result` is encoded with the queue's codec, and the ticket returns
        it.

        Raises OutcomeUnknown after `timeout` seconds. The operation then continues in the
        background, and calling this again waits for it.
        """
        await finish([self], DONE, [result], checked_timeout(timeout))

    async def give_back(
        self, error: BaseException | str | None = None, *, timeout: float | None = None
    ) -> None:
        """Return the item to the queue, and record `error`. Raises the same errors as `done`.

        With `GiveUp`, the item fails immediately. `RetryAfter` does not use up an attempt.
        """
        await finish([self], failure_outcome(error), (), checked_timeout(timeout))

    async def decline(self, *, timeout: float | None = None) -> None:
        """Return the item without using up an attempt, for example on shutdown; see `done`."""
        await finish([self], DECLINED, (), checked_timeout(timeout))

    async def next(
        self,
        result: Any = None,
        *,
        blocking: bool = True,
        timeout: float | None = None,
        on_lost: OnLost | None = None,
    ) -> AsyncItem[V]:
        """Combine `done(result)` and the queue's `take` in one request, with the errors of both.

        If this raises QueueEmpty, or the codec's error for the next item, the current item is still
        marked as done. `timeout` applies only to the wait for the next item.
        """
        return (
            await finish_and_take(self._source, [self], [result], 1, blocking, timeout, on_lost)
        )[0]

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        await exit_block([self], error)

    def _held(self) -> ItemClaim:
        if self._is_held:
            return self._claim
        name = self._source.builder.name
        if self._loss:
            raise errors.LockLost(f"{name!r} was lost: {self._loss}")
        raise errors.NotHeld(f"item {self.id} of queue {name!r} is not held: it is finished")

    def _handle_loss(self, reason: str) -> None:
        if self._is_held:
            self._is_held, self._may_resume, self._loss = False, True, reason
            self.lost.set()
            self.report_loss(self._on_lost, reason)

    def _released(self, ending: asyncio.Future[Any], held: Any) -> None:
        if held:
            self._claim.lost = ignore  # it refers to this item, and the cycle would be costly
            ending.set_result(held)
        else:  # event loops keep only weak references to tasks
            self._task = asyncio.ensure_future(self._release_again(ending))

    async def _release_again(self, ending: asyncio.Future[Any]) -> None:
        """The lease ended before the release arrived; the work counts if the claim is resumed."""
        held: Any = False
        try:
            if await acquiring.resume(self._claim_session, self._claim):
                held = await acquiring.release(self._claim_session, self._claim)
        finally:
            ending.set_result(held)

    async def _release_lost(self, end: ItemDisposition, result: bytes | None) -> Any:
        try:
            if end is DONE:
                await self.resume()
            claim = self._held()
        except errors.RayconsError as error:
            return error
        self._is_held, claim.end, claim.result = False, end, result
        return await acquiring.release(self._claim_session, claim)


class AsyncItems[V](NotPicklable, Sequence[AsyncItem[V]]):
    """Items that this program has taken together, returned by `AsyncQueue.take_many`.

    Leaving its `async with` block calls `done` for each item, or `give_back` after an exception,
    unless the block already finished that item. If an item was lost in the meantime, leaving the
    block raises LockLost after finishing the others.
    """

    def __init__(self, items: Sequence[AsyncItem[V]], most: int = 1) -> None:
        self._items = items
        self._most = most

    @overload
    def __getitem__(self, place: int) -> AsyncItem[V]: ...
    @overload
    def __getitem__(self, place: slice) -> Sequence[AsyncItem[V]]: ...
    def __getitem__(self, place: int | slice) -> AsyncItem[V] | Sequence[AsyncItem[V]]:
        return self._items[place]

    def __len__(self) -> int:
        return len(self._items)

    async def done(
        self, results: Iterable[Any] | None = None, *, timeout: float | None = None
    ) -> None:
        """Remove the items from the queue. Raises LockLost if any of them was lost.

        `results` must contain one result per item, including items that are already finished.

        Raises OutcomeUnknown after `timeout` seconds. The operation then continues in the
        background, and calling this again waits for it.
        """
        timeout = checked_timeout(timeout)
        items, chosen = self._open_items(results)
        await finish(items, DONE, chosen, timeout)

    async def give_back(
        self, error: BaseException | str | None = None, *, timeout: float | None = None
    ) -> None:
        """Return the items to the queue, and record `error`. Raises the same errors as `done`."""
        await finish(
            self._open_items(None)[0], failure_outcome(error), (), checked_timeout(timeout)
        )

    async def decline(self, *, timeout: float | None = None) -> None:
        """Return the items without using up an attempt. Raises the same errors as `done`."""
        await finish(self._open_items(None)[0], DECLINED, (), checked_timeout(timeout))

    async def next(
        self,
        results: Iterable[Any] | None = None,
        *,
        blocking: bool = True,
        timeout: float | None = None,
        on_lost: OnLost | None = None,
    ) -> AsyncItems[V]:
        """Combine `done(results)` and the same `take_many` in one request, with the errors of both.

        If this raises QueueEmpty, or the codec's error for the next items, the current items are
        still marked as done. `timeout` applies only to the wait for the next items.
        """
        (items, chosen), source, most = self._open_items(results), self[0]._source, self._most
        return AsyncItems(
            await finish_and_take(source, items, chosen, most, blocking, timeout, on_lost), most
        )

    def _open_items(self, results: Iterable[Any] | None) -> tuple[list[AsyncItem[V]], list[Any]]:
        """The items whose end is not known, and their results, if there are any."""
        items = [item for item in self._items if is_open(item)]
        if results is None:
            return items, []
        given = [*results]
        if len(given) != len(self._items):
            raise BadArgument(
                f"there are {len(given)} results for {len(self)} items; expected one per item"
            )
        pairs = zip(self._items, given, strict=True)
        return items, [result for item, result in pairs if is_open(item)]

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        await exit_block(self._items, error)


# With the codec's error, and how each one returns.
type Unreadables[V] = dict[AsyncItem[V], tuple[Exception, ItemDisposition]]


def is_suspect[V](item: AsyncItem[V]) -> bool:
    """Whether its workers have died so often that it has to run alone; see `TakeShared`."""
    return item._claim.item.is_suspect


# --- taking ---------------------------------------------------------------------------------------


async def take[V](
    source: ItemSource[V],
    most: int,
    blocking: bool,
    timeout: float | None,
    on_lost: OnLost | None,
    first: ItemClaim | None = None,
) -> list[AsyncItem[V]]:
    """Take 1 to `most` items; see `AsyncQueue.take_many`. A thread may have sent `first`."""
    timeout, most = checked_timeout(timeout), check_int("most", most, 1, MAX_ITEMS)
    claim_session, builder = source.client.coordinator.claim_session, source.builder
    first = first or builder.take(most, waits=blocking and timeout != 0)
    if not await acquiring.acquire(claim_session, first, builder.name, timeout):
        raise errors.QueueEmpty(f"queue {builder.name!r} has no free item")
    claims, first.beside = [first, *first.beside], ()
    held = filter(claim_session.is_held, claims)
    items = [AsyncItem(source, claim_session, claim, on_lost) for claim in held]
    if not items:
        raise lost_error(builder.name, "its lease ended when it was granted")
    unreadable = decode_values(items, builder.codec)
    return await without_unreadable(items, unreadable) if unreadable else items


def decode_values[V](items: Sequence[AsyncItem[V]], codec: ValueCodec[V]) -> Unreadables[V]:
    """Give each item its `value`; returns those that the codec cannot decode."""
    unreadable: Unreadables[V] = {}
    for item in items:
        try:
            item.value = codec.decode(item._claim.item.value)
        except Exception as error:  # noqa: BLE001 - a codec may raise anything
            unreadable[item] = error, failure_outcome(error)
    return unreadable


async def without_unreadable[V](
    items: Sequence[AsyncItem[V]], unreadable: Unreadables[V]
) -> list[AsyncItem[V]]:
    """The other items; the unreadable ones return. Without others, it raises the first error."""
    for item, (_, outcome) in unreadable.items():
        begin_finish([item], outcome)
    if len(unreadable) == len(items):
        await await_finish(items, None)
        raise unreadable[items[0]][0]
    return [item for item in items if item not in unreadable]


async def finish_and_take[V](
    source: ItemSource[V],
    items: Sequence[AsyncItem[V]],
    results: Sequence[Any],
    most: int,
    blocking: bool,
    timeout: float | None,
    on_lost: OnLost | None,
    first: ItemClaim | None = None,
) -> list[AsyncItem[V]]:
    """Report that `items` are done, and `take`.

    The first attempt to take does not wait, so that an error of the report is raised at once.
    """
    begun, timeout = boottime() - (first.waited_s() if first else 0.0), checked_timeout(timeout)
    is_lost = not all(item._claim_session.is_held(item._claim) for item in items)
    begin_finish(items, DONE, results)
    if is_lost:  # the take would get such an item, which then could not be resumed
        await await_finish(items, None)
    try:
        taken = await take(source, most, False, timeout, on_lost, first)
    except Exception as error:
        await await_finish(items, None)
        is_early = isinstance(error, errors.QueueEmpty | errors.Unavailable)
        left_s = None if timeout is None else timeout - (boottime() - begun)
        if not (blocking and is_early) or (left_s is not None and left_s <= 0):
            raise
    else:
        try:
            await await_finish(items, None)
        except BaseException:
            begin_finish(taken, DECLINED)
            raise
        return taken
    return await take(source, most, True, left_s, on_lost)
