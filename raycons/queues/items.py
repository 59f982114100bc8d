"""Items that this program has taken from a queue."""

# ruff: noqa: ASYNC109 - unlike asyncio.timeout, these timeouts leave a defined state

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import cached_property
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar, overload

import msgspec

from raycons import errors
from raycons.client.claims.presence import Presence
from raycons.client.not_picklable import NotPicklable
from raycons.errors import BadArgument
from raycons.kv.fencing import Claimed
from raycons.locks.handles import ANSWER_S, OnLost
from raycons.machines.kv.queues.messages import MOST_ITEMS
from raycons.member.clock import boottime
from raycons.numeric import whole_number
from raycons.queues.builder import QueueBuilder, checked_timeout, error_text
from raycons.queues.rules import time_of
from raycons.queues.taking import Taking

if TYPE_CHECKING:
    from datetime import datetime

V = TypeVar("V")


class AsyncItem(NotPicklable, Generic[V]):
    """An item that this program has taken; made by `AsyncQueue.take`.

    Leaving its `async with` block calls `done`, or `give_back` after an exception, unless the block
    has done so itself. If the item is lost before, `lost` is set, and leaving the block raises
    LockLost.
    """

    def __init__(self, taking: Taking, taker: Taker[V]) -> None:
        self.stored = item = taking.item
        self.value = taker.builder.codec.decode(item.value)
        self.id = item.place  # as in its ticket
        self.deliveries = item.deliveries + 1  # including this one
        # The tick of a schedule that has put it, in UTC.
        self.tick: datetime | None = time_of(item.tick_us) if item.tick_us else None
        self.finished = False  # whether `done` or `give_back` was called
        self.in_doubt = False  # whether that call ended before the cluster had answered
        self.taking = taking
        self.taker = taker

    @cached_property
    def lost(self) -> asyncio.Event:
        """Set when the item is lost."""
        return self.taking.lost

    @property
    def claim(self) -> Claimed:
        """The claim that `holding=` sends with a write; raises LockLost, or NotHeld."""
        return self.taking.claim

    @property
    def token(self) -> int:
        """The fencing token: higher than that of all items of this queue that were taken before.

        Raises LockLost, or NotHeld.
        """
        return self.taking.token

    async def resume(self) -> None:
        """If the item was lost, take it again; raises LockLost if another program has had it."""
        await self.taking.resume()

    async def done(self, result: Any = None, *, timeout: float | None = None) -> None:
        """Remove the item from the queue; raises LockLost if another program has had it since.

        The item's ticket returns `result`, which the codec of the queue encodes, unless the item
        has no ticket.

        Raises OutcomeUnknown after `timeout` seconds, and then goes on in the background; another
        call waits for the same end.
        """
        timeout = checked_timeout(timeout)
        _begin([self], done=True, results=[result])
        await _finished([self], timeout)

    async def give_back(
        self, error: BaseException | str | None = None, *, timeout: float | None = None
    ) -> None:
        """Return the item to the queue, which keeps `error` with it; raises the same as `done`."""
        timeout = checked_timeout(timeout)
        _begin([self], done=False, error=error)
        await _finished([self], timeout)

    async def decline(self, *, timeout: float | None = None) -> None:
        """Return the item without counting an attempt, as when its worker stops; see `done`."""
        timeout = checked_timeout(timeout)
        self.taking.waive_attempt()
        await self.give_back(timeout=timeout)

    async def next(
        self,
        result: Any = None,
        *,
        blocking: bool = True,
        timeout: float | None = None,
        on_lost: OnLost | None = None,
    ) -> AsyncItem[V]:
        """`done(result)` and the queue's `take` in one request; raises what they raise.

        After QueueEmpty, this item is done. `timeout` limits only the wait for the next item.
        """
        return (await self.taker.after([self], [result], 1, blocking, timeout, on_lost))[0]

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        await _leave([self], error)


class AsyncItems(NotPicklable, Sequence[AsyncItem[V]]):
    """Items that this program has taken together; made by `AsyncQueue.take_many`.

    Leaving its `async with` block calls `done` for each item, or `give_back` after an exception,
    unless the block has finished that item itself. If an item was lost before, leaving the block
    raises LockLost, after the others are finished.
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
        """Remove the items from the queue; raises LockLost if one of them was lost before.

        `results` has one for each item, also for those that are finished already.

        Raises OutcomeUnknown after `timeout` seconds, and then goes on in the background; another
        call waits for the same end.
        """
        timeout = checked_timeout(timeout)
        items, chosen = self._open_items(results)
        _begin(items, done=True, results=chosen)
        await _finished(items, timeout)

    async def give_back(
        self, error: BaseException | str | None = None, *, timeout: float | None = None
    ) -> None:
        """Return the items to the queue, which keeps `error` with them; raises as `done`."""
        timeout = checked_timeout(timeout)
        items, _ = self._open_items(None)
        _begin(items, done=False, error=error)
        await _finished(items, timeout)

    async def decline(self, *, timeout: float | None = None) -> None:
        """Return the items without counting an attempt; raises as `done`."""
        timeout = checked_timeout(timeout)
        for item in self._items:
            item.taking.waive_attempt()
        await self.give_back(timeout=timeout)

    async def next(
        self,
        results: Iterable[Any] | None = None,
        *,
        blocking: bool = True,
        timeout: float | None = None,
        on_lost: OnLost | None = None,
    ) -> AsyncItems[V]:
        """`done(results)` and the same `take_many` again in one request; raises what they raise.

        After QueueEmpty, these items are done. `timeout` limits only the wait for the next ones.
        """
        (items, chosen), taker, most = self._open_items(results), self._items[0].taker, self._most
        return AsyncItems(await taker.after(items, chosen, most, blocking, timeout, on_lost), most)

    def _open_items(self, results: Iterable[Any] | None) -> tuple[list[AsyncItem[V]], list[Any]]:
        """The items whose end is not known, and their results, if there are any."""
        items = [item for item in self._items if item.in_doubt or not item.finished]
        if results is None:
            return items, []
        given = [*results]
        if len(given) != len(self._items):
            raise BadArgument(
                f"there are {len(given)} results for {len(self)} items; give one each"
            )
        pairs = zip(self._items, given, strict=True)
        return items, [result for item, result in pairs if item.in_doubt or not item.finished]

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        await _leave(self._items, error)


def _begin(
    items: Sequence[AsyncItem[V]],
    *,
    done: bool,
    results: Sequence[Any] = (),
    error: BaseException | str | None = None,
) -> None:
    """Begin to finish items of one queue; none, if a result cannot be encoded."""
    if items:
        pairs = zip(items, results, strict=False)
        encoded = [item.taker.builder.result(item.stored, result) for item, result in pairs]
        takings = [item.taking for item in items]
        Taking.begin_ends(takings, done=done, results=encoded, error=error_text(error))
    for item in items:
        item.finished = item.in_doubt = True


async def _finished(items: Sequence[AsyncItem[V]], timeout: float | None) -> None:
    """Wait for what `_begin` has begun."""
    in_doubt = False
    try:
        if items:
            await Taking.await_ends([item.taking for item in items], timeout)
    except (errors.OutcomeUnknown, asyncio.CancelledError):
        in_doubt = True
        raise
    finally:
        for item in items:
            item.in_doubt = in_doubt


async def _leave(items: Sequence[AsyncItem[V]], error: BaseException | None) -> None:
    """Finish the items of a `with` block; raises only if the block did not: `error`."""
    unfinished = [item for item in items if not item.finished]
    try:
        _begin(unfinished, done=error is None, error=error)
        await _finished(unfinished, None if error is None else ANSWER_S)
    except (errors.LockLost, errors.OutcomeUnknown):
        if error is None:
            raise


class Taker(Generic[V]):
    """Takes items of one queue; `holder` is the handle, which must live as long as they do."""

    def __init__(
        self, presence: Callable[[], Presence], builder: QueueBuilder[V], holder: object = None
    ) -> None:
        self.builder = builder
        self._presence = presence
        self._holder = holder

    async def take(
        self, most: int, blocking: bool, timeout: float | None, on_lost: OnLost | None
    ) -> list[AsyncItem[V]]:
        """Take 1 to `most` items; see `AsyncQueue.take_many`."""
        whole, timeout = whole_number(most), checked_timeout(timeout)
        if whole is None or not 0 < whole <= MOST_ITEMS:
            raise BadArgument(f"most is {most!r}; give a whole number from 1 to {MOST_ITEMS}")
        most = whole
        try:
            first = await self._first(most, blocking, timeout, on_lost)
            takings = [first, *first.others()]
        except errors.Unsupported:  # by a member of an earlier release
            if most == 1 or self.builder.wanted.delays_us:
                raise
            first = await self._first(1, blocking, timeout, on_lost)
            takings = [first, *await self._one_by_one(first, most - 1, on_lost)]
        return await self._decoded(takings)

    async def after(
        self,
        items: Sequence[AsyncItem[V]],
        results: Sequence[Any],
        most: int,
        blocking: bool,
        timeout: float | None,
        on_lost: OnLost | None,
    ) -> list[AsyncItem[V]]:
        """Report that `items` are done, and `take`.

        The first attempt to take does not wait, so that an error of the report is raised at once.
        """
        begun, timeout = boottime(), checked_timeout(timeout)
        _begin(items, done=True, results=results)
        try:
            taken = await self.take(most, False, timeout, on_lost)
        except Exception as error:
            await _finished(items, None)
            is_early = isinstance(error, errors.QueueEmpty | errors.Unavailable)
            left_s = None if timeout is None else timeout - (boottime() - begun)
            if not (blocking and is_early) or (left_s is not None and left_s <= 0):
                raise
        else:
            try:
                await _finished(items, None)
            except BaseException:
                for item in taken:
                    item.taking.decline()
                raise
            return taken
        return await self.take(most, True, left_s, on_lost)

    async def _first(
        self, most: int, blocking: bool, timeout: float | None, on_lost: OnLost | None
    ) -> Taking:
        name, wanted = self.builder.name, msgspec.structs.replace(self.builder.wanted, most=most)
        taking = Taking(self._presence(), name, wanted, on_lost)
        taking.holder = self._holder
        if await taking.claim_one(blocking, timeout) is None:
            raise errors.QueueEmpty(f"queue {name!r} has no free item")
        return taking

    async def _one_by_one(self, first: Taking, most: int, on_lost: OnLost | None) -> list[Taking]:
        """More items beside the first, each by an operation of its own; all leave in one frame."""
        taken: list[Taking] = []

        async def take() -> None:
            try:
                other = first.beside()
                if await other.acquire(blocking=False):
                    taken.append(other)
            except errors.Unsupported:
                taken.append(await self._first(1, False, None, on_lost))

        takes: list[Awaitable[None]] = [take() for _ in range(most)]
        try:
            await asyncio.gather(*takes, return_exceptions=True)  # the first item is enough
        except asyncio.CancelledError:
            for taking in (first, *taken):
                taking.decline()
            raise
        return taken

    async def _decoded(self, takings: Sequence[Taking]) -> list[AsyncItem[V]]:
        """The items that the codec can decode; the others return. Raises if there are none."""
        items: list[AsyncItem[V]] = []
        failures: list[Exception] = []
        unreadable = []
        for taking in takings:
            try:
                items.append(AsyncItem(taking, self))
            except Exception as error:  # noqa: BLE001 - a codec may raise anything
                failures.append(error)
                unreadable.append(taking)
                Taking.begin_ends([taking], done=False, error=error_text(error))
        if not items:
            await Taking.await_ends(unreadable, None)
            raise failures[0]
        return items
