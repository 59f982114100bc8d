"""The lengths of queues, and the items in them."""

# ruff: noqa: ASYNC109 - unlike asyncio.timeout, these timeouts leave a defined state

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import Generic, NamedTuple, TypeVar

from raycons import errors
from raycons.client.codecs import ValueCodec
from raycons.client.names import name_of
from raycons.client.shell import AsyncClient
from raycons.machines.kv.coordination import Aside, AsideDone, Lengths, LengthsDone
from raycons.machines.kv.queues.messages import Contents, ContentsDone, Listed, Stage

V = TypeVar("V")


class _Length(NamedTuple):
    name: str
    free: int
    taken: int
    aside: int


class Length(_Length):
    """The number of items in a queue: the tuple `name`, `free`, `taken`, `aside`.

    The attribute `delayed` counts the items that wait for their time, or for their next attempt.
    """

    delayed = 0

    def __repr__(self) -> str:
        plain = super().__repr__()
        return f"{plain[:-1]}, delayed={self.delayed})" if self.delayed else plain


class _SetAside(NamedTuple, Generic[V]):
    value: V
    deliveries: int


class SetAside(_SetAside[V]):
    """An item that was returned too often: the tuple `value`, `deliveries`.

    The attribute `error` is that of its last attempt, and `id` is as in its ticket.
    """

    id = 0
    error = ""

    def __repr__(self) -> str:
        return f"{super().__repr__()[:-1]}, error={self.error!r})"


class Queued(NamedTuple, Generic[V]):
    """An item in a queue."""

    id: int
    state: str  # "delayed", "free", "taken" or "aside"
    value: V
    priority: int
    key: str | None
    deliveries: int  # how often it has returned
    error: str  # of its last attempt


async def lengths(
    client: AsyncClient, prefix: bytes = b"queue/", *, timeout: float | None = None
) -> list[Length]:
    """The queues that have items, by name."""
    answer: LengthsDone = await client.ask(Lengths(prefix), timeout)
    found = []
    for each in answer.queues:
        found.append(Length(queue_name(each.name), each.free, each.taken, each.aside))
        found[-1].delayed = each.delayed
    return found


async def listed(
    client: AsyncClient, label: bytes, *, only_aside: bool, timeout: float | None
) -> AsyncGenerator[Listed, None]:
    """The items of a queue in the order in which they were put, read a part at a time."""
    after = 0
    while part := await _part(client, Contents(label, after, only_aside), timeout):
        for item in part:
            yield item
        after = part[-1].place


async def _part(client: AsyncClient, asked: Contents, timeout: float | None) -> tuple[Listed, ...]:
    try:
        contents: ContentsDone = await client.ask(asked, timeout)
    except errors.Unsupported:  # by a member of an earlier release
        if not asked.only_aside:
            raise
    else:
        return contents.items
    aside: AsideDone = await client.ask(Aside(asked.name, asked.after), timeout)
    return tuple(
        Listed(each.place, Stage.ASIDE, each.deliveries, each.value, b"", 0, "")
        for each in aside.items
    )


def set_aside(item: Listed, codec: ValueCodec[V]) -> SetAside[V]:
    """An item that was set aside, in readable form."""
    made = SetAside(codec.decode(item.value), item.deliveries)
    made.id, made.error = item.place, item.error
    return made


def queued(item: Listed, codec: ValueCodec[V]) -> Queued[V]:
    """An item in readable form."""
    state, value, key = item.stage.name.lower(), codec.decode(item.value), name_of(item.key) or None
    return Queued(item.place, state, value, item.priority, key, item.deliveries, item.error)


def queue_name(label: bytes) -> str:
    """The name of the queue with this label."""
    return name_of(label).removeprefix("queue/")
