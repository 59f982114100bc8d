"""Queues for monitoring: pages of their lengths and ages, and the programs that hold items."""

from typing import Literal

import msgspec

from raycons.arguments import check_choice
from raycons.features.queues.listings import queue_name
from raycons.runtime.client.claims.lease_manager import owner_of
from raycons.runtime.client.names import text_bytes
from raycons.runtime.client.paging import page_limit
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.state_machines.kv.stats.messages import (
    HoldersListed,
    ListHolders,
    ListQueues,
    QueueFilter,
    QueueRow,
    QueuesListed,
)
from raycons.util.error_groups import ErrorGroup

Which = Literal["all", "failed", "idle", "retrying"]


class QueueStats(msgspec.Struct, frozen=True, kw_only=True):
    """A queue's item counts and ages. Ages exclude any time when the cluster was not running."""

    name: str
    free: int = 0
    taken: int = 0
    delayed: int = 0
    failed: int = 0
    oldest_id: int | None = None  # of the oldest item that is next in its priority
    oldest_s: float | None = None  # the longest time free; None also for an earlier release's item
    idle_s: float | None = None  # for how long items have been free, and none taken
    paused: bool = False
    retries: int = 0  # attempts of the last minute after which the item has returned
    retry_errors: tuple[ErrorGroup, ...] = ()  # of these attempts, the most frequent first


class QueuePage(msgspec.Struct, frozen=True, kw_only=True):
    """A page of queues, ordered by name, with the totals across all queues."""

    queues: tuple[QueueStats, ...]
    next: str | None  # the `start` of the next page
    count: int  # of all queues that have items
    free: int
    taken: int
    delayed: int
    failed: int
    done: int  # items since the leader's process started; compare it only under one leader


class QueueConsumer(msgspec.Struct, frozen=True, kw_only=True):
    """A program that holds or is waiting for a queue item."""

    item: int | None  # its id; None: the program waits
    seconds: float  # for how long it has held the item, or waited
    host: str
    pid: int
    program: str


async def queue_page(
    client: AsyncClient, start: str, limit: int, only: Which, timeout: float | None
) -> QueuePage:
    """See `AsyncCluster.queue_stats`."""
    check_choice("only", only, ("all", "failed", "idle", "retrying"))
    first = b"queue/" + text_bytes("start", start)
    if only == "retrying":
        asked = ListQueues(first, page_limit(limit), is_retrying=True)
    else:
        asked = ListQueues(first, page_limit(limit), QueueFilter[only.upper()])
    listed: QueuesListed = await client.ask(asked, timeout)
    return QueuePage(
        queues=tuple(_stats(row) for row in listed.rows if row.retries or not asked.is_retrying),
        next=None if listed.next is None else queue_name(listed.next),
        count=listed.queues,
        done=listed.done,
        **msgspec.structs.asdict(listed.counts),
    )


async def all_queue_stats(client: AsyncClient, page: int) -> list[QueueStats]:
    """All queues, read `page` at a time, up to the last name that existed when this began."""
    listed: QueuesListed = await client.ask(ListQueues(b"queue/", page))
    rows, last = [*listed.rows], listed.last
    while listed.next is not None and (last is None or listed.next <= last):
        listed = await client.ask(ListQueues(listed.next, page))
        rows += listed.rows
    return [_stats(row) for row in rows if last is None or row.name <= last]


async def queue_stats(client: AsyncClient, label: bytes, timeout: float | None) -> QueueStats:
    """See `AsyncQueue.stats`."""
    listed: QueuesListed = await client.ask(ListQueues(label, 1, QueueFilter.START), timeout)
    return _stats(listed.rows[0])


async def holders(
    client: AsyncClient, label: bytes, limit: int, timeout: float | None
) -> list[QueueConsumer]:
    """See `AsyncQueue.holders`."""
    listed: HoldersListed = await client.ask(ListHolders(label, page_limit(limit)), timeout)
    return [
        QueueConsumer(
            item=row.item or None,
            seconds=row.age_us / 1e6,
            host=owner.host,
            pid=owner.pid,
            program=owner.program,
        )
        for row in listed.rows
        for owner in [owner_of(row.owner)]
    ]


def _stats(row: QueueRow) -> QueueStats:
    return QueueStats(
        name=queue_name(row.name),
        oldest_id=row.oldest or None,
        oldest_s=None if row.oldest_us is None else row.oldest_us / 1e6,
        idle_s=None if row.idle_us is None else row.idle_us / 1e6,
        paused=row.paused,
        retries=sum(each.count for each in row.retries),
        retry_errors=row.retries,
        **msgspec.structs.asdict(row.counts),
    )
