"""The views that keep nothing between two readings: each reads one page from the cluster."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any
from urllib.parse import unquote

import msgspec

from raycons.aio import AsyncKv
from raycons.dashboard import documents as doc
from raycons.dashboard.connection import Connection
from raycons.dashboard.parameters import Missing, Query
from raycons.dashboard.values import as_text, plain_text, shard_of
from raycons.errors import Unsupported
from raycons.features.durable_actors.listing import actor_page
from raycons.features.jobs.input_files.tables.shards import describe_shard
from raycons.features.kv.entries import Entry
from raycons.features.queues.stats import QueueStats
from raycons.features.transactions.listing import decided
from raycons.features.transactions.records import UNREACHED
from raycons.runtime.client.names import INTERNAL, decode_name, text_bytes
from raycons.runtime.cluster.deadline import with_deadline
from raycons.util.error_groups import ErrorGroup
from raycons.util.formatting import shortened
from raycons.util.masking import HIDDEN, is_secret, masked
from raycons.util.structs import struct_from

Read = Callable[[Connection, Query], Awaitable[Any]]

TIMEOUT_S = 2.5
SLOW_S = 60.0  # for a reading whose work grows, and which goes on while pages are shown
ROWS = 50  # of a page
ITEMS = 20  # of a page, since they come with their values
IN_A_ROW, ALONE = 200, 20_000  # characters of a value
ERROR_CHARS = 500
LOCK_KINDS = ("election", "lock", "rwlock", "semaphore")

_AFTER_INTERNAL = INTERNAL[:-1] + b"0"  # "0" comes after "/"


def converted[D: doc.Document](values: Iterable[object], kind: type[D]) -> list[D]:
    """Documents with the attributes of the same names."""
    return [struct_from(kind, each) for each in values]


def input_text(pickled: bytes) -> str:
    """The input of a unit, for a row."""
    return as_text(pickled, IN_A_ROW) if pickled else "<a large input>"


def shard_text(pickled: bytes) -> str:
    """The input of a unit of a job over files, for a row."""
    if (shard := shard_of(pickled)) is None:
        return input_text(pickled)
    return as_text(describe_shard(*shard).encode(errors="replace"), IN_A_ROW)


def traceback_text(traceback: str) -> str:
    """A traceback of bounded length."""
    return shortened(masked(traceback), ALONE)


def failure_group(group: ErrorGroup, units: list[doc.FailedInput]) -> doc.FailureGroup:
    """A group of failures, with the first of them."""
    error, traceback = plain_text(group.error, ERROR_CHARS), traceback_text(group.traceback)
    return struct_from(doc.FailureGroup, group, error=error, traceback=traceback, units=units)


def queue_rows(queues: Iterable[QueueStats]) -> list[doc.QueueRow]:
    """The lengths of some queues."""
    return [
        struct_from(doc.QueueRow, each, retry_errors=converted(each.retry_errors, doc.RetryError))
        for each in queues
    ]


# --- queues, schedules and limits -----------------------------------------------------------------


async def queue(connection: Connection, query: Query) -> doc.Queue:
    """One queue, without its series and its groups of failures."""
    name = query.text("name")
    handle = connection.cluster.queue(name, "bytes")
    stats, holders = await asyncio.gather(
        handle.stats(timeout=TIMEOUT_S), handle.holders(ROWS, timeout=TIMEOUT_S)
    )
    failed, items = [], []
    if stats.failed:
        after = query.number("failed_after", 0)
        group = query.get("group")  # the search for a rare error passes all other failed items
        timeout = TIMEOUT_S if group is None else SLOW_S
        failed = await handle.failed(ITEMS + 1, after=after, group=group, timeout=timeout)
    if stats.free or stats.delayed:
        # A search from the beginning would pass all items that were done lately.
        after = query.number("after", (stats.oldest_id or 1) - 1)
        items = await handle.items(ITEMS + 1, after=after, timeout=TIMEOUT_S)
    return doc.Queue(
        lengths=queue_rows([stats])[0],
        free=[],
        workers=converted(holders, doc.Worker),
        failed_items=[_item(name, each, "failed", IN_A_ROW) for each in failed[:ITEMS]],
        next_failed=failed[ITEMS - 1].id if failed[ITEMS:] else None,
        items=[
            _item(name, each, each.state, IN_A_ROW) for each in items[:ITEMS] if not each.failed
        ],
        next=items[ITEMS - 1].id if items[ITEMS:] else None,
    )


async def item(connection: Connection, query: Query) -> doc.Item:
    """One item."""
    name, id = query.text("name"), query.number("id")
    handle = connection.cluster.queue(name, "bytes")
    for each in await handle.items(1, after=max(0, id - 1), timeout=TIMEOUT_S):
        if each.id == id:
            return _item(name, each, "failed" if each.failed else each.state, ALONE)
    raise Missing(f"Item {id} is not in the queue: it is done, discarded or expired.")


def _item(queue: str, found: Any, state: str, max_length: int) -> doc.Item:
    return doc.Item(
        queue=queue,
        id=found.id,
        state=state,
        value=as_text(found.value, max_length),
        attempts=found.deliveries,
        priority=getattr(found, "priority", 0),  # the listing of failed items lacks these
        key=getattr(found, "key", None),
        error=shortened(masked(found.error), max_length),
    )


async def schedules(connection: Connection, query: Query) -> doc.Schedules:
    """A page of schedules."""
    start, now = query.number("start", 0), time.time()
    found = await connection.cluster.schedules(skip=start, limit=ROWS + 1, timeout=TIMEOUT_S)
    rows = [
        doc.Schedule(
            queue=each.queue,
            name=each.name,
            when=each.when if isinstance(each.when, str) else f"every {each.when:g} s",
            zone=each.zone,
            next=each.next.isoformat() if each.next else None,
            next_in_s=max(0, round(each.next.timestamp() - now)) if each.next else None,
            paused=each.paused,
        )
        for each in found[:ROWS]
    ]
    return doc.Schedules(schedules=rows, next=start + ROWS if found[ROWS:] else None)


async def limits(connection: Connection, query: Query) -> doc.Limits:
    """A page of rate limits."""
    page = await connection.cluster.limit_stats(query.get("start", ""), ROWS, timeout=TIMEOUT_S)
    return doc.Limits(limits=converted(page.limits, doc.Limit), next=page.next)


# --- locks, actors and transactions ---------------------------------------------------------------


async def locks(connection: Connection, query: Query) -> doc.Locks:
    """The first claims of each kind."""
    ask = partial(connection.cluster.locks, limit=ROWS + 1, timeout=TIMEOUT_S)
    found = await asyncio.gather(*(ask(f"{kind}/{query.get('prefix', '')}") for kind in LOCK_KINDS))
    claims = converted((each for of_kind in found for each in of_kind[:ROWS]), doc.Claim)
    return doc.Locks(claims=claims, more=any(len(of_kind) > ROWS for of_kind in found))


async def actors(connection: Connection, query: Query) -> doc.Actors:
    """A page of durable actors."""
    async with with_deadline(TIMEOUT_S, "the cluster or Ray did not list the actors"):
        found = await actor_page(connection.cluster, query.get("start", ""), ITEMS + 1)
    rows = converted(found[:ITEMS], doc.Actor)
    return doc.Actors(actors=rows, next=found[ITEMS].name if found[ITEMS:] else None)


async def transactions(connection: Connection, query: Query) -> doc.Transactions:
    """The oldest decided transactions that are open.

    Asking the databases would need passwords. But the resolver finishes a transaction in each one
    that it reaches, and notes the others.
    """
    kv, now = connection.cluster.kv(), time.time()
    notes = await kv.range(prefix=UNREACHED, keys_only=True, level="stale", timeout=TIMEOUT_S)
    unreached = {unquote(each.key.removeprefix(UNREACHED)) for each in notes}
    rows = [
        doc.Transaction(
            id=each.id,
            age_s=max(0.0, now - each.began_at),
            decision=each.decision,
            waits_for=sorted(unreached.intersection(each.waits_for)) or ["the resolver"],
        )
        for each in await decided(kv, ROWS, TIMEOUT_S)
    ]
    return doc.Transactions(transactions=sorted(rows, key=lambda each: -each.age_s))


# --- keys -----------------------------------------------------------------------------------------


async def keys(connection: Connection, query: Query) -> doc.Keys:
    """A page of keys, without those of raycons itself: they hold passwords and environments."""
    kv, is_stale = connection.cluster.kv(), connection.health.state != "serving"
    prefix = text_bytes("prefix", query.get("prefix", ""))
    start = max(prefix, text_bytes("start", query.get("start", "")))
    page = partial(
        kv.range,
        limit=ROWS + 1,
        counted=False,
        keys_only=True,
        level="stale" if is_stale else "linearizable",
        timeout=TIMEOUT_S,
    )
    after = await page(start=max(start, _AFTER_INTERNAL))
    before = await page(start=start or None, end=INTERNAL) if start < INTERNAL else ()
    found = [each for each in (*before, *after) if each.key.startswith(prefix)]
    rows = await _keys(kv, found[:ROWS], has_ttls=not is_stale)
    following = decode_name(found[ROWS].key) if found[ROWS:] else None
    return doc.Keys(keys=rows, next=following, revision=after.revision, is_stale=is_stale)


async def key(connection: Connection, query: Query) -> doc.Key:
    """One key, with its value."""
    kv, name = connection.cluster.kv(), text_bytes("name", query.text("name"))
    if name.startswith(INTERNAL):
        raise Missing("Internal raycons keys are not shown.")
    entry = await kv.get_entry(name, timeout=TIMEOUT_S)
    if entry is None:
        raise Missing("There is no such key.")
    (row,), value = await _keys(kv, [entry], has_ttls=True), entry.value or b""
    text = HIDDEN if is_secret(name) else as_text(value, ALONE)
    return msgspec.structs.replace(row, value=text, size_bytes=len(value))


async def _keys(kv: AsyncKv[bytes], found: list[Entry[bytes]], *, has_ttls: bool) -> list[doc.Key]:
    ttls: list[float | None] = [None] * len(found)
    if has_ttls and found:
        with contextlib.suppress(Unsupported):  # by CASPaxos
            ttls = await kv.ttls([each.key for each in found], timeout=TIMEOUT_S)
    return [
        doc.Key(
            key=decode_name(each.key),
            version=each.version,
            create_revision=each.create_revision,
            mod_revision=each.mod_revision,
            ttl_s=ttl_s,
        )
        for each, ttl_s in zip(found, ttls, strict=True)
    ]


VIEWS: dict[str, Read] = {
    read.__name__: read
    for read in (item, schedules, limits, locks, actors, transactions, keys, key)
}
