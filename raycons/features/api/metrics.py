"""Metrics about queues and batches, which the supervisor publishes through Ray.

Ray keeps each series that a process has published. So only the first names get series of their
own, and later ones share those of `OTHER`, on which the same alarms work.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from raycons.errors import Closed, JobDeleted, RayconsError
from raycons.features.queues.stats import QueueStats, all_queue_stats
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.member_actors import MemberActors
from raycons.runtime.cluster.supervision.service import Service
from raycons.runtime.transport.tasks import report_death
from raycons.util.formatting import printable, shortened

if TYPE_CHECKING:
    from raycons.features.jobs.maps.progress import Progress

log = logging.getLogger(__name__)

EVERY_S = 10.0  # as often as Ray exports metrics
ENDED_EVERY_S = 60.0  # between two readings of a batch that has ended
MAX_NAMES = 100  # of queues, and of batches
OTHER = "(other)"
PAGE = 100  # queues that the leader lists at once


class Gauge(NamedTuple):
    """A metric, with its tag for the name, and how it combines the names that share a series."""

    name: str
    tag: str
    combine: Callable[[Iterable[float]], float]
    description: str
    owner: str = ""  # the tag for the queue or batch, if `tag` is for something of it


FREE = Gauge("raycons_queue_free_items", "queue", sum, "Items that wait for a worker")
TAKEN = Gauge("raycons_queue_taken_items", "queue", sum, "Items that a worker has")
DELAYED = Gauge("raycons_queue_delayed_items", "queue", sum, "Items that wait for their time")
FAILED = Gauge("raycons_queue_failed_items", "queue", sum, "Items without attempts left")
OLDEST = Gauge("raycons_queue_oldest_seconds", "queue", max, "Age of the oldest free item")
IDLE = Gauge("raycons_queue_idle_seconds", "queue", max, "Time with free items, and none taken")
_RETRIED = "Attempts of the last minute that will be tried again, by the class of their error"
RETRIES = Gauge("raycons_queue_recent_retries", "error", sum, _RETRIED, "queue")
DONE_UNITS = Gauge("raycons_batch_done_units", "batch", sum, "Units or rows with a result")
FAILED_UNITS = Gauge("raycons_batch_failed_units", "batch", sum, "Failed units or rows")
LEFT_UNITS = Gauge("raycons_batch_left_units", "batch", sum, "Units or rows yet to run")
UNIT_RETRIES = Gauge("raycons_batch_recent_retries", "error", sum, _RETRIED, "batch")
BLOCKED = Gauge("raycons_batch_blocked", "batch", sum, "1 if no unit can run, or succeed")
# A series of its own, so that those above keep their labels if a name is used for another job.
OUTPUT = Gauge(
    "raycons_batch_output_info", "output", max, "1 for the output of a job over files", "batch"
)
GAUGES = (
    *(FREE, TAKEN, DELAYED, FAILED, OLDEST, IDLE, RETRIES),
    *(DONE_UNITS, FAILED_UNITS, LEFT_UNITS, UNIT_RETRIES, BLOCKED, OUTPUT),
)

Name = str | tuple[str, str]  # of a queue or batch; with an `owner`, also the value of the `tag`
Sample = tuple[Gauge, Name, float]


def samples(queues: Iterable[QueueStats], batches: Mapping[str, Progress]) -> Iterator[Sample]:
    """The figures of these queues and batches."""
    for queue in queues:
        yield FREE, queue.name, queue.free
        yield TAKEN, queue.name, queue.taken
        yield DELAYED, queue.name, queue.delayed
        yield FAILED, queue.name, queue.failed
        yield OLDEST, queue.name, queue.oldest_s or 0.0
        yield IDLE, queue.name, 0.0 if queue.paused else queue.idle_s or 0.0
        for each in queue.retry_errors:
            yield RETRIES, (queue.name, _class_of(each.error)), each.count
    for name, batch in batches.items():
        yield DONE_UNITS, name, batch.done
        yield FAILED_UNITS, name, batch.failed
        yield LEFT_UNITS, name, 0 if batch.cancelled else batch.total - batch.done - batch.failed
        for each in batch.retry_errors:
            yield UNIT_RETRIES, (name, _class_of(each.error)), each.count
        yield BLOCKED, name, bool(batch.trouble)
        if batch.output:
            yield OUTPUT, (name, batch.output), 1


class BoundedSeries:
    """Assigns samples to a bounded number of series."""

    def __init__(self) -> None:
        self._names: dict[str, set[Name]] = {gauge.tag: set() for gauge in GAUGES}
        self._series: set[tuple[Gauge, Name]] = set()

    def values(self, found: Iterable[Sample]) -> dict[tuple[Gauge, Name], float]:
        """The value of each series so far; that of a queue or batch that is gone is 0."""
        parts: dict[tuple[Gauge, Name], list[float]] = {series: [0.0] for series in self._series}
        for gauge, name, value in found:
            names = self._names[gauge.tag]
            label = _label(name) if isinstance(name, str) else (_label(name[0]), _label(name[1]))
            if len(names) < MAX_NAMES:
                names.add(label)
            parts.setdefault((gauge, label if label in names else OTHER), []).append(value)
        self._series = {*parts}
        return {series: float(series[0].combine(each)) for series, each in parts.items()}


class MetricsService(Service):
    """Reads the queues and batches with the supervisor's client, until that is closed."""

    def __init__(self, cluster: str, actors: Callable[[], MemberActors | None]) -> None:
        self._cluster = cluster
        self._series = BoundedSeries()
        self._gauges: dict[Gauge, Any] = {}
        self._ended: dict[str, tuple[float, Progress]] = {}  # by id, with when it was read
        self._selections: dict[str, object] = {}  # by id; held for `shared_selection`
        self._client: AsyncClient | None = None
        self._task: asyncio.Task[None] | None = None

    def follow(self, client: AsyncClient) -> None:
        """Publish what this client reads, unless that is under way."""
        if client is not self._client or self._task is None or self._task.done():
            self._client, self._task = client, asyncio.create_task(self._run(client))
            report_death(self._task)

    async def _run(self, client: AsyncClient) -> None:
        while client is self._client:
            await asyncio.sleep(EVERY_S)
            try:
                found = samples(await all_queue_stats(client, PAGE), await self._batches(client))
                self._publish(self._series.values(found))
            except Closed:
                return
            except RayconsError as error:  # no quorum, or CASPaxos
                log.debug("event=metrics-skipped error=%r", error)

    async def _batches(self, client: AsyncClient) -> dict[str, Progress]:
        from raycons.features.jobs.maps.progress import progress_of
        from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
        from raycons.features.jobs.maps.storage.records import BatchRecords

        now, found = time.monotonic(), {}
        self._ended = {
            id: each for id, each in self._ended.items() if now - each[0] < ENDED_EVERY_S
        }
        specs = await BatchCatalog(client).all()
        self._selections = {id: each for id, each in self._selections.items() if id in specs}
        for id, spec in specs.items():
            if id in self._ended:
                found[spec.name] = self._ended[id][1]
                continue
            records = BatchRecords(client, id)
            try:
                selection = self._selections[id] = await records.shared_selection(spec)
                progress = await progress_of(records, selection, is_reading=spec.is_open)
            except JobDeleted:
                continue
            found[spec.name] = progress
            if progress.finished or progress.cancelled:
                self._ended[id] = now, progress
        return found

    def _publish(self, values: Mapping[tuple[Gauge, Name], float]) -> None:
        from ray.util import metrics

        for (gauge, name), value in values.items():
            tags = {"cluster": self._cluster, **_tags(gauge, name)}
            if gauge not in self._gauges:
                self._gauges[gauge] = metrics.Gauge(gauge.name, gauge.description, (*tags,))
            self._gauges[gauge].set(value, tags=tags)


def _class_of(error: str) -> str:
    """The name of an exception's class. A label must not have the values in its message.

    >>> _class_of("RetryAfter: 30.0"), _class_of("its worker died")
    ('RetryAfter', '(other)')
    """
    name = error.partition(":")[0].rpartition(".")[2]
    return name if name.isidentifier() else OTHER


def _label(name: str) -> str:
    return printable(shortened(name, 200))


def _tags(gauge: Gauge, name: Name) -> dict[str, str]:
    """The labels of a series, apart from its cluster.

    >>> _tags(OUTPUT, ("embed", "s3://out")), _tags(OUTPUT, OTHER)
    ({'batch': 'embed', 'output': 's3://out'}, {'batch': '(other)', 'output': '(other)'})
    """
    if not isinstance(name, str):
        return {gauge.owner: name[0], gauge.tag: name[1]}
    return {gauge.owner: name, gauge.tag: name} if gauge.owner else {gauge.tag: name}
