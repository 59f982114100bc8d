"""The key-value store for ordinary, blocking code; safe from many threads.

Each method waits for the asyncio method of the same name in `handle`; see `BlockingClient`.
"""

# ruff: noqa: D102 - `inherit_docstrings` gives the methods the docstrings of their asyncio models

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable, Iterator  # noqa: F401 - see `forward`
from functools import partial
from typing import Any, Generic, Literal, Self, TypeVar, overload

from raycons.client.blocking import BlockingClient, inherit_docstrings
from raycons.client.forwarding import forward
from raycons.client.not_picklable import BY_NAME, NotPicklable, not_picklable_error
from raycons.client.shell import AsyncClient
from raycons.kv.builder import OperationBuilder, read_level
from raycons.kv.entries import Entries, Entry, Key, Outcome
from raycons.kv.fencing import Holdable, LeaseLike  # noqa: F401 - see `forward`
from raycons.kv.handle import AsyncKv, AsyncTxn, Level, count_beyond_limit, read_first, write
from raycons.kv.transactions import KeyOf, Steps, TxnBuilder
from raycons.kv.watch import AsyncWatch, Change
from raycons.serialization.codecs import ValueCodec, codec_named

R = TypeVar("R")
T = TypeVar("T")
V = TypeVar("V")


@inherit_docstrings(AsyncTxn)
class Txn(NotPicklable, TxnBuilder[V]):
    """A transaction; see `Kv.txn`."""

    def __init__(self, client: BlockingClient, builder: OperationBuilder[V]) -> None:
        super().__init__(builder)
        self._client = client

    def commit(
        self, *, holding: Holdable | None = None, timeout: float | None = None
    ) -> Outcome[V]:
        operation = self._operation()
        return self._outcome(
            self._client.run(lambda client: write(client, operation, holding, timeout))
        )


class Watch(NotPicklable, Generic[V]):
    """An endless iteration over changes; made by `Kv.watch`.

    All changes up to `revision` were returned, so a watch that begins after it misses nothing. Not
    thread-safe: use one watch in each thread.
    """

    def __init__(self, client: BlockingClient, watch: AsyncWatch[V]) -> None:
        self._client = client
        self._watch = watch

    @property
    def revision(self) -> int:
        """All changes up to this revision were returned."""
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
class Kv(Generic[V]):
    """A linearizable, durable map of keys to values; safe from many threads.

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
        if self._client.origin is None:
            raise not_picklable_error(self, BY_NAME)
        return self._client.origin.reduce_kv(self._codec, blocking=True)

    def _wait(self, call: Callable[[AsyncKv[V]], Coroutine[Any, Any, T]]) -> T:
        return self._client.run(lambda client: call(AsyncKv(client, self._codec)))

    # --- writing ----------------------------------------------------------------------------------

    put = forward(AsyncKv[V].put)
    append = forward(AsyncKv[V].append)
    add = forward(AsyncKv[V].add)
    delete = forward(AsyncKv[V].delete)
    delete_range = forward(AsyncKv[V].delete_range)
    compare_and_swap = forward(AsyncKv[V].compare_and_swap)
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
    def get(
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
        return self._wait(
            lambda kv: kv.get(
                key,
                revision=revision,
                level=level,
                max_lag=max_lag,
                default=default,
                timeout=timeout,
            )
        )

    get_entry = forward(AsyncKv[V].get_entry)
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
            lambda client: read_first(client, query, asked_level, timeout)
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

        Without `after` the watch begins now, not at the first iteration. The arguments are those
        of `raycons.aio`.
        """

        async def begin(client: AsyncClient) -> AsyncWatch[V]:
            kv = AsyncKv(client, self._codec)
            watch = kv.watch(prefix, key=key, start=start, end=end, after=after, timeout=timeout)
            await watch.begin()
            return watch

        return Watch(self._client, self._client.run(begin))
