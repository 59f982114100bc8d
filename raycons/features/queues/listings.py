"""The lengths of queues, and the items in them; retries or discards failed ones.

A listing passes each item once, and ends at the last item that existed when it began. So it ends
even if other programs put or fail items faster than it reads them.
"""

from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from typing import Any, NamedTuple

from raycons import errors
from raycons.arguments import check_int
from raycons.features.queues.builder import HasItemId, item_id_of
from raycons.runtime.client.calling_thread import in_calling_thread
from raycons.runtime.client.names import decode_name
from raycons.runtime.client.paging import checked_group
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.codecs import ValueCodec
from raycons.runtime.state_machines.kv.coordination import (
    GetQueueLengths,
    QueueLengths,
    RetriedOrDiscarded,
    RetryOrDiscardAll,
)
from raycons.runtime.state_machines.kv.queues.messages import (
    MAX_ITEMS,
    ItemRow,
    ItemsListed,
    ListItems,
    RetryOrDiscard,
)
from raycons.util.error_groups import group_id

_MAX_MOVED = 256  # failed items per log entry, as in `RetryOrDiscardAll`: their values may be large


class _Length(NamedTuple):
    name: str
    free: int
    taken: int
    failed: int
    """The number of items that have no attempts left."""


class Length(_Length):
    """The number of items in a queue: the tuple `name`, `free`, `taken`, `failed`.

    The `delayed` attribute counts the items waiting for their start time or for a retry, and
    `paused` indicates whether the queue is paused.
    """

    delayed = 0
    paused = False

    def __repr__(self) -> str:
        counts = f"free={self.free}, taken={self.taken}, failed={self.failed}"
        delayed = f", delayed={self.delayed}" if self.delayed else ""
        paused = ", paused=True" if self.paused else ""
        return f"Length(name={self.name!r}, {counts}{delayed}{paused})"


class _FailedItem[V](NamedTuple):
    value: V
    deliveries: int


class FailedItem[V](_FailedItem[V]):
    """An item with no attempts left (a dead letter): the tuple `value`, `deliveries`.

    The `error` attribute holds the error from its last attempt, and `id` matches its ticket.
    """

    id = 0
    error = ""

    def __repr__(self) -> str:
        return f"{super().__repr__()[:-1]}, error={self.error!r})"


class Queued[V](NamedTuple):
    """An item in a queue."""

    id: int
    state: str  # "delayed", "free", "taken", or "aside" for a failed item
    value: V
    priority: int
    key: str | None
    deliveries: int  # how often it has returned
    error: str  # of its last attempt

    @property
    def failed(self) -> bool:
        """Whether it has no attempts left."""
        return self.state == "aside"


async def lengths(
    client: AsyncClient, prefix: bytes = b"queue/", *, timeout: float | None = None
) -> list[Length]:
    """The queues that have items or are paused, by name."""
    answer: QueueLengths = await client.ask(GetQueueLengths(prefix), timeout)
    found = []
    for each in answer.queues:
        found.append(Length(queue_name(each.name), each.free, each.taken, each.aside))
        found[-1].delayed, found[-1].paused = each.delayed, each.paused
    return found


async def list_items(
    client: AsyncClient,
    label: bytes,
    timeout: float | None = None,
    after: int = 0,
    *,
    only_dead_letters: bool = False,
    with_values: bool = True,
) -> AsyncGenerator[ItemRow]:
    """The items of a queue in the order in which they were put, read a part at a time."""
    last_id = 0
    while not 0 < last_id <= after:
        asked = ListItems(label, after, only_dead_letters, last_id, with_values)
        part: ItemsListed = await client.ask(asked, timeout)
        if not part.items:
            return
        for item in part.items:
            yield item
        after, last_id = part.items[-1].item_id, last_id or part.last_id


async def list_failed(
    client: AsyncClient,
    label: bytes,
    group: object,
    timeout: float | None,
    after: int = 0,
    *,
    with_values: bool = True,
) -> AsyncGenerator[ItemRow]:
    """The failed items, or those whose error is in a group."""
    id = checked_group(group)
    items = list_items(
        client, label, timeout, after, only_dead_letters=True, with_values=with_values
    )
    async with aclosing(items):
        async for item in items:
            if id is None or group_id(item.error) == id:
                yield item


async def retry_or_discard(
    client: AsyncClient,
    label: bytes,
    items: Iterable[HasItemId | int] | None,
    group: object,
    retry: bool,
    timeout: float | None,
) -> int:
    """See `AsyncQueue.retry` and `AsyncQueue.discard`."""
    is_all = items is None and group is None
    if items is None:  # list them before any moves, because a retried item may fail again at once
        failed = list_failed(client, label, group, timeout, with_values=False)
        ids = tuple([each.item_id async for each in failed])
    elif group is None:
        is_one = hasattr(items, "id") or not isinstance(items, Iterable)
        chosen: Any = [items] if is_one else items  # an item of a listing is a tuple itself
        ids = await in_calling_thread(lambda: tuple(map(item_id_of, chosen)))
    else:
        raise errors.BadArgument("pass either items or a group, not both")
    total, step = 0, _MAX_MOVED if is_all else MAX_ITEMS
    oldest = RetryOrDiscardAll(label, retry)
    for first in range(0, len(ids), step):
        listed = RetryOrDiscard(label, ids[first : first + step], retry)
        # A discard by ID would also delete an item that another program has retried since.
        some = oldest if is_all and not retry else listed
        settled: RetriedOrDiscarded = await client.submit(some, timeout)
        total += settled.items
    return total


async def first_of(items: AsyncGenerator[ItemRow], limit: int) -> list[ItemRow]:
    """The first `limit` items of a listing; 0: all."""
    most = check_int("limit", limit, hint="0 means all")
    found: list[ItemRow] = []
    async with aclosing(items):
        async for item in items:
            found.append(item)
            if len(found) == most:
                break
    return found


def decode_failed_item[V](item: ItemRow, codec: ValueCodec[V]) -> FailedItem[V]:
    """A failed item in readable form."""
    made = FailedItem(codec.decode(item.value), item.deliveries)
    made.id, made.error = item.item_id, item.error
    return made


def decode_queued_item[V](item: ItemRow, codec: ValueCodec[V]) -> Queued[V]:
    """An item in readable form."""
    state, value, key = item.stage.label, codec.decode(item.value), decode_name(item.key) or None
    return Queued(item.item_id, state, value, item.priority, key, item.deliveries, item.error)


def queue_name(label: bytes) -> str:
    """The name of the queue with this label."""
    return decode_name(label).removeprefix("queue/")
