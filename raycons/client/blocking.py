"""The key-value store for ordinary, blocking code; safe from many threads.

Each method waits for the asyncio method of the same name (`raycons.kv.handle`), which runs on a
background loop. The whole process shares this loop, so that concurrent operations of many threads
leave in one frame. A forked child opens its own connections. Inside a coroutine these methods would
block the coroutine's loop: use `raycons.aio` there.
"""

# ruff: noqa: D102 - `inherit_docstrings` gives the methods the docstrings of their asyncio models

from __future__ import annotations

import contextlib
import os
import sys
import threading
import weakref
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from functools import partial
from typing import Any, Generic, Literal, Self, TypeVar, overload

from raycons.client.background import BackgroundLoop, background
from raycons.client.forwarding import forward
from raycons.client.interrupts import Acquisition, PreparedRelease, ReleaseCallback
from raycons.client.not_picklable import BY_NAME, HandleOrigin, NotPicklable, not_picklable_error
from raycons.client.settings import ClientSettings
from raycons.client.shell import AsyncClient
from raycons.errors import Closed, RayconsError
from raycons.kv.builder import OperationBuilder, read_level
from raycons.kv.entries import Entries, Entry, Key, Outcome
from raycons.kv.fencing import Holdable, LeaseLike  # noqa: F401 - see `forward`
from raycons.kv.handle import AsyncKv, AsyncTxn, Level, count_beyond_limit, read_first, write
from raycons.kv.transactions import KeyOf, Steps, TxnBuilder
from raycons.kv.watch import AsyncWatch, Change
from raycons.serialization.codecs import ValueCodec, codec_named

C = TypeVar("C", bound=type)
R = TypeVar("R")
T = TypeVar("T")
V = TypeVar("V")


def inherit_docstrings(model: type) -> Callable[[C], C]:
    """Class decorator: copy missing docstrings from the methods of `model` with the same names."""

    def decorate(cls: C) -> C:
        for name, method in vars(cls).items():
            if callable(method) and not method.__doc__ and hasattr(model, name):
                method.__doc__ = getattr(model, name).__doc__
        return cls

    return decorate


_clients: weakref.WeakSet[BlockingClient] = weakref.WeakSet()


def _forget_after_fork() -> None:
    # The child has no thread that runs the clients' loop, and none that could release a lock held
    # during the fork. It must not use the parent's session either: if both sent a command with the
    # same number, the cluster would take the second one for a retry of the first.
    for client in _clients:
        client._forget()


os.register_at_fork(after_in_child=_forget_after_fork)


class BlockingClient(NotPicklable):
    """An `AsyncClient` on the background loop, created at the first use in each process.

    Args:
        connect: makes the client; awaited on the background loop, and again in a forked child.
        settings: the settings that `connect` gives its client.
        origin: the cluster that the client belongs to, for handles that are pickled.
        owns: whether this handle closes the client at its end.
    """

    def __init__(
        self,
        connect: Callable[[], Awaitable[AsyncClient]],
        settings: ClientSettings | None = None,
        origin: HandleOrigin | None = None,
        *,
        owns: bool = True,
    ) -> None:
        self.origin = origin
        self._owns = owns
        self.settings = settings or ClientSettings()
        self._connect = connect
        self._closed = False
        # Ranges whose `count` was not read yet, by `id`: it must still be known after `close`.
        self.uncounted: weakref.WeakValueDictionary[int, Entries[Any]] = (
            weakref.WeakValueDictionary()
        )
        self._forget()
        _clients.add(self)

    def __del__(self, _is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # A default argument still exists while the interpreter exits; `sys` may not.
        if self._client is not None and self._owns and not _is_finalizing():
            self._client.drop()

    def _forget(self) -> None:
        """Reset to the state of a new client; called by the constructor, and in a forked child."""
        self._lock = threading.Lock()
        self._client: AsyncClient | None = None
        self._background: BackgroundLoop | None = None

    def run(self, call: Callable[[AsyncClient], Coroutine[Any, Any, T]]) -> T:
        """Run `call` with the client and wait for it; raises its exceptions, and Closed."""
        client, loop = self._connected()
        return loop.run(call(client))

    def acquisition(
        self,
        call: Callable[[AsyncClient], Coroutine[Any, Any, T]],
        give_back: ReleaseCallback[T],
    ) -> Acquisition[T]:
        """A call that acquires something, and how to give it back after an interrupt."""
        client, loop = self._connected()
        return Acquisition(loop, call(client), give_back)

    def surrender(self, call: Callable[..., Coroutine[Any, Any, object]]) -> PreparedRelease:
        """Prepare a call that will give up what this thread is about to acquire."""
        client, loop = self._connected()
        return PreparedRelease(loop, partial(call, client))

    def finish(self, call: Callable[[AsyncClient], Coroutine[Any, Any, T]]) -> T:
        """Like `run`, but an interrupt only ends the wait: the call goes on."""
        client, loop = self._connected()
        return loop.finish(call(client))

    def run_to_end(self, call: Callable[[AsyncClient], Coroutine[Any, Any, T]]) -> T:
        """Like `run`, but an interrupt is raised only after the call has ended."""
        client, loop = self._connected()
        return loop.run_to_end(call(client))

    def count_pages(self) -> None:
        """Count the ranges whose `count` was not read yet, while there is a connection."""
        for page in list(self.uncounted.values()):
            with contextlib.suppress(RayconsError):
                _ = page.count

    def close(self) -> None:
        """Close the client; later operations raise Closed.

        While the interpreter exits there is nothing to do: the connections end with the process.
        """
        self.count_pages()
        with self._lock:
            self._closed = True
            client, loop = self._client, self._background
            self._client = None
        if client is not None and loop is not None and self._owns:
            with contextlib.suppress(Closed):
                loop.run(client.close())

    def _connected(self) -> tuple[AsyncClient, BackgroundLoop]:
        client, loop = self._client, self._background
        if client is not None and loop is not None:
            return client, loop
        with self._lock:
            if self._closed:
                raise Closed("the handle is closed; nothing was sent; connect again")
            if self._client is None or self._background is None:
                self._background = background()
                self._client = self._background.run(_awaited(self._connect))
            return self._client, self._background


async def _awaited(connect: Callable[[], Awaitable[AsyncClient]]) -> AsyncClient:
    return await connect()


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
        return self._client.origin.remade_kv(self._codec, blocking=True)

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
        entries = self._builder.all_of(first.pairs)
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
            pages.turn(done)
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
