"""Queues for ordinary, blocking code; safe from many threads.

Each method waits for the asyncio method of the same name (`raycons.features.queues`), unless its
thread can do the work by itself (`raycons.features.queues.direct`). Items and tickets have bytes
there, and their codec runs here, in the calling thread.
"""

import contextlib
import threading
from collections.abc import Callable, Coroutine, Iterable, Sequence
from datetime import timedelta  # noqa: F401 - see `forward`
from functools import partial
from types import TracebackType
from typing import Any, NamedTuple, Self, overload

from raycons.errors import RayconsError
from raycons.features.kv.fencing import HeldClaim
from raycons.features.queues.builder import (
    HasItemId,  # noqa: F401
    QueueOperationBuilder,
    checked_timeout,
    item_id_of,
)
from raycons.features.queues.claims import DECLINED, DONE, ItemClaim, ItemDisposition
from raycons.features.queues.direct import finish_directly, take_directly, withdraw
from raycons.features.queues.finishing import failure_outcome, finish, is_open, stored_result
from raycons.features.queues.handle import AsyncQueue
from raycons.features.queues.items import (
    AsyncItem,
    AsyncItems,
    ItemSource,
    decode_values,
    finish_and_take,
    take,
    without_unreadable,
)
from raycons.features.queues.listings import FailedItem, Length, Queued  # noqa: F401
from raycons.features.queues.rules import Missed, Schedule  # noqa: F401
from raycons.features.queues.sigterm import Aborted, SigtermStop
from raycons.features.queues.stats import QueueConsumer, QueueStats  # noqa: F401
from raycons.features.queues.steps import QueueSteps, first_id
from raycons.features.queues.tickets import AsyncTicket, BaseTicket
from raycons.features.queues.worker import QueueWorker
from raycons.runtime.client.blocking import BlockingClient, inherit_docstrings
from raycons.runtime.client.claims.acquiring import OnLost
from raycons.runtime.client.forwarding import forward
from raycons.runtime.client.interrupts import Acquisition, DirectAcquisition, starts_uninterrupted
from raycons.runtime.client.not_picklable import (
    NotPicklable,
    origin_of,
)
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.green_threads import refuse_green_threads
from raycons.runtime.serialization.codecs import ValueCodec, plain
from raycons.util import thread_locks
from raycons.util.error_groups import ErrorGroup  # noqa: F401 - see `forward`


class BlockingSource[V](NamedTuple):
    """The queue that items are taken from."""

    client: BlockingClient
    builder: QueueOperationBuilder[V]  # with the codec
    undecoded: QueueOperationBuilder[Any]


@inherit_docstrings(AsyncItem)
class Item[V](NotPicklable):
    """An item that this program has taken, returned by `Queue.take`.

    Leaving its `with` block calls `done`, or `give_back` after an exception, unless the block
    already did so. If the item is lost in the meantime, `lost` is set, and leaving the block raises
    LockLost.
    """

    def __init__(
        self, source: BlockingSource[V], item: AsyncItem[V], lost: threading.Event
    ) -> None:
        self.value = item.value
        self.id = item.id
        self.deliveries = item.deliveries
        self.tick = item.tick
        self.lost = lost
        self._source = source
        self._client = source.client
        self.asynchronous = item  # for the client's loop
        self._prepare_exit()

    def _prepare_exit(self) -> None:
        item = self.asynchronous
        self._leaving = self._client.prepare_release(lambda _, *how: item.__aexit__(*how))

    @property
    def claim(self) -> HeldClaim:
        """The claim that `holding=` sends with a write; raises LockLost, or NotHeld."""
        return self.asynchronous.claim

    @property
    def token(self) -> int:
        """The fencing token, higher than that of any item previously taken from this queue.

        Raises LockLost or NotHeld.
        """
        return self.asynchronous.token

    async def resume(self) -> None:
        """See AsyncItem; for writes that depend on the item, on any event loop."""
        await self._client.run_awaited(lambda _: self.asynchronous.resume())

    def done(self, result: Any = None, *, timeout: float | None = None) -> None:
        self._finish(DONE, self._encoded(result), timeout)

    def give_back(
        self, error: BaseException | str | None = None, *, timeout: float | None = None
    ) -> None:
        self._finish(failure_outcome(error), None, timeout)

    def decline(self, *, timeout: float | None = None) -> None:
        self._finish(DECLINED, None, timeout)

    def next(
        self, result: Any = None, *, blocking: bool = True, timeout: float | None = None
    ) -> Item[V]:
        item, encoded = self.asynchronous, self._encoded(result)
        timeout = checked_timeout(timeout)
        source = item._source

        async def take_next(_: AsyncClient, on_lost: OnLost, first: ItemClaim) -> AsyncItem[V]:
            given = source, [item], [encoded], 1, blocking, timeout, on_lost, first
            return (await finish_and_take(*given))[0]

        claim = source.builder.take(1, waits=False)
        return _take_one(self._source, claim, timeout, take_next, item, encoded)

    def _encoded(self, result: Any) -> bytes | None:
        return stored_result(self.asynchronous, result, self._source.builder)

    def _finish(self, end: ItemDisposition, result: bytes | None, timeout: float | None) -> None:
        """The call goes on if the thread is interrupted."""
        item, timeout = self.asynchronous, checked_timeout(timeout)
        finishing = self._client.prepare_release(lambda _: finish([item], end, [result], timeout))
        finishing.run(lambda: timeout is None and self._finish_directly(end, result))

    def _finish_directly(self, end: ItemDisposition, result: bytes | None) -> bool:
        claims = self._client.direct_claims()
        return claims is not None and finish_directly(claims, self.asynchronous, end, result)

    def _exit_directly(self, kind: object, outcome: ItemDisposition | None, at: object) -> bool:
        if self.asynchronous.finished and not self._leaving.background.inherited:
            return True
        return self._finish_directly(outcome or DONE, None)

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
        outcome: Any = error
        try:
            if error is not None:
                outcome = failure_outcome(error)
        except BaseException:  # an interrupt
            self._leaving.begin(kind, outcome, at)
            raise
        self._leaving.run(self._exit_directly, kind, outcome, at)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        outcome: Any = None if error is None else failure_outcome(error)
        await self._client.run_awaited(lambda _: self.asynchronous.__aexit__(kind, outcome, at))


class _BatchedItem[V](Item[V]):
    """Few of these get a `with` block of their own, so its end is prepared when it begins.

    After an interrupt in between, the block of all the items returns this one.
    """

    def _prepare_exit(self) -> None:
        pass

    def __enter__(self) -> Self:
        super()._prepare_exit()
        return self


@inherit_docstrings(AsyncItems)
class Items[V](NotPicklable, Sequence[Item[V]]):
    """Items that this program has taken together, returned by `Queue.take_many`.

    Leaving its `with` block calls `done` for each item, or `give_back` after an exception, unless
    the block already finished that item. If an item was lost in the meantime, leaving the block
    raises LockLost after finishing the others.
    """

    def __init__(
        self, source: BlockingSource[V], items: AsyncItems[V], lost: threading.Event
    ) -> None:
        self._source = source
        self._client = client = source.client
        self._taken = items
        self._items = [_BatchedItem(source, item, lost) for item in items]
        self._leaving = client.prepare_release(lambda _, *how: items.__aexit__(*how))

    @overload
    def __getitem__(self, place: int) -> Item[V]: ...
    @overload
    def __getitem__(self, place: slice) -> Sequence[Item[V]]: ...
    def __getitem__(self, place: int | slice) -> Item[V] | Sequence[Item[V]]:
        return self._items[place]

    def __len__(self) -> int:
        return len(self._items)

    def done(self, results: Iterable[Any] | None = None, *, timeout: float | None = None) -> None:
        given = self._encoded(results)
        self._wait(lambda items: items.done(given, timeout=timeout))

    def give_back(
        self, error: BaseException | str | None = None, *, timeout: float | None = None
    ) -> None:
        outcome: Any = failure_outcome(error)
        self._wait(lambda items: items.give_back(outcome, timeout=timeout))

    decline = forward(AsyncItems[V].decline)

    def next(
        self,
        results: Iterable[Any] | None = None,
        *,
        blocking: bool = True,
        timeout: float | None = None,
    ) -> Items[V]:
        items, given = self._taken, self._encoded(results)
        return _take_many(
            self._source,
            lambda _, lost: items.next(given, blocking=blocking, timeout=timeout, on_lost=lost),
        )

    def _encoded(self, results: Iterable[Any] | None) -> list[Any] | None:
        """The results as bytes, but for those of finished items, which nobody reads."""
        if results is None:
            return None
        given = [*results]
        if len(given) != len(self):  # the asyncio method says so
            return given
        return [
            each._encoded(result) if is_open(each.asynchronous) else None
            for each, result in zip(self._items, given, strict=True)
        ]

    def _wait[T](self, call: Callable[[AsyncItems[V]], Coroutine[Any, Any, T]]) -> T:
        """The call goes on if the thread is interrupted."""
        return self._client.run_detachable(lambda _: call(self._taken))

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
        outcome: Any = error
        try:
            if error is not None:
                outcome = failure_outcome(error)
        finally:  # also after an interrupt
            self._leaving.begin(kind, outcome, at)
        self._leaving.wait()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        outcome: Any = None if error is None else failure_outcome(error)
        await self._client.run_awaited(lambda _: self._taken.__aexit__(kind, outcome, at))


@inherit_docstrings(AsyncTicket)
class Ticket(BaseTicket):
    """A reference to an enqueued item, returned by `Queue.put`.

    You can pass it to tasks and actors. Other programs can recreate it with `queue.ticket(id)`.
    """

    def __init__(self, client: BlockingClient, queue: str, id: int, codec: ValueCodec[Any]) -> None:
        super().__init__(queue, id, codec, client.origin)
        self._client = client

    def result(self, *, timeout: float | None = None) -> Any:
        encoded = self._wait(lambda ticket: ticket.result(timeout=timeout))
        return None if encoded is None else self._codec.decode(encoded)

    state = forward(AsyncTicket.state)

    def _wait[T](self, call: Callable[[AsyncTicket], Coroutine[Any, Any, T]]) -> T:
        return self._client.run(
            lambda client: call(AsyncTicket(lambda: client, self.queue, self.id, plain()))
        )


@inherit_docstrings(AsyncQueue)
class Queue[V]:
    """A queue shared between programs, returned by `cluster.queue(name)`.

    You can pass it to tasks and actors, where it keeps its options.

    Use `op` to build steps for `kv` transactions. The methods that list, retry or discard items may
    need several requests, and apply their `timeout` to each.
    """

    def __init__(self, client: BlockingClient, builder: QueueOperationBuilder[V]) -> None:
        self.name = builder.name
        self.op = QueueSteps(builder)
        self._client = client
        self._builder = builder
        self._undecoded = builder.without_codec()
        self._source = BlockingSource(client, builder, self._undecoded)

    def __reduce__(self) -> tuple[Any, ...]:
        origin, builder = origin_of(self, self._client.origin), self._builder
        return origin.reduce_queue(self.name, builder.codec, builder.options(), blocking=True)

    def put(
        self,
        value: V,
        *,
        key: str | None = None,
        priority: int = 0,
        after: float = 0.0,
        expires: float | None = None,
        timeout: float | None = None,
    ) -> Ticket:
        put = self._builder.put(value, key, self._builder.enqueue_options(priority, after, expires))
        return self.ticket(first_id(self._client.submit(put, timeout)))

    put_all = forward(AsyncQueue[V].put_all)

    def ticket(self, id: int) -> Ticket:
        return Ticket(self._client, self.name, item_id_of(id), self._builder.codec)

    def take(self, *, blocking: bool = True, timeout: float | None = None) -> Item[V]:
        timeout = checked_timeout(timeout)

        async def take_one(client: AsyncClient, on_lost: OnLost, first: ItemClaim) -> AsyncItem[V]:
            source = ItemSource(client, self._undecoded)
            return (await take(source, 1, blocking, timeout, on_lost, first))[0]

        claim = self._undecoded.take(1, waits=blocking and timeout != 0)
        return _take_one(self._source, claim, timeout, take_one)

    def take_many(
        self, most: int, *, blocking: bool = True, timeout: float | None = None
    ) -> Items[V]:
        async def take(client: AsyncClient, on_lost: OnLost) -> AsyncItems[V]:
            queue = AsyncQueue(client, self._undecoded)
            return await queue.take_many(most, blocking=blocking, timeout=timeout, on_lost=on_lost)

        return _take_many(self._source, take)

    def work(
        self,
        function: Callable[[Any], Any],
        *,
        concurrency: int = 1,
        batch_size: int | None = None,
        timeout: float | None = None,
    ) -> int:
        worker = QueueWorker(self._builder, function, timeout, concurrency, batch_size)
        if len(worker.slots) > 1:
            refuse_green_threads("work(concurrency=...)", "call work in several greenlets")
        sigterm = SigtermStop(worker.stop, worker.abort)
        leaving = self._client.prepare_release(lambda _, error: worker.leave(error))
        try:
            worker.caller.prepare(on_this_loop=False)
            sigterm.listen()
            if len(worker.slots) == 1:
                [slot] = worker.slots
                while slot.advance_directly(self._client) or self._client.run(slot.advance):
                    slot.call(sigterm)
            else:
                self._client.run(partial(worker.run_slots, call=worker.caller.on_another_loop))
            sigterm.close()
        except BaseException as error:
            try:
                leaving.begin(error)
                leaving.wait()
            finally:
                sigterm.close()
            if not isinstance(error, Aborted):
                raise
        finally:
            worker.caller.close()
        return worker.done

    pause = forward(AsyncQueue[V].pause)
    resume = forward(AsyncQueue[V].resume)
    length = forward(AsyncQueue[V].length)
    stats = forward(AsyncQueue[V].stats)
    holders = forward(AsyncQueue[V].holders)
    items = forward(AsyncQueue[V].items)
    failed = forward(AsyncQueue[V].failed)
    error_groups = forward(AsyncQueue[V].error_groups)
    retry = forward(AsyncQueue[V].retry)
    discard = forward(AsyncQueue[V].discard)
    every = forward(AsyncQueue[V].every)
    schedules = forward(AsyncQueue[V].schedules)
    unschedule = forward(AsyncQueue[V].unschedule)

    def _repr_html_(self) -> str | None:
        """Its lengths for a notebook, which shows the `repr` if the cluster does not answer."""
        with contextlib.suppress(RayconsError):
            return self._wait(AsyncQueue._html_table)
        return None

    def _wait[T](self, call: Callable[[AsyncQueue[V]], Coroutine[Any, Any, T]]) -> T:
        return self._client.run(lambda client: call(AsyncQueue(client, self._builder)))


# --- taking: the thread decodes the items, and after an interrupt they return ---------------------


def _take_many[V](
    source: BlockingSource[V], take: Callable[..., Coroutine[Any, Any, AsyncItems[V]]]
) -> Items[V]:
    """Wait for the items of `take`, which gets the client and `on_lost`."""
    lost = thread_locks.Event()
    return _with_face(source, _taking(source, take, lambda _: lost.set()), lost, Items)


def _take_one[V](
    source: BlockingSource[V],
    claim: ItemClaim,
    timeout: float | None,
    take: Callable[..., Coroutine[Any, Any, AsyncItem[V]]],
    done: AsyncItem[V] | None = None,
    result: bytes | None = None,
) -> Item[V]:
    """The same for one item. The thread first sends `claim`, which `take` gets as `first`."""
    lost = thread_locks.Event()

    def on_lost(reason: str) -> None:
        lost.set()

    rest = partial(_taking, source, partial(take, first=claim), on_lost)
    claims = source.client.direct_claims(timeout)
    if claims is None:
        return _with_face(source, rest(), lost, Item)
    undecoded = ItemSource(claims.client, source.undecoded)
    attempt = partial(take_directly, claims, undecoded, claim, on_lost, done, result)
    taking = DirectAcquisition(claims.loop, attempt, rest, partial(withdraw, claims, claim, done))
    return _with_face(source, taking, lost, Item)


def _taking(
    source: BlockingSource[Any], take: Callable[..., Any], lost: OnLost
) -> Acquisition[Any]:
    return source.client.acquisition(lambda client: take(client, lost), lambda got: got.decline())


def _with_face[V, T](
    source: BlockingSource[V],
    taking: Acquisition[Any] | DirectAcquisition[Any],
    lost: threading.Event,
    face: Callable[[BlockingSource[V], Any, threading.Event], T],
) -> T:
    try:
        taken = taking.run()
        items = taken if isinstance(taken, AsyncItems) else [taken]
        if unreadable := decode_values(items, source.builder.codec):
            readable = source.client.run_detachable(lambda _: without_unreadable(items, unreadable))
            taken = AsyncItems(readable, taken._most)  # a single item has raised
        return face(source, taken, lost)
    except BaseException:
        taking.undo()
        raise
