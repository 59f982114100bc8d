"""Queues for asyncio, which hand each item to one program at a time.

    await queue.put({"url": "..."})
    async with await queue.take() as item:     # back in the queue if this process dies or raises
        await work_on(item.value)

    async with await queue.take_many(32) as items:    # one request takes them, another ends them
        await work_on_all(items)

Like a lock, an item is a claim under the lease of this client (`client.presence`). If a program
dies after its work but before it has removed the item, the next program repeats the work. Writes
with `holding=item` are refused once another program has had the item.
"""

# ruff: noqa: ASYNC109 - unlike asyncio.timeout, these timeouts leave a defined state

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Sequence
from itertools import islice
from types import TracebackType
from typing import Any, Generic, NamedTuple, Self, TypeVar, overload

from raycons import errors
from raycons.client.codecs import ValueCodec, encode_within
from raycons.client.holding import Claimed
from raycons.client.locks import ANSWER_S, AsyncLock, OnLost, checked_at_most, label_of
from raycons.client.names import name_of, text_bytes
from raycons.client.not_picklable import NotPicklable
from raycons.client.presence import WantedBeside, WantedItem
from raycons.client.shell import AsyncClient
from raycons.errors import BadArgument
from raycons.legible import brief
from raycons.machines.kv.additions import PushOnce
from raycons.machines.kv.coordination import (
    Aside,
    AsideDone,
    Item,
    Lengths,
    LengthsDone,
    Push,
    Settle,
    Settled,
)

V = TypeVar("V")

_AT_ONCE = 1000  # the number of concurrent operations of `put_all`


class Length(NamedTuple):
    """The number of items in a queue, by state."""

    name: str
    free: int
    taken: int
    aside: int  # returned too often; `retry` or `discard` them


class SetAside(NamedTuple, Generic[V]):
    """An item that was returned too often."""

    value: V
    deliveries: int


class Taking(AsyncLock):
    """A claim on the next item of a queue."""

    def beside(self, on_lost: OnLost | None) -> Taking:
        """A claim on another item, which this program takes at the same time."""
        assert isinstance(self._wanted, WantedItem)
        wanted = WantedBeside(
            self._wanted.name,
            waits=False,
            at_most_s=self._wanted.at_most_s,
            first=lambda: self.asked,
        )
        return Taking(self._presence, self.name, wanted, on_lost)

    @property
    def item(self) -> Item:
        """The item."""
        item = self._last().item
        assert item is not None
        return item

    async def finish(self, *, done: bool, timeout: float | None = None) -> None:
        """Delete or return the item; raises LockLost if another program has had it since."""
        try:
            if done:
                await self.resume()
            await self.end_last(done=done, timeout=timeout)
        except errors.LockLost as error:
            raise errors.LockLost(
                f"an item of queue {self.name!r} was lost before its work was done ({error}):"
                " another program may have taken it"
            ) from error


class AsyncItem(NotPicklable, Generic[V]):
    """An item that this program has taken; made by `AsyncQueue.take`.

    Leaving its `async with` block calls `done`, or `give_back` after an exception, unless the block
    has done so itself. If the item is lost before, `lost` is set, and leaving the block raises
    LockLost.
    """

    def __init__(self, taking: Taking, codec: ValueCodec[V]) -> None:
        item = taking.item
        self.value = codec.decode(item.value)
        self.deliveries = item.deliveries + 1  # including this one
        self.lost = taking.lost
        self.finished = False  # whether `done` or `give_back` was called
        self.in_doubt = False  # whether that call ended before the cluster had answered
        self._taking = taking

    @property
    def claim(self) -> Claimed:
        """The claim that `holding=` sends with a write; raises LockLost, or NotHeld."""
        return self._taking.claim

    @property
    def token(self) -> int:
        """The fencing token: higher than that of all items of this queue that were taken before.

        Raises LockLost, or NotHeld.
        """
        return self._taking.token

    async def resume(self) -> None:
        """If the item was lost, take it again; raises LockLost if another program has had it."""
        await self._taking.resume()

    async def done(self, *, timeout: float | None = None) -> None:
        """Remove the item from the queue; raises LockLost if another program has had it since.

        Raises OutcomeUnknown after `timeout` seconds, and then goes on in the background; another
        call waits for the same end.
        """
        await self._finish(done=True, timeout=timeout)

    async def give_back(self, *, timeout: float | None = None) -> None:
        """Return the item to the queue; raises the same as `done`."""
        await self._finish(done=False, timeout=timeout)

    async def _finish(self, *, done: bool, timeout: float | None) -> None:
        self.finished, self.in_doubt = True, False
        try:
            await self._taking.finish(done=done, timeout=timeout)
        except (errors.OutcomeUnknown, asyncio.CancelledError):
            self.in_doubt = True
            raise

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        if self.finished:
            return
        try:
            await (self.done() if error is None else self.give_back(timeout=ANSWER_S))
        except (errors.LockLost, errors.OutcomeUnknown):
            if error is None:
                raise


class AsyncItems(NotPicklable, Sequence[AsyncItem[V]]):
    """Items that this program has taken together; made by `AsyncQueue.take_many`.

    Leaving its `async with` block calls `done` for each item, or `give_back` after an exception,
    unless the block has finished that item itself. If an item was lost before, leaving the block
    raises LockLost, after the others are finished.
    """

    def __init__(self, items: Sequence[AsyncItem[V]]) -> None:
        self._items = items

    @overload
    def __getitem__(self, place: int) -> AsyncItem[V]: ...
    @overload
    def __getitem__(self, place: slice) -> Sequence[AsyncItem[V]]: ...
    def __getitem__(self, place: int | slice) -> AsyncItem[V] | Sequence[AsyncItem[V]]:
        return self._items[place]

    def __len__(self) -> int:
        return len(self._items)

    async def done(self, *, timeout: float | None = None) -> None:
        """Remove the items from the queue; raises LockLost if one of them was lost before.

        Raises OutcomeUnknown after `timeout` seconds, and then goes on in the background; another
        call waits for the same end.
        """
        await _all_of(item.done(timeout=timeout) for item in self._open_items())

    async def give_back(self, *, timeout: float | None = None) -> None:
        """Return the items to the queue; raises the same as `done`."""
        await _all_of(item.give_back(timeout=timeout) for item in self._open_items())

    def _open_items(self) -> list[AsyncItem[V]]:
        return [item for item in self._items if item.in_doubt or not item.finished]

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        unfinished = [item for item in self._items if not item.finished]
        try:
            if error is None:
                await _all_of(item.done() for item in unfinished)
            else:
                await _all_of(item.give_back(timeout=ANSWER_S) for item in unfinished)
        except (errors.LockLost, errors.OutcomeUnknown):
            if error is None:
                raise


async def _all_of(ends: Iterable[Coroutine[Any, Any, None]]) -> None:
    """Wait for all ends of items, and then raise the first error."""
    for error in await asyncio.gather(*ends, return_exceptions=True):
        if error is not None:
            raise error


class AsyncQueue(NotPicklable, Generic[V]):
    """A queue that programs share; made by `cluster.queue(name)`."""

    holder: object = None  # the handle, which would close the client if nothing referred to it

    def __init__(
        self,
        client: AsyncClient,
        name: str,
        codec: ValueCodec[V],
        attempts: int,
        at_most: float | None,
    ) -> None:
        self.name = name
        self._client = client
        self._codec = codec
        self._wanted = wanted_item(name, attempts, at_most)

    async def put(self, value: V, *, key: str | None = None, timeout: float | None = None) -> None:
        """Append an item.

        With a `key`, such as "order 7", the item enters the queue once, however often it is put:
        the queue knows the key until a week after the item has left it.
        """
        await self._client.submit(self._push(value, key), timeout)

    async def put_all(
        self,
        values: Iterable[V],
        *,
        key: Callable[[V], str] | None = None,
        timeout: float | None = None,
    ) -> None:
        """Append many items in order; after an exception, some of them may have been added.

        `key` returns the key of each item; see `put`. With it, a program that died meanwhile can
        put them all again.
        """
        pushes = (self._push(value, None if key is None else key(value)) for value in values)
        while some := list(islice(pushes, _AT_ONCE)):
            await asyncio.gather(*(self._client.submit(push, timeout) for push in some))

    def _push(self, value: V, key: str | None) -> Push | PushOnce:
        name, data = self._wanted.name, self._encoded(value)
        return Push(name, data) if key is None else PushOnce(name, data, key_bytes(key))

    def _encoded(self, value: V) -> bytes:
        return encode_within(self._codec, value, self._client.settings.max_value_bytes)

    async def take(
        self,
        *,
        blocking: bool = True,
        timeout: float | None = None,
        on_lost: OnLost | None = None,
    ) -> AsyncItem[V]:
        """Take the first free item, or wait for one; first come, first served.

        Raises QueueEmpty if there is none and `blocking` is False, or after `timeout` seconds.
        """
        return await self._take(self._taking(on_lost), blocking=blocking, timeout=timeout)

    def _taking(self, on_lost: OnLost | None) -> Taking:
        taking = Taking(self._client.coordinator.presence, self.name, self._wanted, on_lost)
        taking.holder = self.holder
        return taking

    async def _take(
        self, taking: Taking, *, blocking: bool, timeout: float | None = None
    ) -> AsyncItem[V]:
        if not await taking.acquire(blocking=blocking, timeout=timeout):
            raise errors.QueueEmpty(f"queue {self.name!r} has no free item")
        try:
            return AsyncItem(taking, self._codec)
        except Exception:  # a codec may raise anything
            await taking.finish(done=False)
            raise

    async def take_many(
        self,
        most: int,
        *,
        blocking: bool = True,
        timeout: float | None = None,
        on_lost: OnLost | None = None,
    ) -> AsyncItems[V]:
        """Take the first free items, at most `most`, or wait for one.

        All are requested at once, which is many times faster than taking one after the other.
        Raises the same as `take` if it gets none. An item that the codec cannot decode returns to
        the queue, and does not keep back the others. Items that were returned before come one by
        one, so that only the one that makes its program fail is set aside.
        """
        if type(most) is not int or not 0 < most <= _AT_ONCE:
            raise BadArgument(f"most is {most!r}; give a whole number from 1 to {_AT_ONCE}")
        taking = self._taking(on_lost)
        first = self._take(taking, blocking=blocking, timeout=timeout)
        others = [self._take_beside(taking, on_lost) for _ in range(most - 1)]
        takes = [asyncio.ensure_future(take) for take in (first, *others)]
        try:
            await asyncio.wait(takes)
        except asyncio.CancelledError:
            for take in takes:
                take.cancel()
            await asyncio.wait(takes)
            await _taken(takes).give_back()
            raise
        items = _taken(takes)
        if items:
            return items
        failures = [error for take in takes if (error := take.exception()) is not None]
        none = errors.QueueEmpty, errors.Unavailable  # the others do not wait for the cluster
        raise next((error for error in failures if not isinstance(error, none)), failures[0])

    async def _take_beside(self, first: Taking, on_lost: OnLost | None) -> AsyncItem[V]:
        taking = first.beside(on_lost)
        taking.holder = self.holder
        try:
            return await self._take(taking, blocking=False)
        except errors.Unsupported:  # by a member of an earlier release
            return await self.take(blocking=False, on_lost=on_lost)

    async def length(self, *, timeout: float | None = None) -> Length:
        """The number of items."""
        for each in await lengths(self._client, self._wanted.name, timeout=timeout):
            if each.name == self.name:
                return each
        return Length(self.name, 0, 0, 0)

    async def aside(self, *, timeout: float | None = None) -> list[SetAside[V]]:
        """The items that were set aside after `attempts` returns."""
        found: list[Item] = []
        while True:
            after = found[-1].place if found else 0
            answer: AsideDone = await self._client.ask(Aside(self._wanted.name, after), timeout)
            if not answer.items:
                return [SetAside(self._codec.decode(i.value), i.deliveries) for i in found]
            found += answer.items

    async def retry(self, *, timeout: float | None = None) -> int:
        """Put the items that were set aside back in their old places; returns their number."""
        return await self._empty_aside(True, timeout)

    async def discard(self, *, timeout: float | None = None) -> int:
        """Delete the items that were set aside; returns their number."""
        return await self._empty_aside(False, timeout)

    async def _empty_aside(self, retry: bool, timeout: float | None) -> int:
        total = 0
        while True:
            settle = Settle(self._wanted.name, retry)
            settled: Settled = await self._client.submit(settle, timeout)
            total += settled.items
            if not settled.items:
                return total


def _taken(takes: Iterable[asyncio.Future[AsyncItem[V]]]) -> AsyncItems[V]:
    """What these calls of `take` have taken."""
    return AsyncItems([t.result() for t in takes if not t.cancelled() and t.exception() is None])


async def lengths(
    client: AsyncClient, prefix: bytes = b"queue/", *, timeout: float | None = None
) -> list[Length]:
    """The queues that have items, by name."""
    answer: LengthsDone = await client.ask(Lengths(prefix), timeout)
    return [Length(_name(each.name), each.free, each.taken, each.aside) for each in answer.queues]


def _name(label: bytes) -> str:
    return name_of(label).removeprefix("queue/")


def key_bytes(key: Any) -> bytes:
    """The bytes of an item's key; raises BadArgument."""
    if not isinstance(key, str) or not key:
        raise BadArgument(f"the key of an item is a text, not {brief(key)}")
    return text_bytes("the key of an item", key)


def wanted_item(name: Any, attempts: Any, at_most: Any) -> WantedItem:
    """The claim for an item of this queue."""
    label = label_of("queue", name)
    if type(attempts) is not int or attempts < 0:
        raise BadArgument(
            f"attempts is {attempts!r}; give how often an item may come back before it is set "
            "aside, or 0 for any number"
        )
    at_most_s = checked_at_most("item", at_most)
    return WantedItem(label, at_most_s=at_most_s, most_deliveries=attempts)
