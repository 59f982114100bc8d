"""The key-value store for asyncio.

Keys are str (stored as UTF-8) or bytes, in byte order. Values are bytes, or whatever the handle's
codec accepts. Operations that are awaited one after the other happen in that order; concurrent ones
happen in any order. Every method has a `timeout` in seconds; None: the client's default (10 s).

Besides the errors listed at a method, all can raise `NotApplied` (`Unavailable`, `Overloaded`,
`Closed`), `OutcomeUnknown` and `BadArgument`; see `raycons.errors`.
"""

from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from math import inf
from typing import Any, Literal, overload

from raycons.arguments import MAX_INT64, check_int
from raycons.errors import BadArgument, OutcomeUnknown, Unsupported
from raycons.features.kv.builder import OperationBuilder, read_level, timeout_seconds
from raycons.features.kv.deferred import should_defer, with_deleted_counts
from raycons.features.kv.entries import Entries, Entry, Key, Outcome
from raycons.features.kv.fencing import (
    Holdable,
    LeaseLike,
    attached_put,
    fenced_with_resume,
    with_ttl,
)
from raycons.features.kv.internal_keys import skips_internal
from raycons.features.kv.pages import LimitedRangePager, RangePager
from raycons.features.kv.queue_steps import TxnWithQueueSteps
from raycons.features.kv.transactions import KeyOf, Steps, TxnBuilder, merge_step_results
from raycons.features.kv.watch import AsyncWatch, after_watch_starts
from raycons.runtime.client.calling_thread import in_calling_thread
from raycons.runtime.client.not_picklable import HandleOrigin, NotPicklable, origin_of
from raycons.runtime.client.requests import outcome
from raycons.runtime.client.requests.follower_reads import StalenessBound
from raycons.runtime.client.requests.receivers import range_result
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.serialization.codecs import ValueCodec, codec_named
from raycons.runtime.serialization.unreadable import decode_value
from raycons.runtime.state_machines.kv import commands
from raycons.runtime.state_machines.kv.coordination import DeferredWrite, Incremented
from raycons.runtime.state_machines.kv.stats.messages import MAX_ROWS, GetTtls

Level = Literal["linearizable", "session", "stale"]


class AsyncTxn[V](NotPicklable, TxnBuilder[V]):
    """A transaction; see `AsyncKv.txn`."""

    def __init__(
        self, client: AsyncClient, builder: OperationBuilder[V], holder: object = None
    ) -> None:
        super().__init__(builder)
        self._client = client
        self._holder = holder

    async def commit(
        self, *, holding: Holdable | None = None, timeout: float | None = None
    ) -> Outcome[V]:
        """Execute the transaction exactly once, and return the branch taken and its results.

        If the branch has written, a value that the codec cannot decode does not make this fail.
        Reading the `value` of its entry raises the codec's error.

        Raises:
            BadArgument: the transaction sets a key twice, or is too large.
            LockLost: `holding` is no longer held.
        """
        return self._outcome(await write(self._client, self._operation(), holding, timeout))


class AsyncKv[V]:
    """A linearizable, durable key-value store for asyncio.

    Args:
        client: the connection.
        codec: "bytes" (the default), "msgpack", "json", "cloudpickle", or your own codec.
    """

    # The cluster's handle, which would close the client if nothing referred to it.
    holder: HandleOrigin | None = None

    @overload
    def __init__(self: AsyncKv[bytes], client: AsyncClient) -> None: ...
    @overload
    def __init__(self: AsyncKv[bytes], client: AsyncClient, codec: Literal["bytes"]) -> None: ...
    @overload
    def __init__(self: AsyncKv[Any], client: AsyncClient, codec: str) -> None: ...
    @overload
    def __init__(self, client: AsyncClient, codec: ValueCodec[V]) -> None: ...
    def __init__(self, client: AsyncClient, codec: Any = "bytes") -> None:
        self._client = client
        self._builder: OperationBuilder[V] = OperationBuilder(codec_named(codec), client.settings)
        self.op: Steps[V] = Steps(self._builder)

    def __reduce__(self) -> tuple[Any, ...]:
        return origin_of(self, self.holder).reduce_kv(self._builder.codec, blocking=False)

    # --- writing ----------------------------------------------------------------------------------

    async def put(
        self,
        key: Key,
        value: V,
        *,
        lease: LeaseLike | None = None,
        ttl: float | None = None,
        holding: Holdable | None = None,
        timeout: float | None = None,
    ) -> int:
        """Set `key` to `value`, and return the revision of the change.

        Args:
            key: the key.
            value: the value.
            lease: delete the key when this lease ends (`cluster.lease()`).
            ttl: delete the key after this many seconds. A later put without `lease` or `ttl` makes
                the key permanent.
            holding: reject the put unless this lock, semaphore or election is held.
            timeout: how many seconds to wait.

        Raises:
            BadValueType: the value is not bytes, or the codec cannot encode it.
            LockLost: `holding` is no longer held.
            LeaseEnded: the lease has ended.
        """
        if lease is not None or ttl is not None or holding is not None or self._client.watch_starts:
            put = self._builder.put(key, value)
            operation = put if lease is None and ttl is None else attached_put(put, lease, ttl)
            done = await write(self._client, operation, holding, timeout)
            return expect_result(done, commands.PutDone).revision
        pending = self._client.begin(self._builder.put(key, value), timeout)
        try:
            done = await pending.done
        except BaseException as error:
            self._client.handle_wait_error(pending, error)
            raise
        return expect_result(done, commands.PutDone).revision

    async def append(
        self,
        key: Key,
        value: V,
        *,
        ttl: float | None = None,
        holding: Holdable | None = None,
        timeout: float | None = None,
    ) -> int:
        """Append `value` to the value of `key`, and return the revision of the change.

        A missing key is set to `value`. The client sends only `value`, but members write the whole
        new value, and keep the old one until it is compacted. The key keeps its lease or time to
        live. If it has neither, `ttl` deletes it after that many seconds.

        Raises:
            ValueTooLarge: the result would exceed the maximum value size; nothing was appended.
            BadArgument: the handle has a codec, whose encoded values cannot be concatenated.
        """
        operation = with_ttl(self._builder.append(key, value), ttl)
        done = await write(self._client, operation, holding, timeout)
        return expect_result(done, commands.PutDone).revision

    async def add(
        self,
        key: Key,
        amount: int = 1,
        *,
        ttl: float | None = None,
        holding: Holdable | None = None,
        timeout: float | None = None,
    ) -> int:
        """Add `amount` to the number at `key`, and return the sum. A missing key counts as 0.

        The number is stored as decimal digits: `get` returns b"42", or 42 with the "json" codec.
        The key keeps its lease or time to live. If it has neither, `ttl` deletes it after that many
        seconds, and later additions do not extend that time.

        Raises:
            Refused: the value is not a number, or the sum would be too long.
        """
        operation = with_ttl(self._builder.add(key, amount), ttl)
        done = await write(self._client, operation, holding, timeout)
        return expect_result(done, Incremented).value

    async def delete(
        self, key: Key, *, holding: Holdable | None = None, timeout: float | None = None
    ) -> int:
        """Delete `key`, and return the number of deleted keys, 0 or 1."""
        done = await write(self._client, self._builder.delete(key), holding, timeout)
        return expect_result(done, commands.DeleteDone).deleted

    async def delete_range(
        self,
        *,
        prefix: Key | None = None,
        start: Key | None = None,
        end: Key | None = None,
        holding: Holdable | None = None,
        timeout: float | None = None,
    ) -> int:
        """Delete all keys with `prefix`, or in the range [`start`, `end`), and return the count.

        Internal keys, which start with "raycons/", are skipped if the range also covers other keys.

        Raises:
            OutcomeUnknown: also raised if the keys were deleted but could not be counted within
                `timeout`.
        """
        parts = self._builder.delete_range(prefix, start, end)
        operation = parts[0] if len(parts) == 1 else commands.Txn((), parts, ())
        done = await write(self._client, operation, holding, timeout)
        whole = merge_step_results(done.results) if isinstance(done, commands.TxnDone) else done
        return expect_result(whole, commands.DeleteDone).deleted

    async def compare_and_swap(
        self,
        key: Key,
        *,
        expect: V | None,
        value: V,
        ttl: float | None = None,
        holding: Holdable | None = None,
        timeout: float | None = None,
    ) -> bool:
        """Set `key` to `value` if its current value is `expect`. Use None to expect a missing key.

        Returns whether the swap happened. As with `put`, the key is then permanent, or expires
        after `ttl` seconds.

        Raises:
            BadArgument: the codec is not canonical (cloudpickle), so its bytes cannot be compared.
        """
        operation = with_ttl(self._builder.swap(key, expect, value), ttl)
        done = await write(self._client, operation, holding, timeout)
        return expect_result(done, commands.SwapDone).succeeded

    async def compact(self, revision: int, *, timeout: float | None = None) -> int:
        """Delete the history before `revision`, and return the oldest readable revision.

        Raises:
            FutureRevision: the revision does not exist yet.
        """
        operation = commands.Compact(check_int("revision", revision, 1, MAX_INT64))
        done = await self._client.submit(operation, timeout)
        return expect_result(done, commands.CompactDone).compacted

    def txn(self) -> AsyncTxn[V]:
        """Begin a transaction; see `raycons.features.kv.transactions`."""
        return AsyncTxn(self._client, self._builder, self.holder)

    def key(self, key: Key) -> KeyOf[V]:
        """Use `key` in a condition: `.value`, `.version`, `.create_revision`, `.mod_revision`."""
        return KeyOf(self._builder.key(key), self._builder)

    # --- reading ----------------------------------------------------------------------------------

    @overload
    async def get(
        self,
        key: Key,
        *,
        revision: int = 0,
        level: Level = "linearizable",
        max_lag: float | None = None,
        timeout: float | None = None,
    ) -> V | None: ...
    @overload
    async def get[R](
        self,
        key: Key,
        *,
        revision: int = 0,
        level: Level = "linearizable",
        max_lag: float | None = None,
        default: R,
        timeout: float | None = None,
    ) -> V | R: ...
    async def get(
        self,
        key: Key,
        *,
        revision: int = 0,
        level: Level = "linearizable",
        max_lag: float | None = None,
        default: Any = None,
        timeout: float | None = None,
    ) -> Any:
        """Return the value of `key`, or `default` if the key does not exist.

        Args:
            key: the key.
            revision: the revision to read at, or 0 for the latest.
            level: "linearizable" sees every previously acknowledged write. "session" sees
                everything that this handle has read or written, and any member can serve it.
                "stale" reads one member's state, which may be out of date.
            max_lag: perform a session read that also sees every write acknowledged more than this
                many seconds ago.
            default: the value to return for a missing key.
            timeout: how many seconds to wait.

        Raises:
            Compacted, FutureRevision: the requested revision is no longer, or not yet, readable.
            Unavailable: no member was sufficiently up to date within the timeout. The message shows
                each member's lag.
        """
        query = self._builder.get(key, revision)
        pending = self._client.begin_read(query, read_level(level, max_lag), timeout)
        try:
            done = await pending.done
        except BaseException as error:
            self._client.handle_wait_error(pending, error)
            raise
        if type(done) is not commands.RangeDone:
            done, _ = range_result(done)
        if not done.pairs:
            return default
        stored = done.pairs[0].value
        return default if stored is None else decode_value(self._builder.codec, query.key, stored)

    async def get_entry(
        self,
        key: Key,
        *,
        revision: int = 0,
        level: Level = "linearizable",
        max_lag: float | None = None,
        timeout: float | None = None,
    ) -> Entry[V] | None:
        """Like `get`, but return the entry with its revisions, or None for a missing key."""
        query = self._builder.get(key, revision)
        done, _ = await self._client.read(query, read_level(level, max_lag), timeout)
        return self._builder.entry(done.pairs[0]) if done.pairs else None

    async def ttls(
        self, keys: Iterable[Key], *, timeout: float | None = None
    ) -> list[float | None]:
        """Return the seconds until each key or its lease expires, accurate to about a second.

        The result is None for a key that does not expire, or does not exist. `timeout` applies to
        each request of up to 200 keys.
        """
        if isinstance(keys, str | bytes):
            raise BadArgument("ttls takes a list of keys; for one key, call ttls([key])")
        given = await in_calling_thread(list, keys)
        asked = tuple(self._builder.get(key, 0).key for key in given)
        found: list[int | None] = []
        for first in range(0, len(asked), MAX_ROWS):
            question = GetTtls(asked[first : first + MAX_ROWS])
            found += (await self._client.ask(question, timeout)).left_us
        return [None if left_us is None else left_us / 1e6 for left_us in found]

    async def range(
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
        """Return all entries with `prefix`, or in the range [`start`, `end`), at one revision.

        Fetches large results in pages. If the result does not fit in memory, use `scan`.
        Internal keys, which start with "raycons/", are skipped if the range also covers other keys,
        unless `prefix` is b"".

        Args:
            prefix: the key prefix. An empty prefix, or no bounds at all, selects every key.
            start: the inclusive lower bound, or None for no bound.
            end: the exclusive upper bound, or None for no bound.
            limit: the maximum number of entries, or 0 for all.
            counted: whether `count` includes the entries beyond `limit`. Counting a million takes a
                few seconds. The blocking API defers this until you first read `count`.
            keys_only: return None in place of the values.
            revision: the revision to read at, or 0 for the latest.
            descending: return the entries in reverse key order.
            level: see `get`.
            max_lag: see `get`.
            timeout: how many seconds to wait for each page.

        Raises:
            Compacted, FutureRevision: the requested revision is no longer, or not yet, readable.
        """
        query = self._builder.range(prefix, start, end, limit, keys_only, revision, descending)
        asked_level = read_level(level, max_lag)
        first, lag_s = await read_first(self._client, query, prefix, asked_level, timeout)
        entries = self._builder.decode_all(first.pairs)
        count = len(entries)
        if counted:
            count += await count_beyond_limit(self._client, first, asked_level, timeout)
        return Entries(entries, first.revision, count, first.uncounted is not None, lag_s)

    async def scan(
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
    ) -> AsyncIterator[Entry[V]]:
        """Iterate over a range of any size, at the revision of the first page.

        Fetches `page` entries at a time. See `range` for the other arguments. Raises `Compacted` if
        its revision is compacted during the scan.
        """
        pages = self._builder.pages(prefix, start, end, page, keys_only, revision, descending)
        asked_level = read_level(level, max_lag)
        while pages.query is not None:
            done, _ = await self._client.read(pages.query, asked_level, timeout)
            pages.advance(done)
            for pair in done.pairs:
                yield self._builder.entry(pair)

    def watch(
        self,
        prefix: Key | None = None,
        *,
        key: Key | None = None,
        start: Key | None = None,
        end: Key | None = None,
        after: int | None = None,
        timeout: float | None = None,
    ) -> AsyncWatch[V]:
        """Watch a range of keys; iterate over its changes with `async for`.

        Internal keys are skipped, as in `range`.

        Args:
            prefix: the key prefix. An empty prefix, or no bounds at all, selects every key.
            key: watch only this key.
            start: the inclusive lower bound, or None for no bound.
            end: the exclusive upper bound, or None for no bound.
            after: start after this revision, such as one returned by `range`. None starts now:
                the watch sees this handle's later writes to keys. To be sure of other writes,
                enter it with `async with` before you cause them.
            timeout: stop iterating after this many seconds without a change. None waits forever.

        Raises, during iteration:
            Compacted: the next changes were compacted. Read the current state, and start a new
                watch.
            FutureRevision: revision `after` does not exist yet.
            Unavailable: the watch could not begin within the handle's default timeout.
        """
        span = self._builder.watch_bounds(prefix, key, start, end)
        first = None if after is None else check_int("after", after, 0, MAX_INT64)
        watch = AsyncWatch(self._client, self._builder.codec, span, first, timeout)
        watch.holder, watch.skips_internal = self.holder, skips_internal(*span, prefix)
        return watch


async def write(
    client: AsyncClient, operation: Any, holding: Holdable | None, timeout: float | None
) -> Any:
    """Carry out `operation`, if `holding` is None or held."""
    timeout = timeout_seconds(timeout)
    if client.watch_starts:
        timeout = await after_watch_starts(client, timeout)
    if type(operation) is TxnWithQueueSteps:
        return await operation.write(client, holding, timeout)
    if holding is not None:
        operation, timeout = await fenced_with_resume(operation, holding, client.cluster, timeout)
    if should_defer(operation):
        with suppress(Unsupported):  # in that case nothing was done
            begun = boottime()
            done = await client.submit(DeferredWrite(operation), timeout)
            return await with_deleted_counts(client, done, begun + (timeout or inf))
    return await client.submit(operation, timeout)


async def read_first(
    client: AsyncClient,
    query: commands.Range,
    prefix: Key | None,
    level: ReadLevel | StalenessBound,
    timeout: float | None,
) -> tuple[LimitedRangePager, float]:
    """The entries of a range up to its limit, and their maximum age in seconds."""
    first, age_s = LimitedRangePager(query, skips_internal(query.key, query.end, prefix)), 0.0
    while first.query is not None:
        page, lag_s = await client.read(first.query, level, timeout)
        first.advance(page)
        age_s = max(age_s, lag_s)
    return first, age_s


async def count_beyond_limit(
    client: AsyncClient,
    first: LimitedRangePager,
    level: ReadLevel | StalenessBound,
    timeout: float | None,
) -> int:
    """The number of entries that the limit left out."""
    if first.uncounted is None:
        return 0
    pages, counted = RangePager(first.uncounted, first.skips_internal), 0
    while pages.query is not None:
        page, _ = await client.read(pages.query, level, timeout)
        pages.advance(page)
        counted += page.count
    return counted


def expect_result[R](done: Any, kind: type[R]) -> R:
    """`done`, if it has this type; raises the error of a refusal."""
    if isinstance(done, kind):
        return done
    if isinstance(done, commands.Failed):
        raise outcome.failure_to_exception(done)
    raise OutcomeUnknown(
        f"the response is {type(done).__name__}, not {kind.__name__}; the members may run another "
        "version of raycons"
    )
