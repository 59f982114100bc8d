"""The handle of a queue, for asyncio."""

from collections.abc import Callable, Iterable
from datetime import timedelta
from typing import Any

from raycons import errors
from raycons.arguments import check_int
from raycons.features.queues import listings
from raycons.features.queues.builder import HasItemId, QueueOperationBuilder, item_id_of
from raycons.features.queues.items import AsyncItem, AsyncItems, ItemSource, take
from raycons.features.queues.listings import FailedItem, Length, Queued
from raycons.features.queues.rules import Missed, Schedule, ScheduleRule, default_name
from raycons.features.queues.stats import QueueConsumer, QueueStats, holders, queue_stats
from raycons.features.queues.steps import QueueSteps, first_id
from raycons.features.queues.ticker import wall_us
from raycons.features.queues.tickets import AsyncTicket
from raycons.features.queues.worker import QueueWorker
from raycons.runtime.client.calling_thread import in_calling_thread
from raycons.runtime.client.claims.acquiring import OnLost
from raycons.runtime.client.names import decode_name, name_bytes
from raycons.runtime.client.not_picklable import (
    HandleOrigin,
    origin_of,
)
from raycons.runtime.client.notebooks import display_later
from raycons.runtime.client.paging import page_limit
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.codecs import ValueCodec
from raycons.runtime.state_machines.kv.coordination import Revoked
from raycons.runtime.state_machines.kv.queues.messages import (
    ListSchedules,
    ReplaceSchedule,
    ResumeSchedule,
    ScheduleReplaced,
    ScheduleRow,
    SchedulesListed,
    ScheduleState,
    SetPaused,
    Unschedule,
)
from raycons.util.error_groups import ErrorGroup, grouped
from raycons.util.formatting import DISPLAY_S, brief, html_table


class AsyncQueue[V]:
    """A queue shared between programs, returned by `cluster.queue(name)`.

    You can pass it to tasks and actors, where it keeps its options.

    Use `op` to build steps for `kv` transactions. The methods that list, retry or discard items may
    need several requests, and apply their `timeout` to each.
    """

    def __init__(
        self,
        client: AsyncClient,
        builder: QueueOperationBuilder[V],
        holder: HandleOrigin | None = None,
    ) -> None:
        """`holder`: the cluster's handle, which would close the client if nothing held it."""
        self.name = builder.name
        self.op = QueueSteps(builder)
        self._client = client
        self._builder = builder
        self._holder = holder

    def __reduce__(self) -> tuple[Any, ...]:
        origin, builder = origin_of(self, self._holder), self._builder
        return origin.reduce_queue(self.name, builder.codec, builder.options(), blocking=False)

    @property
    def _source(self) -> ItemSource[V]:
        return ItemSource(self._client, self._builder, self._holder)

    # --- putting ----------------------------------------------------------------------------------

    async def put(
        self,
        value: V,
        *,
        key: str | None = None,
        priority: int = 0,
        after: float = 0.0,
        expires: float | None = None,
        timeout: float | None = None,
    ) -> AsyncTicket:
        """Add an item, and return a ticket for its result.

        Args:
            value: the value to pass to the worker.
            key: an idempotency key, such as "order 7". The item is enqueued only once, no matter
                how many times you put it, and every ticket refers to that item. The queue remembers
                the key for a week after the item is done, or until the item is discarded or
                expires.
            priority: items with a higher priority are taken first.
            after: how many seconds to wait before the item can be taken.
            expires: stop delivering the item this many seconds from now. None never expires.
            timeout: how many seconds to wait for the cluster.
        """
        put = self._builder.put(value, key, self._builder.enqueue_options(priority, after, expires))
        return self.ticket(first_id(await self._client.submit(put, timeout)))

    async def put_all(
        self,
        values: Iterable[V],
        *,
        key: Callable[[V], str] | None = None,
        priority: int = 0,
        after: float = 0.0,
        expires: float | None = None,
        timeout: float | None = None,
    ) -> None:
        """Add multiple items in order. If this raises, some of them may have been added.

        `key` returns the key of each item; see `put`. With keys, a program that crashed partway
        through can safely put them all again. Items without a key have no tickets, so their results
        are not kept. `timeout` applies to each request of up to 1,000 items.
        """
        terms = self._builder.enqueue_options(priority, after, expires, kept=key is not None)
        puts = self._builder.puts(values, key, terms)
        while (put := await in_calling_thread(next, puts, None)) is not None:
            await self._client.submit(put, timeout)

    def ticket(self, id: int) -> AsyncTicket:
        """Return the ticket for the item with this `id`, regardless of which program put it."""
        codec = self._builder.codec
        return AsyncTicket(lambda: self._client, self.name, item_id_of(id), codec, self._holder)

    # --- taking -----------------------------------------------------------------------------------

    async def take(
        self,
        *,
        blocking: bool = True,
        timeout: float | None = None,
        on_lost: OnLost | None = None,
    ) -> AsyncItem[V]:
        """Take the first free item, waiting if necessary. Callers are served in order.

        Raises QueueEmpty if there is none and `blocking` is False, or after `timeout` seconds.
        """
        return (await take(self._source, 1, blocking, timeout, on_lost))[0]

    async def take_many(
        self,
        most: int,
        *,
        blocking: bool = True,
        timeout: float | None = None,
        on_lost: OnLost | None = None,
    ) -> AsyncItems[V]:
        """Take up to `most` free items from the front of the queue, waiting for one if necessary.

        This requests the items together, which is many times faster than taking them one at a time.
        If it gets none, it raises the same errors as `take`. An item that the codec cannot decode
        returns to the queue without blocking the others. Previously returned items are redelivered
        individually, so that only the item that causes the error fails. With `attempts=1` there is
        no redelivery, so items that are returned together all fail.
        """
        return AsyncItems(await take(self._source, most, blocking, timeout, on_lost), most)

    async def work(
        self,
        function: Callable[[Any], Any],
        *,
        concurrency: int = 1,
        batch_size: int | None = None,
        timeout: float | None = None,
    ) -> int:
        """Call `function` on each item's value, and return the number of items completed.

        The function's return value becomes the item's result. If the function raises, or the codec
        cannot decode the value, the item returns to the queue with that error and the worker keeps
        running. `GiveUp` fails the item immediately. So does a result that the queue should keep
        but the codec cannot encode, which avoids repeating the work. `RetryAfter` retries the item
        later without using up an attempt.

        In the main thread, SIGTERM stops the worker once the current calls finish. A second SIGTERM
        interrupts them, and their items return to the queue without using up an attempt. The
        program's own handler is still called.

        With `attempts=1`, an item whose call has begun is never passed to `function` again, unless
        the call raises `RetryAfter`. So a batch that raises fails as a whole, and a second SIGTERM
        or Ctrl-C fails the items whose calls it interrupts.

        Args:
            function: a plain function or a coroutine function. If you pass a class with `__call__`,
                a single instance handles all calls.
            concurrency: the number of concurrent calls. Coroutines run on one event loop, and plain
                functions in threads. With 1, a plain function runs in the calling thread.
            batch_size: pass `function` a list of up to this many values. It must return one result
                per value, or None. A batch that raises is split in half repeatedly to isolate the
                bad item.
            timeout: stop after being idle for this many seconds. None runs forever.

        Raises:
            BadArgument: the function is a generator, or the codec fails on all of several items.
        """
        worker = QueueWorker(self._builder, function, timeout, concurrency, batch_size)
        return await worker.run(self._client)

    async def pause(self, *, timeout: float | None = None) -> bool:
        """Stop delivering items until `resume`. Returns False if the queue was already paused.

        Workers finish their current items. Puts, ticks, delays and expiry are unaffected.
        """
        paused: Revoked = await self._client.submit(SetPaused(self._builder.label, True), timeout)
        return paused.ended

    async def resume(
        self, name: Schedule | str | None = None, *, timeout: float | None = None
    ) -> bool:
        """Resume the queue, and return whether it was paused.

        If you pass `name`, this resumes that paused schedule instead, starting from now.
        """
        label = self._builder.label
        resume = (
            SetPaused(label, False)
            if name is None
            else ResumeSchedule(label, _schedule_name(name), wall_us())
        )
        resumed: Revoked = await self._client.submit(resume, timeout)
        return resumed.ended

    # --- the items in the queue -------------------------------------------------------------------

    async def length(self, *, timeout: float | None = None) -> Length:
        """Return the number of items."""
        for each in await listings.lengths(self._client, self._builder.label, timeout=timeout):
            if each.name == self.name:
                return each
        return Length(self.name, 0, 0, 0)

    async def stats(self, *, timeout: float | None = None) -> QueueStats:
        """Return the item counts, and the age of the oldest free item."""
        return await queue_stats(self._client, self._builder.label, timeout)

    async def holders(
        self, limit: int = 100, *, timeout: float | None = None
    ) -> list[QueueConsumer]:
        """List the first programs that hold an item, followed by those waiting for one."""
        return await holders(self._client, self._builder.label, limit, timeout)

    async def items(
        self, limit: int = 100, *, after: int = 0, timeout: float | None = None
    ) -> list[Queued[V]]:
        """List the oldest `limit` items in any state without taking them. A limit of 0 lists all.

        Pass an item's ID as `after` to list only later items.
        """
        after = item_id_of(after) if after else 0
        items = listings.list_items(self._client, self._builder.label, timeout, after)
        found = await listings.first_of(items, limit)
        decoded = (listings.decode_queued_item(item, self._builder.codec) for item in found)
        return await in_calling_thread(list, decoded)

    async def failed(
        self,
        limit: int = 0,
        *,
        after: int = 0,
        group: ErrorGroup | str | None = None,
        timeout: float | None = None,
    ) -> list[FailedItem[V]]:
        """List the items that have no attempts left (dead letters), each with its last `error`.

        See `items` for `limit` and `after`. `group` selects one of the `error_groups`.
        """
        after = item_id_of(after) if after else 0
        items = listings.list_failed(self._client, self._builder.label, group, timeout, after)
        found = await listings.first_of(items, limit)
        decoded = (listings.decode_failed_item(item, self._builder.codec) for item in found)
        return await in_calling_thread(list, decoded)

    async def error_groups(self, *, timeout: float | None = None) -> list[ErrorGroup]:
        """Group the failed items by error, largest group first. This reads every failed item."""
        items = listings.list_failed(
            self._client, self._builder.label, None, timeout, with_values=False
        )
        return grouped([(item.error, "") async for item in items])

    async def retry(
        self,
        items: Iterable[HasItemId | int] | None = None,
        *,
        group: ErrorGroup | str | None = None,
        timeout: float | None = None,
    ) -> int:
        """Requeue the failed items in their original positions, and return the count.

        `items` selects specific items: tickets, IDs, or results of `failed`. `group` selects one of
        the `error_groups`. Each item is requeued once, even if it fails again during this call.
        """
        label = self._builder.label
        return await listings.retry_or_discard(self._client, label, items, group, True, timeout)

    async def discard(
        self,
        items: Iterable[HasItemId | int] | None = None,
        *,
        group: ErrorGroup | str | None = None,
        timeout: float | None = None,
    ) -> int:
        """Delete the failed items, and return the count.

        See `retry` for `items` and `group`. `items` can also include free or delayed items, but not
        taken ones.
        """
        label = self._builder.label
        return await listings.retry_or_discard(self._client, label, items, group, False, timeout)

    # --- schedules --------------------------------------------------------------------------------

    async def every(
        self,
        when: str | float | timedelta,
        value: V,
        *,
        name: str | None = None,
        zone: str = "UTC",
        missed: Missed = "latest",
        priority: int = 0,
        expires: float | None = None,
        timeout: float | None = None,
    ) -> Schedule:
        """Put `value` once per scheduled tick until `unschedule`, even after this program exits.

        Args:
            when: a cron expression, or an interval in seconds to tick at every multiple of it.
            value: the value to pass to the worker. `item.tick` holds the scheduled time.
            name: the schedule's name. Defaults to `when` as a string. This replaces the queue's
                schedule of the same name, so it is safe to call on every startup. Without a name,
                it raises BadArgument if that schedule has a different value or zone.
            zone: the schedule's time zone, such as "Europe/Berlin".
            missed: how to handle ticks that are more than 10 s late, for example after the cluster
                was stopped. "latest" enqueues the most recent one unless a later tick is on time,
                "all" enqueues all of them, and "skip" enqueues none.
            priority: see `put`.
            expires: see `put`. Measured from when the item is enqueued.
            timeout: how many seconds to wait for the cluster.
        """
        builder, rule = self._builder, ScheduleRule.of(when, zone, missed)
        is_named = name is not None
        name = default_name(when) if name is None else name
        terms = builder.enqueue_options(priority, 0.0, expires, kept=False)
        named = name_bytes("a schedule", name)
        data = await in_calling_thread(builder.encode_value, value)

        async def check(old_rule: bytes, old_data: bytes) -> None:
            compared = old_rule, old_data, rule, data, builder.codec
            if change := await in_calling_thread(_describe_change, *compared):
                raise errors.BadArgument(
                    f"queue {self.name!r} already has a schedule {name!r} with {change}: pass "
                    f"another name= to keep both, or name={name!r} to replace it"
                )

        async def store(new_rule: bytes, new_data: bytes) -> ScheduleState:
            fields = builder.label, named, new_rule, wall_us(), new_data, terms
            state: ScheduleState = await self._client.submit(ReplaceSchedule(*fields), timeout)
            return state

        if not is_named:
            question = ListSchedules(only=(builder.label, named))
            found: SchedulesListed = await self._client.ask(question, timeout)
            if found.value is not None:
                await check(found.schedules[0].rule, found.value)
        ticked = await store(rule.encode(), data)
        if isinstance(ticked, ScheduleReplaced) and not is_named:
            old = ticked.rule, data if ticked.value is None else ticked.value
            try:
                await check(*old)
            except errors.BadArgument:  # another program has set it since
                await store(*old)
                raise
        return rule.schedule(self.name, name, ticked.last_us)

    async def schedules(self, *, timeout: float | None = None) -> list[Schedule]:
        """List this queue's schedules, by name."""
        return [each for each in await schedules(self._client, timeout) if each.queue == self.name]

    async def unschedule(self, name: Schedule | str, *, timeout: float | None = None) -> bool:
        """Cancel a schedule, and return whether it existed. Its items stay in the queue."""
        unschedule = Unschedule(self._builder.label, _schedule_name(name))
        ended: Revoked = await self._client.submit(unschedule, timeout)
        return ended.ended

    def _ipython_display_(self) -> None:
        display_later(self, self._html_table)

    async def _html_table(self) -> str:
        stats = await self.stats(timeout=DISPLAY_S)
        oldest = "" if stats.oldest_s is None else f"{stats.oldest_s:,.0f} s"
        return html_table(
            f"queue {self.name!r}{', paused' * stats.paused}",
            ("free", "taken", "delayed", "failed", "oldest item"),
            [(stats.free, stats.taken, stats.delayed, stats.failed, oldest)],
        )


async def schedules(
    client: AsyncClient, timeout: float | None = None, skip: int = 0, limit: int = 0
) -> list[Schedule]:
    """The schedules of all queues; see `cluster.schedules`."""
    first, rows = check_int("skip", skip), page_limit(limit)
    listing: SchedulesListed = await client.ask(ListSchedules(), timeout)
    return [_schedule(each) for each in listing.schedules[first:][: rows or None]]


def _schedule(listed: ScheduleRow) -> Schedule:
    queue, name = listings.queue_name(listed.queue), decode_name(listed.name)
    schedule = ScheduleRule.read(listed.rule).schedule(queue, name, listed.last_us)
    if listed.paused:
        schedule = schedule._replace(next=None)
        schedule.paused = True
    return schedule


def _schedule_name(name: Schedule | str) -> bytes:
    return name_bytes("a schedule", name.name if isinstance(name, Schedule) else name)


def _describe_change(
    old_rule: bytes, old_data: bytes, rule: ScheduleRule, data: bytes, codec: ValueCodec[Any]
) -> str:
    """The value or zone of a stored schedule in words, if the new one has another; else ""."""
    try:
        if old_data != data:
            value = codec.decode(old_data)
            # Equal values may have different pickles, and some values are equal only as pickles.
            if codec.encode(value) != data and value != codec.decode(data):
                return f"the value {brief(value)}"
        zone = ScheduleRule.read(old_rule).zone
    except Exception:  # noqa: BLE001 - a codec or a comparison may raise anything
        return "another value or zone"
    return "" if zone == rule.zone else f"the zone {zone!r}"
