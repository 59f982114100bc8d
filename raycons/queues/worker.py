"""The loop of `queue.work`, which takes one item after the other.

Rules of this file
- A bad item fails alone, and the loop goes on.
- A worker that stops, or that has the wrong codec, costs no item an attempt.
"""

from __future__ import annotations

import asyncio
import copy
import inspect
import logging
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from typing import Any, Generic, TypeVar, cast

from raycons import errors
from raycons.client.shell import AsyncClient
from raycons.locks.handles import ANSWER_S
from raycons.machines.kv.queues.messages import Stage
from raycons.queues import listings
from raycons.queues.builder import QueueBuilder, checked_timeout, error_text
from raycons.queues.items import AsyncItem, Taker
from raycons.queues.sigterm import Aborted, Sigterm
from raycons.serialization.codecs import plain

T = TypeVar("T")
V = TypeVar("V")

_log = logging.getLogger(__name__)

MAX_SAMPLED = 100  # items that are decoded to learn whether the codec is wrong


class Worker(Generic[V]):
    """One call of `work`. The blocking `work` runs the same steps as `run` does.

    `take`, `complete` and `fail` return whether there is a next item; `value` is then its value.
    """

    value: V

    def __init__(
        self, builder: QueueBuilder[V], timeout: float | None, holder: object = None
    ) -> None:
        self.done = 0
        self._builder = builder
        # Items pass as bytes, so that errors of the codec are distinct from those of the cluster.
        self._undecoded = cast("QueueBuilder[bytes]", copy.copy(builder))
        self._undecoded.codec = plain()
        self._timeout = checked_timeout(timeout)
        self._holder = holder
        self._item: AsyncItem[bytes] | None = None
        self._has_decoded = False
        self._is_stopping = False
        self._waiting = _Cancellable()

    async def run(self, client: AsyncClient, function: Callable[[V], Any]) -> int:
        """See `AsyncQueue.work`."""
        awaiting = _Cancellable()
        sigterm = Sigterm(self.stop, awaiting.cancel)
        try:
            sigterm.listen()
            has_item = await self.take(client)
            while has_item:
                try:
                    result = sigterm.call(function, self.value)
                    if inspect.isawaitable(result):
                        result = await awaiting.run(result)
                except Exception as error:  # noqa: BLE001 - the queue keeps it
                    has_item = await self.fail(client, error)
                else:
                    has_item = await self.complete(client, result)
        except BaseException as error:
            await self.leave(error)
            if not isinstance(error, Aborted):
                raise
        finally:
            sigterm.close()
        return self.done

    def stop(self) -> None:
        """Take no more items; safe in any thread, and in a signal handler."""
        self._is_stopping = True
        self._waiting.cancel()

    async def take(self, client: AsyncClient) -> bool:
        """Wait for an item that the codec can decode."""
        while not self._is_stopping:
            if self._item is None:
                taker = Taker(lambda: client.coordinator.presence, self._undecoded, self._holder)
                try:
                    (self._item,) = await self._waiting.run(
                        taker.take(1, True, self._timeout, None)
                    )
                except (errors.QueueEmpty, Aborted):
                    return False
                continue  # a signal may have come with it
            try:
                self.value = self._builder.codec.decode(self._item.value)
            except Exception as error:  # a codec may raise anything
                if await self._has_wrong_codec(client, self._item.id):
                    await self._decline()
                    raise errors.BadArgument(
                        f"this worker can decode no item of queue {self._builder.name!r}, and has"
                        f" left them there: {error}"
                    ) from error
                await self._give_back(error)
            else:
                self._has_decoded = True
                return True
        await self._decline()
        return False

    async def complete(self, client: AsyncClient, result: Any) -> bool:
        """Finish the item with a result, and `take`."""
        item = self._item
        assert item is not None
        try:
            data = self._builder.result(item.stored, result)
        except Exception as error:  # noqa: BLE001 - a codec may raise anything
            item.taking.reject()
            problem = f"the work is done, but its result cannot be stored: {error}"
            return await self.fail(client, errors.BadArgument(problem))
        following = None
        try:
            if self._is_stopping:
                await item.done(data)
            else:
                with suppress(errors.QueueEmpty, errors.Unavailable):  # the item is done
                    following = await item.next(data, blocking=False)
            self.done += 1
        except (errors.LockLost, errors.OutcomeUnknown) as error:
            self._report(item, error)
        self._item = following
        return await self.take(client)

    async def fail(self, client: AsyncClient, error: Exception) -> bool:
        """Return the item with an error, and `take`."""
        await self._give_back(error)
        return await self.take(client)

    async def leave(self, error: BaseException) -> None:
        """Return the item, if there is one: `error` ends the loop."""
        if self._is_stopping or isinstance(error, KeyboardInterrupt):
            await self._decline()
        elif self._item is not None:
            await self._item.__aexit__(type(error), error, None)

    async def _give_back(self, error: Exception) -> None:
        assert self._item is not None
        self._report(self._item, error)
        await self._item.__aexit__(type(error), error, None)
        self._item = None

    async def _decline(self) -> None:
        item, self._item = self._item, None
        if item is not None and not item.finished:
            with suppress(errors.LockLost, errors.OutcomeUnknown):
                await item.decline(timeout=ANSWER_S)

    async def _has_wrong_codec(self, client: AsyncClient, id: int) -> bool:
        """Whether the queue has other items than `id`, and this worker can decode none.

        Failed items do not count: the unreadable ones gather there.
        """
        if self._has_decoded:
            return False
        unreadable = 0
        items = listings.listed(client, self._builder.label, only_aside=False, timeout=None)
        with suppress(errors.NotApplied, errors.Unsupported):
            async with aclosing(items):
                async for item in items:
                    if item.place == id or item.stage is Stage.ASIDE:
                        continue
                    with suppress(Exception):
                        self._builder.codec.decode(item.value)
                        self._has_decoded = True
                        return False
                    unreadable += 1
                    if unreadable == MAX_SAMPLED:
                        break
        return unreadable > 0

    def _report(self, item: AsyncItem[bytes], error: Exception) -> None:
        name, text = self._builder.name, error_text(error)
        _log.warning("item %d of queue %r failed: %s", item.id, name, text, exc_info=error)


class _Cancellable:
    """Waits that another thread or a signal handler can end, once and for all."""

    def __init__(self) -> None:
        self._is_cancelled = False
        self._loop: asyncio.AbstractEventLoop | None = None
        self._scope: asyncio.Timeout | None = None

    async def run(self, awaitable: Awaitable[T]) -> T:
        """The result; raises Aborted after `cancel`."""
        self._loop = asyncio.get_running_loop()
        scope = self._scope = asyncio.timeout(0 if self._is_cancelled else None)
        try:
            async with scope:
                return await awaitable
        except TimeoutError:
            if scope.expired():
                raise Aborted from None
            raise
        finally:
            self._scope = None

    def cancel(self) -> None:
        """End the present wait and all later ones."""
        self._is_cancelled = True
        if self._loop is not None:
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._expire)

    def _expire(self) -> None:
        if self._scope is not None and not self._scope.expired():
            self._scope.reschedule(0)
