"""Queues for ordinary, blocking code; safe from many threads.

Each method waits for the asyncio method of the same name (`raycons.client.queues`).
"""

# ruff: noqa: D102 - `documented_like` gives the methods the docstrings of their asyncio models

from __future__ import annotations

import threading
from collections.abc import Callable, Coroutine, Iterable, Sequence  # noqa: F401 - see `forward`
from types import TracebackType
from typing import Any, Generic, Self, TypeVar, overload

from raycons.client.blocking import BlockingClient, documented_like
from raycons.client.forwarding import forward
from raycons.client.holding import Claimed
from raycons.client.interrupts import starts_uninterrupted
from raycons.client.not_picklable import NotPicklable
from raycons.client.queues import (
    AsyncItem,
    AsyncItems,
    AsyncQueue,
    Length,  # noqa: F401 - see `forward`
    SetAside,  # noqa: F401
)
from raycons.client.shell import AsyncClient

T = TypeVar("T")
V = TypeVar("V")


@documented_like(AsyncItem)
class Item(NotPicklable, Generic[V]):
    """An item that this program has taken; made by `Queue.take`.

    Leaving its `with` block calls `done`, or `give_back` after an exception, unless the block has
    done so itself. If the item is lost before, `lost` is set, and leaving the block raises
    LockLost.
    """

    def __init__(self, client: BlockingClient, item: AsyncItem[V], lost: threading.Event) -> None:
        self.value = item.value
        self.deliveries = item.deliveries
        self.lost = lost
        self._client = client
        self._item = item
        self._leaving = client.surrender(lambda _, *how: item.__aexit__(*how))

    @property
    def claim(self) -> Claimed:
        """The claim that `holding=` sends with a write; raises LockLost, or NotHeld."""
        return self._item.claim

    @property
    def token(self) -> int:
        """The fencing token: higher than that of all items of this queue that were taken before.

        Raises LockLost, or NotHeld.
        """
        return self._item.token

    async def resume(self) -> None:
        """See AsyncItem; for writes that depend on the item, which run on the client's loop."""
        await self._item.resume()

    done = forward(AsyncItem[V].done)
    give_back = forward(AsyncItem[V].give_back)

    def _wait(self, call: Callable[[AsyncItem[V]], Coroutine[Any, Any, T]]) -> T:
        """The call goes on if the thread is interrupted."""
        return self._client.finish(lambda _: call(self._item))

    @starts_uninterrupted
    def __enter__(self) -> Self:
        return self

    @starts_uninterrupted
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        self._leaving.begin(kind, error, at)
        self._leaving.wait()


@documented_like(AsyncItems)
class Items(NotPicklable, Sequence[Item[V]]):
    """Items that this program has taken together; made by `Queue.take_many`.

    Leaving its `with` block calls `done` for each item, or `give_back` after an exception, unless
    the block has finished that item itself. If an item was lost before, leaving the block raises
    LockLost, after the others are finished.
    """

    def __init__(self, client: BlockingClient, items: AsyncItems[V], lost: threading.Event) -> None:
        self._client = client
        self._taken = items
        self._items = [Item(client, item, lost) for item in items]
        self._leaving = client.surrender(lambda _, *how: items.__aexit__(*how))

    @overload
    def __getitem__(self, place: int) -> Item[V]: ...
    @overload
    def __getitem__(self, place: slice) -> Sequence[Item[V]]: ...
    def __getitem__(self, place: int | slice) -> Item[V] | Sequence[Item[V]]:
        return self._items[place]

    def __len__(self) -> int:
        return len(self._items)

    done = forward(AsyncItems[V].done)
    give_back = forward(AsyncItems[V].give_back)

    def _wait(self, call: Callable[[AsyncItems[V]], Coroutine[Any, Any, T]]) -> T:
        """The call goes on if the thread is interrupted."""
        return self._client.finish(lambda _: call(self._taken))

    @starts_uninterrupted
    def __enter__(self) -> Self:
        return self

    @starts_uninterrupted
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        self._leaving.begin(kind, error, at)
        self._leaving.wait()


@documented_like(AsyncQueue)
class Queue(NotPicklable, Generic[V]):
    """A queue that programs share; made by `cluster.queue(name)`."""

    def __init__(
        self, client: BlockingClient, name: str, make: Callable[[AsyncClient], AsyncQueue[V]]
    ) -> None:
        self.name = name
        self._client = client
        self._make = make

    put = forward(AsyncQueue[V].put)
    put_all = forward(AsyncQueue[V].put_all)

    def take(self, *, blocking: bool = True, timeout: float | None = None) -> Item[V]:
        lost = threading.Event()

        async def take(client: AsyncClient) -> AsyncItem[V]:
            queue = self._make(client)
            return await queue.take(
                blocking=blocking, timeout=timeout, on_lost=lambda _: lost.set()
            )

        taking = self._client.acquisition(take, AsyncItem.give_back)
        try:
            return Item(self._client, taking.run(), lost)
        except BaseException:
            taking.undo()
            raise

    def take_many(
        self, most: int, *, blocking: bool = True, timeout: float | None = None
    ) -> Items[V]:
        lost = threading.Event()

        async def take(client: AsyncClient) -> AsyncItems[V]:
            queue = self._make(client)
            return await queue.take_many(
                most, blocking=blocking, timeout=timeout, on_lost=lambda _: lost.set()
            )

        taking = self._client.acquisition(take, AsyncItems.give_back)
        try:
            return Items(self._client, taking.run(), lost)
        except BaseException:
            taking.undo()
            raise

    length = forward(AsyncQueue[V].length)
    aside = forward(AsyncQueue[V].aside)
    retry = forward(AsyncQueue[V].retry)
    discard = forward(AsyncQueue[V].discard)

    def _wait(self, call: Callable[[AsyncQueue[V]], Coroutine[Any, Any, T]]) -> T:
        return self._client.run(lambda client: call(self._make(client)))
