"""The key-value store for ordinary, blocking code; safe from many threads.

The methods are those of `handle`. A single operation goes to `BlockingClient.submit` or `read`, so
that the thread can send it by itself; the other methods wait for their asyncio twins.
"""

from collections.abc import Callable, Coroutine, Iterable, Iterator  # noqa: F401 - see `forward`
from functools import partial
from typing import Any, Literal, Self, overload

from raycons.features.kv.builder import OperationBuilder, read_level, timeout_seconds
from raycons.features.kv.deferred import should_defer
from raycons.features.kv.entries import Entries, Entry, Key, Outcome
from raycons.features.kv.fencing import Holdable, LeaseLike, attached_put, with_ttl
from raycons.features.kv.handle import (
    AsyncKv,
    AsyncTxn,
    Level,
    count_beyond_limit,
    expect_result,
    read_first,
    write,
)
from raycons.features.kv.queue_steps import TxnWithQueueSteps
from raycons.features.kv.transactions import KeyOf, Steps, TxnBuilder
from raycons.features.kv.watch import AsyncWatch, Change
from raycons.runtime.client.blocking import BlockingClient, inherit_docstrings
from raycons.runtime.client.forwarding import forward
from raycons.runtime.client.not_picklable import (
    NotPicklable,
    origin_of,
)
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.codecs import ValueCodec, codec_named
from raycons.runtime.serialization.unreadable import decode_value
from raycons.runtime.state_machines.kv.commands import DeleteDone, PutDone, SwapDone
from raycons.runtime.state_machines.kv.coordination import Incremented


@inherit_docstrings(AsyncTxn)
class Txn[V](NotPicklable, TxnBuilder[V]):
    """A transaction; see `Kv.txn`."""

    def __init__(self, client: BlockingClient, builder: OperationBuilder[V]) -> None:
        super().__init__(builder)
        self._client = client

    def commit(
        self, *, holding: Holdable | None = None, timeout: float | None = None
    ) -> Outcome[V]:
        return self._outcome(_write(self._client, self._operation(), holding, timeout))


class Watch[V](NotPicklable):
    """An infinite iterator over changes, returned by `Kv.watch`.

    All changes up to `revision` have been returned, so a watch that begins after it misses nothing.
    Not thread-safe: use one watch per thread.
    """

    def __init__(self, client: BlockingClient, watch: AsyncWatch[V]) -> None:
        self._client = client
        self._watch = watch

    @property
    def revision(self) -> int:
        """The revision up to which all changes have been returned."""
        return self._watch.revision

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change[V]:
        if not (self._watch.fetched or self._client.run(self._fetch)):
            raise StopIteration
        return self._watch.take()

    async def _fetch(self, client: AsyncClient) -> bool:
        self._watch.client = client  # another one in a forked child
        return await self._watch.fetch()


@inherit_docstrings(AsyncKv)
class Kv[V]:
    """A linearizable, durable key-value store. It is thread-safe.

    Args:
        client: the connection.
        codec: "bytes" (the default), "msgpack", "json", "cloudpickle", or your own codec.
    """

    @overload
    def __init__(self: Kv[bytes], client: BlockingClient) -> None: ...
    @overload
    def __init__(self: Kv[bytes], client: BlockingClient, codec: Literal["bytes"]) -> None: ...
    @overload
    def __init__(self: Kv[Any], client: BlockingClient, codec: str) -> None: ...
    @overload
    def __init__(self, client: BlockingClient, codec: ValueCodec[V]) -> None: ...
    def __init__(self, client: BlockingClient, codec: Any = "bytes") -> None:
        self._client = client
        self._codec: ValueCodec[V] = codec_named(codec)
        self._builder: OperationBuilder[V] = OperationBuilder(self._codec, client.settings)
        self.op: Steps[V] = Steps(self._builder)

    def __reduce__(self) -> tuple[Any, ...]:
        return origin_of(self, self._client.origin).reduce_kv(self._codec, blocking=True)

    def _wait[T](self, call: Callable[[AsyncKv[V]], Coroutine[Any, Any, T]]) -> T:
        return self._client.run(lambda client: call(AsyncKv(client, self._codec)))

    # --- writing ----------------------------------------------------------------------------------

    def put(
        self,
        key: Key,
        value: V,
        *,
        lease: LeaseLike | None = None,
        ttl: float | None = None,
        holding: Holdable | None = None,
        timeout: float | None = None,
    ) -> int:
        put = self._builder.put(key, value)
        if lease is None and ttl is None and holding is None:
            return expect_result(self._client.submit(put, timeout), PutDone).revision
        operation = put if lease is None and ttl is None else attached_put(put, lease, ttl)
        return expect_result(_write(self._client, operation, holding, timeout), PutDone).revision

    def append(
        self,
        key: Key,
        value: V,
        *,
        ttl: float | None = None,
        holding: Holdable | None = None,
        timeout: float | None = None,
    ) -> int:
        operation = with_ttl(self._builder.append(key, value), ttl)
        return expect_result(_write(self._client, operation, holding, timeout), PutDone).revision

    def add(
        self,
        key: Key,
        amount: int = 1,
        *,
        ttl: float | None = None,
        holding: Holdable | None = None,
        timeout: float | None = None,
    ) -> int:
        operation = with_ttl(self._builder.add(key, amount), ttl)
        return expect_result(_write(self._client, operation, holding, timeout), Incremented).value

    def delete(
        self, key: Key, *, holding: Holdable | None = None, timeout: float | None = None
    ) -> int:
        operation = self._builder.delete(key)
        return expect_result(_write(self._client, operation, holding, timeout), DeleteDone).deleted

    def compare_and_swap(
        self,
        key: Key,
        *,
        expect: V | None,
        value: V,
        ttl: float | None = None,
        holding: Holdable | None = None,
        timeout: float | None = None,
    ) -> bool:
        operation = with_ttl(self._builder.swap(key, expect, value), ttl)
        return expect_result(_write(self._client, operation, holding, timeout), SwapDone).succeeded

    delete_range = forward(AsyncKv[V].delete_range)
    compact = forward(AsyncKv[V].compact)

    def txn(self) -> Txn[V]:
        return Txn(self._client, self._builder)

    def key(self, key: Key) -> KeyOf[V]:
        return KeyOf(self._builder.key(key), self._builder)

    # --- reading ----------------------------------------------------------------------------------

    @overload
    def get(
        self,
        key: Key,
        *,
        revision: int = 0,
        level: Level = "linearizable",
        max_lag: float | None = None,
        timeout: float | None = None,
    ) -> V | None: ...
    @overload
    def get[R](
        self,
        key: Key,
        *,
        revision: int = 0,
        level: Level = "linearizable",
        max_lag: float | None = None,
        default: R,
        timeout: float | None = None,
    ) -> V | R: ...
    def get(
        self,
        key: Key,
        *,
        revision: int = 0,
        level: Level = "linearizable",
        max_lag: float | None = None,
        default: Any = None,
        timeout: float | None = None,
    ) -> Any:
        query = self._builder.get(key, revision)
        pairs = self._client.read(query, read_level(level, max_lag), timeout).pairs
        stored = pairs[0].value if pairs else None
        return default if stored is None else decode_value(self._codec, query.key, stored)

    def get_entry(
        self,
        key: Key,
        *,
        revision: int = 0,
        level: Level = "linearizable",
        max_lag: float | None = None,
        timeout: float | None = None,
    ) -> Entry[V] | None:
        query = self._builder.get(key, revision)
        pairs = self._client.read(query, read_level(level, max_lag), timeout).pairs
        return self._builder.entry(pairs[0]) if pairs else None

    ttls = forward(AsyncKv[V].ttls)

    def range(
        self,
        *,
        prefix: Key | None = None,
        start: Key | None = None,
        end: Key | None = None,
        limit: int = 0,
        counted: bool = True,
        keys_only: bool = False,
        revision: int = 0,
        descending: bool = False,
        level: Level = "linearizable",
        max_lag: float | None = None,
        timeout: float | None = None,
    ) -> Entries[V]:
        query = self._builder.range(prefix, start, end, limit, keys_only, revision, descending)
        asked_level = read_level(level, max_lag)
        first, lag_s = self._client.run(
            lambda client: read_first(client, query, prefix, asked_level, timeout)
        )
        entries = self._builder.decode_all(first.pairs)
        if first.uncounted is None or not counted:
            more = first.uncounted is not None
            return Entries(entries, first.revision, len(entries), more, lag_s)

        def count_all() -> int:
            others = partial(count_beyond_limit, first=first, level=asked_level, timeout=timeout)
            return len(entries) + self._client.run(others)

        page = Entries.counted_later(entries, first.revision, lag_s, count_all)
        self._client.uncounted[id(page)] = page
        return page

    def scan(
        self,
        prefix: Key | None = None,
        *,
        start: Key | None = None,
        end: Key | None = None,
        page: int = 1000,
        keys_only: bool = False,
        revision: int = 0,
        descending: bool = False,
        level: Level = "linearizable",
        max_lag: float | None = None,
        timeout: float | None = None,
    ) -> Iterator[Entry[V]]:
        pages = self._builder.pages(prefix, start, end, page, keys_only, revision, descending)
        asked_level = read_level(level, max_lag)
        while pages.query is not None:
            query = pages.query
            done, _ = self._client.run(
                partial(AsyncClient.read, query=query, level=asked_level, timeout_s=timeout)
            )
            pages.advance(done)
            yield from map(self._builder.entry, done.pairs)

    def watch(
        self,
        prefix: Key | None = None,
        *,
        key: Key | None = None,
        start: Key | None = None,
        end: Key | None = None,
        after: int | None = None,
        timeout: float | None = None,
    ) -> Watch[V]:
        """Watch a range of keys; iterate over its changes with `for`.

        Without `after` the watch begins now, not at the first iteration. Takes the same arguments
        as `raycons.aio.AsyncKv.watch`.
        """

        async def begin(client: AsyncClient) -> AsyncWatch[V]:
            kv = AsyncKv(client, self._codec)
            watch = kv.watch(prefix, key=key, start=start, end=end, after=after, timeout=timeout)
            await watch.begin()
            return watch

        return Watch(self._client, self._client.run(begin))


def _write(
    client: BlockingClient, operation: Any, holding: Holdable | None, timeout: float | None
) -> Any:
    if holding is None and type(operation) is not TxnWithQueueSteps and not should_defer(operation):
        return client.submit(operation, timeout_seconds(timeout))
    return client.run(lambda connected: write(connected, operation, holding, timeout))
