"""Reads the document of each view from the cluster, a bounded part of whatever it holds.

Four readings serve all pages, and feed the charts: the status, the totals of the queues, the writes
and the batches. Any other view reads its own rows.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

import msgspec

from raycons.aio import AsyncJob
from raycons.dashboard import attention, listings
from raycons.dashboard import documents as doc
from raycons.dashboard.batch_views import BatchViews
from raycons.dashboard.cache import Cache, CostlyReading, Reading
from raycons.dashboard.connection import Connection
from raycons.dashboard.history import RATE_STEPS, History
from raycons.dashboard.listings import ROWS, SLOW_S, TIMEOUT_S, converted, queue_rows
from raycons.dashboard.parameters import Missing, Query
from raycons.dashboard.sampling import BatchSampler
from raycons.features.jobs.maps.units import UnitReader
from raycons.features.queues.stats import QueuePage
from raycons.runtime.cluster.status import ClusterStatus
from raycons.util.error_groups import ErrorGroup, group_id, most_varied
from raycons.util.structs import struct_from

PROMPT_S = 0.2  # a view that was read before waits no longer for a new reading
FIRST_S = 3.0  # and this long for its first
MAX_KEPT = 20  # batches, and queues, whose failures stay in memory
FEW_FAILED = 500  # items, which are grouped again at each reading of their queue
WITHOUT_A_LOG = ("overview", "consensus", "key")  # the views that CASPaxos has

_ReadOfBatch = Callable[[BatchViews, Query], Awaitable[Any]]


class _Totals(NamedTuple):
    failed: QueuePage
    idle: QueuePage
    retrying: QueuePage


class _Batches(NamedTuple):
    handles: Mapping[str, AsyncJob[Any]]
    read_at: float


class Views:
    """The views of one cluster."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._history = History()
        self._sampler = BatchSampler()
        self._cache = Cache()
        # By name; the one that was shown last is at the end.
        self._of_batches: dict[str, BatchViews] = {}
        self._failed_items: dict[str, CostlyReading[list[ErrorGroup]]] = {}
        self._status = Reading(connection.look)
        self._totals = Reading(self._read_totals)
        self._batches = Reading(self._read_batches)
        self._writes = Reading(self._count_writes)
        # These views are made of the shared readings; they are as old as the one that they name.
        self._composed: dict[str, tuple[Reading[Any], Callable[[Query], Any]]] = {
            "overview": (self._status, self._overview),
            "batches": (self._batches, self._batch_page),
            "consensus": (self._status, self._consensus),
        }
        self._read: dict[str, Callable[[Query], Awaitable[Any]]] = {
            "batch": partial(self._of_batch, BatchViews.batch),
            "failures": partial(self._of_batch, BatchViews.failures),
            "unit": partial(self._of_batch, BatchViews.unit),
            "queues": self._queues,
            "queue": self._queue,
            **{name: partial(read, connection) for name, read in listings.VIEWS.items()},
        }

    def __contains__(self, view: str) -> bool:
        return view in self._composed or view in self._read

    async def connect(self, wait_s: float = FIRST_S) -> None:
        """Look for the cluster, unless the dashboard has its handle."""
        if not self._connection.is_open:
            is_first = self._status.value is None and self._status.error is None
            await self._status.refresh(wait_s if is_first else min(wait_s, PROMPT_S))

    async def page(self, view: str, query: Query) -> tuple[doc.Page[Any], Exception | None]:
        """A view, as fresh as it can be had promptly, and the error of its last reading."""
        await self.connect()
        shared: list[Reading[Any]] = [self._status]
        if self._connection.health.has_log:
            shared += self._totals, self._writes
            if view in ("overview", "batches"):  # the only reading that grows, with their number
                shared.append(self._batches)
        elif view not in WITHOUT_A_LOG:
            await self._refresh(self._status)
            lacking = Missing("A CASPaxos cluster has only single keys, so it lacks this view.")
            return doc.Page(cluster=self._connection.health, data=None, error=str(lacking)), lacking
        if view in self._composed:
            reading, compose = self._composed[view]
            await asyncio.gather(*map(self._refresh, shared))
            data = None if reading.value is None else compose(query)
        else:
            reading = self._cache.reading((view, *query.items()), partial(self._read[view], query))
            await asyncio.gather(self._refresh(reading), *(each.refresh(0) for each in shared))
            data = None if isinstance(reading.error, Missing) else reading.value
        health = self._connection.health
        is_whole = view != "overview" or reading.error is not None or not health.has_log
        error = reading.error if is_whole else self._totals.error or self._batches.error
        age_s = 0.0 if data is None else round(reading.age_s, 3)
        return doc.Page(cluster=health, data=data, age_s=age_s, error=str(error or "")), error

    async def _refresh(self, reading: Reading[Any]) -> None:
        is_new = reading.age_s > FIRST_S and reading.error is None
        serves = self._connection.health.state == "serving"
        await reading.refresh(FIRST_S if is_new and serves else PROMPT_S)

    def changed(self, query: Query) -> None:
        """Read everything again, because a button with these parameters has changed something."""
        self._cache.expire()
        self._sampler.expire(name := query.get("name", ""))
        for kept in (self._of_batches, self._failed_items):
            if name in kept:
                kept[name].expire()
        for reading in (self._status, self._totals, self._batches):
            reading.expire()

    def close(self) -> None:
        self._cache.clear()
        for views in self._of_batches.values():
            views.close()
        shared: list[Reading[Any]] = [self._status, self._totals, self._batches, self._writes]
        for reading in (*shared, *self._failed_items.values()):
            reading.cancel()

    # --- the shared readings ----------------------------------------------------------------------

    async def _read_totals(self) -> _Totals:
        stats = partial(self._connection.cluster.queue_stats, timeout=TIMEOUT_S)
        status = self._connection.status
        failed, idle, retrying = await asyncio.gather(
            stats(limit=attention.MAX_OF_A_KIND + 1, only="failed"),
            stats(limit=ROWS, only="idle"),
            stats(limit=attention.MAX_OF_A_KIND + 1, only="retrying"),
        )
        now = time.monotonic()
        self._history.add("free", now, failed.free)
        self._history.add("failed", now, failed.failed)
        leader = status and (status.uuid, status.term)
        self._history.count("items", now, failed.done, leader, steps=RATE_STEPS)
        return _Totals(failed, idle, retrying)

    async def _read_batches(self) -> _Batches:
        handles = await self._connection.cluster.jobs(timeout=TIMEOUT_S)
        now = time.monotonic()
        await self._sampler.round(handles, now, TIMEOUT_S)
        self._history.count("units", now, self._sampler.done, steps=RATE_STEPS)
        self._history.count("failures", now, self._sampler.failed, steps=RATE_STEPS)
        return _Batches({each.name: each for each in handles}, now)

    async def _count_writes(self) -> int:
        cluster = self._connection.cluster
        found = await cluster.kv().range(
            start="\0", end="\1", limit=1, counted=False, timeout=TIMEOUT_S
        )
        self._history.count("writes", time.monotonic(), found.revision, cluster.uuid)
        return found.revision

    def _series(self, name: object) -> doc.Series:
        return self._history.series(name, time.monotonic())

    # --- views that are made of them --------------------------------------------------------------

    def _overview(self, query: Query) -> doc.Overview:
        status, totals = self._last_status(), self._totals.value
        batches = [*self._sampler.rows.values()]
        members = converted(status.replicas, doc.Member)
        problems, notes = attention.class_problems(status)
        problems += *attention.of_members(members, notes), *attention.of_batches(batches)
        if archive := status.archive:
            cause = archive.trouble
            problems += attention.of_archive(archive.state, archive.lag_s, archive.max_lag_s, cause)
        if totals is not None:
            problems += attention.of_failed_queues(queue_rows(totals.failed.queues))
            problems += attention.of_idle_queues(queue_rows(totals.idle.queues))
            problems += attention.of_retrying_queues(queue_rows(totals.retrying.queues))
        serving = sum(each.state == "serving" and not each.isolated for each in members)
        return doc.Overview(
            problems=attention.errors_first(problems),
            state_machine=attention.class_of(status),
            members=len(members),
            serving=serving if self._connection.is_open else 0,
            leader=status.leader,
            running=[each for each in batches if each.state in ("running", "blocked")][:10],
            batches=len(batches),
            unread_batches=sum(each.state == "unknown" for each in batches),
            failed_units=sum(each.failed for each in batches),
            items=doc.Counts() if totals is None else _counts(totals.failed),
            units_per_second=self._series("units"),
            failures_per_second=self._series("failures"),
            items_per_second=self._series("items"),
            writes_per_second=self._series("writes"),
        )

    def _consensus(self, query: Query) -> doc.Consensus:
        status = self._last_status()
        won = (
            doc.Election(leader=member.id, **each._asdict())
            for member in status.replicas
            for each in member.elections
        )
        now = time.monotonic()
        return struct_from(
            doc.Consensus,
            status,
            tolerates_hosts=status.tolerates_machines,
            members=converted(status.replicas, doc.Member),
            notes=[*status.notes],
            archive_lag_s=status.archive.lag_s if status.archive else None,
            elections=self._history.elections(won, now - self._status.age_s, now),
            writes_per_second=self._series("writes"),
        )

    def _last_status(self) -> ClusterStatus:
        assert self._status.value is not None
        return self._status.value

    def _batch_page(self, query: Query) -> doc.Batches:
        start = query.get("start", "")
        rows = [row for name, row in self._sampler.rows.items() if name >= start]
        return doc.Batches(batches=rows[:ROWS], next=rows[ROWS].name if rows[ROWS:] else None)

    # --- views with readings of their own ---------------------------------------------------------

    async def _of_batch(self, read: _ReadOfBatch, query: Query) -> Any:
        name = query.text("name")
        await self._batches.refresh(TIMEOUT_S)
        batches = self._batches.value
        if batches is None or self._batches.error is not None:
            raise self._batches.error or Missing("the jobs have not been read yet")
        batch = batches.handles.get(name)
        sample = partial(self._sampler.read, now=batches.read_at, timeout_s=TIMEOUT_S)
        if batch is None or (progress := await sample(batch)) is None:
            raise Missing(f"There is no job {name!r}.")
        views = self._of_batches.pop(name, None)
        if views is None or views.inputs_id != UnitReader(batch).inputs_id:
            views = BatchViews(batch, progress)
        views.update(batch, progress)
        self._of_batches[name] = views
        if len(self._of_batches) > MAX_KEPT:
            self._of_batches.pop(next(iter(self._of_batches))).close()
        return await read(views, query)

    async def _queues(self, query: Query) -> doc.Queues:
        only: Any = query.get("only", "all")
        page = await self._connection.cluster.queue_stats(
            query.get("start", ""), ROWS, only=only, timeout=TIMEOUT_S
        )
        now = time.monotonic()
        for each in page.queues:
            self._history.add(("queue", each.name), now, each.free)
        return doc.Queues(
            queues=queue_rows(page.queues),
            next=page.next,
            total=_counts(page),
            free=self._series("free"),
            failed=self._series("failed"),
            items_per_second=self._series("items"),
        )

    async def _queue(self, query: Query) -> doc.Queue:
        found = await listings.queue(self._connection, query)
        name = "queue", found.lengths.name
        self._history.add(name, time.monotonic(), found.lengths.free)
        groups = await self._groups_of_items(found.lengths, found.failed_items)
        failures = [listings.failure_group(each, []) for each in most_varied(groups, ROWS)]
        return msgspec.structs.replace(found, free=self._series(name), failures=failures)

    async def _groups_of_items(
        self, queue: doc.QueueRow, listed: list[doc.Item]
    ) -> list[ErrorGroup]:
        async def read() -> list[ErrorGroup]:
            handle = self._connection.cluster.queue(queue.name, "bytes")
            return await handle.error_groups(timeout=SLOW_S)

        reading = self._failed_items.pop(queue.name, None) or CostlyReading(read)
        if queue.failed <= FEW_FAILED:
            reading.cancel()
            return await read() if queue.failed else []
        self._failed_items[queue.name] = reading
        if len(self._failed_items) > MAX_KEPT:
            self._failed_items.pop(next(iter(self._failed_items))).cancel()
        counts = {each.id: each.count for each in reading.value or ()}
        has_changed = sum(counts.values()) != queue.failed or any(
            group_id(each.error) not in counts for each in listed
        )
        await reading.follow(PROMPT_S / 2, has_changed=has_changed)
        return reading.value or []


def _counts(page: QueuePage) -> doc.Counts:
    return struct_from(doc.Counts, page, queues=page.count)
