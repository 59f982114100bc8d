"""Tickets, with which any program can wait for the result of an item."""

import asyncio
from collections.abc import Callable
from typing import Any

from raycons import errors
from raycons.features.locks.handles import label_of
from raycons.features.queues.builder import checked_timeout
from raycons.runtime.client import long_waits
from raycons.runtime.client.claims.leases import RETRY_S, is_transient
from raycons.runtime.client.not_picklable import (
    HandleOrigin,
    origin_of,
)
from raycons.runtime.client.shell import QUESTION_S, AsyncClient
from raycons.runtime.serialization.codecs import ValueCodec
from raycons.runtime.state_machines.kv.queues.messages import GetItemState, ItemState, ItemStatus

_FAILURES = {
    ItemState.DEAD_LETTER: "has failed",
    ItemState.EXPIRED: "has expired",
    ItemState.DISCARDED: "was discarded",
}


class BaseTicket:
    """What the tickets of both faces have: the name of the `queue`, and the item's `id`."""

    def __init__(
        self, queue: str, id: int, codec: ValueCodec[Any], origin: HandleOrigin | None
    ) -> None:
        self.queue = queue
        self.id = id
        self._codec = codec
        self._origin = origin

    def __repr__(self) -> str:
        return f"<ticket {self.id} of queue {self.queue!r}>"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, BaseTicket) and (self.queue, self.id) == (other.queue, other.id)

    def __hash__(self) -> int:
        return hash((self.queue, self.id))

    def __reduce__(self) -> tuple[Any, ...]:
        origin, blocking = origin_of(self, self._origin), not isinstance(self, AsyncTicket)
        return origin.reduce_ticket(self.queue, self.id, self._codec, blocking=blocking)


class AsyncTicket(BaseTicket):
    """A reference to an enqueued item, returned by `AsyncQueue.put`.

    You can pass it to tasks and actors. Other programs can recreate it with `queue.ticket(id)`.
    """

    def __init__(
        self,
        client: Callable[[], AsyncClient],
        queue: str,
        id: int,
        codec: ValueCodec[Any],
        origin: HandleOrigin | None = None,
    ) -> None:
        super().__init__(queue, id, codec, origin)
        self._client = client

    async def result(self, *, timeout: float | None = None) -> Any:
        """Wait until the item is done, and return the result that its worker passed to `done`.

        Raises:
            ItemFailed: the item has failed or expired, or was discarded.
            ResultGone: the item left the queue more than `keep` seconds ago.
            TimeoutError: the item has not left its queue within `timeout` seconds.
        """
        timeout = checked_timeout(timeout)
        try:
            async with asyncio.timeout(timeout or None) as limit:
                with long_waits.awaiting():
                    tracked = await (self._track(None) if timeout == 0 else self._end())
        except TimeoutError:
            if not limit.expired():
                raise
            tracked = ItemStatus(ItemState.TAKEN)
        item = f"item {self.id} of queue {self.queue!r}"
        match tracked.stage:
            case ItemState.DONE:
                return None if tracked.result is None else self._codec.decode(tracked.result)
            case ItemState.DEAD_LETTER | ItemState.EXPIRED | ItemState.DISCARDED:
                last = f"; its last error: {tracked.error}" if tracked.error else ""
                raise errors.ItemFailed(f"{item} {_FAILURES[tracked.stage]}{last}")
            case ItemState.UNKNOWN:
                raise errors.ResultGone(
                    f"{item} is not in the queue, and its result was not kept; to keep results "
                    "for longer, put items through cluster.queue(name, keep=seconds)"
                )
            case _:
                raise TimeoutError(
                    f"{item} has no result after {timeout:g} s; it may get one later"
                )

    async def state(self, *, timeout: float | None = None) -> str:
        """Return the item's state: "delayed", "free", "taken", or "aside" if it has failed.

        After the item leaves the queue, its state is "done", "expired" or "discarded", and then
        "unknown" once that record expires.
        """
        return (await self._track(timeout)).stage.label

    async def _track(self, timeout: float | None, *, waits: bool = False) -> ItemStatus:
        question = GetItemState(label_of("queue", self.queue), self.id, waits)
        tracked: ItemStatus = await self._client().ask(question, timeout)
        return tracked

    async def _end(self) -> ItemStatus:
        """Wait until the item has left its queue or has failed, also while there is no leader."""
        while True:
            try:
                tracked = await self._track(QUESTION_S, waits=True)
            except errors.NotApplied as error:
                if not is_transient(error) or isinstance(error, errors.Unreachable):
                    raise
                await asyncio.sleep(RETRY_S)
                continue
            if tracked.stage not in (ItemState.FREE, ItemState.DELAYED, ItemState.TAKEN):
                return tracked
