"""The loop of `queue.work`, for both faces.

A worker has a slot for each call that may run at a time. A slot repeats two steps: `advance`
finishes the items of its last call and gets those of the next, and `call` runs the user's code:
the codec, and the function.

Rules of this file
- A bad item never ends the loop. `kv.queues.attempts` decides what it costs the other items, and
  what a stop or a death of the worker costs.
- A worker that has the wrong codec costs no item an attempt.
- Only one idle slot waits at the cluster, and the timeout counts only while no call runs.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from functools import partial
from typing import Any

from raycons import errors
from raycons.arguments import check_int
from raycons.features.queues import listings
from raycons.features.queues.builder import QueueOperationBuilder, checked_timeout, error_text
from raycons.features.queues.claims import DECLINED, DONE, ItemClaim, ItemDisposition
from raycons.features.queues.direct import take_directly, withdraw
from raycons.features.queues.extending import ClaimExtender
from raycons.features.queues.finishing import failure_outcome, finish, stored_result
from raycons.features.queues.items import AsyncItem, ItemSource, finish_and_take, is_suspect, take
from raycons.features.queues.sigterm import Aborted, CancellableWait, SigtermStop
from raycons.features.user_functions.caller import AtMostExceeded, Caller, TooManyHungCalls
from raycons.features.user_functions.deadlines import Deadline
from raycons.features.user_functions.failures import decisive
from raycons.features.user_functions.lists import halves, results_of, singles
from raycons.features.user_functions.results import UNFINISHED, close_unstarted
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.calling_thread import create_subtask, in_calling_thread
from raycons.runtime.client.claims.acquiring import REPLY_TIMEOUT_S
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.state_machines.kv.queues.attempts import (
    INTERRUPTED,
    OVERDUE,
    may_repeat_call,
    sharing_of,
)
from raycons.runtime.state_machines.kv.queues.messages import MAX_ITEMS, ItemState

# Items pass as bytes, so that errors of the codec are distinct from those of the cluster.
Items = Sequence[AsyncItem[bytes]]
Call = Callable[[Any, Deadline | None], Awaitable[Any]]

_log = logging.getLogger(__name__)

MAX_CONCURRENCY = 10_000
MAX_SAMPLED = 100  # items that are decoded to learn whether the codec is wrong


class QueueWorker[V]:
    """One call of `work`; see there for the arguments."""

    def __init__(
        self,
        builder: QueueOperationBuilder[V],
        function: Any,
        timeout: float | None,
        concurrency: Any,
        batch_size: Any,
    ) -> None:
        count = check_int("concurrency", concurrency, 1, MAX_CONCURRENCY)
        self.caller = Caller(function, "a queue's worker")
        self.done = 0
        self.builder = builder
        self.is_batched = batch_size is not None
        self.most = check_int("batch_size", batch_size, 1, MAX_ITEMS) if self.is_batched else 1
        self.slots = [WorkerSlot(self) for _ in range(count)]
        self.is_stopping = False
        self.is_serial = False  # whether the next call must run alone
        self.has_decoded = False
        self._undecoded: QueueOperationBuilder[bytes] = builder.without_codec()
        self._undecoded.sharing = sharing_of(
            builder.attempts, concurrency=count, batch_size=self.most
        )
        self._timeout = checked_timeout(timeout)
        self._busy: set[WorkerSlot[V]] = set()
        self._turn = asyncio.Lock()  # of the idle slot that waits at the cluster
        self._waiting = CancellableWait()
        self._tasks: list[asyncio.Task[BaseException | None]] = []

    async def run(self, client: AsyncClient) -> int:
        sigterm, caller, first = SigtermStop(self.stop, self.abort), self.caller, self.slots[0]

        async def call_here(argument: Any, deadline: Deadline | None) -> Any:
            returned = sigterm.call(partial(caller.call, deadline=deadline), argument)
            if not isinstance(returned, UNFINISHED):
                return returned
            return await first.abortable.run(caller.finish(returned, deadline))

        caller.prepare(on_this_loop=True)
        try:
            sigterm.listen()
            if len(self.slots) == 1:
                await first.run(client, call_here)
            else:
                await self.run_slots(client, caller.on_this_loop)
        except BaseException as error:
            await self.leave(error)
            if not isinstance(error, Aborted):
                raise
        finally:
            caller.close()
            sigterm.close()
        return self.done

    async def run_slots(self, client: AsyncClient, call: Call) -> None:
        """Run all slots side by side; after an exception, the caller must `leave`."""
        self._tasks = [create_subtask(slot.run_as_task(client, call)) for slot in self.slots]
        for ending in asyncio.as_completed(self._tasks):
            if (error := await ending) is not None:
                raise error

    def stop(self) -> None:
        """Take no more items; safe in any thread, and in a signal handler."""
        self.is_stopping = True
        self._waiting.cancel()

    def abort(self) -> None:
        """Stop waiting for the calls that run; as safe as `stop`."""
        for slot in self.slots:
            slot.abortable.cancel()

    async def leave(self, error: BaseException) -> None:
        """Return all items, since `error` ends the work; it counts only for its own call."""
        is_stopped = self.is_stopping or isinstance(error, KeyboardInterrupt)
        self.stop()
        for task in self._tasks:
            task.cancel()
        ended = await asyncio.gather(*self._tasks, return_exceptions=True)
        causes = {slot for slot, cause in zip(self.slots, ended, strict=False) if cause is error}
        blamed = set() if is_stopped else causes or {*self.slots}
        leaving = (slot.leave(error if slot in blamed else None) for slot in self.slots)
        await asyncio.gather(*leaving)

    async def fill(self, client: AsyncClient, slot: WorkerSlot[V]) -> None:
        """Give items to an idle slot, unless the worker stops."""
        self._rest(slot)
        async with self._turn:
            while not (self.is_stopping or slot.batches):
                is_alone = not self._busy
                try:
                    slot.batches.append(await self._waiting.run(self._take(client, is_alone)))
                except errors.QueueEmpty:
                    self.stop()
                except Aborted, errors.LockLost:
                    continue
                else:
                    if self.admits(slot.batches[0], is_alone=is_alone):
                        self._busy.add(slot)
                    else:
                        await slot.leave(None)

    def admits(self, items: Items, *, is_alone: bool) -> bool:
        """Whether a call for these items may begin; `is_alone`: whether it would be the only one.

        A suspect runs alone, so that another death shows whether it is the cause.
        """
        self.is_serial = is_suspect(items[0]) or (self.is_serial and not is_alone)
        return is_alone or not self.is_serial

    def _rest(self, slot: WorkerSlot[V]) -> None:
        if slot in self._busy:
            self._busy.remove(slot)
            if not self._busy:
                self._waiting.interrupt()

    async def _take(self, client: AsyncClient, is_alone: bool) -> Items:
        if self.is_serial and not is_alone:
            await asyncio.Event().wait()  # until `_rest` interrupts
        timeout = self._timeout if is_alone else None
        return await take(ItemSource(client, self._undecoded), self.most, True, timeout, None)


class WorkerSlot[V]:
    """Makes one call after the other."""

    def __init__(self, worker: QueueWorker[V]) -> None:
        self.batches: list[Items] = []  # all items that it holds; the last are those of the call
        self.abortable = CancellableWait()
        self._worker = worker
        self._argument: Any = None
        self._called: Items = ()  # the last of `batches` whose call has begun
        self._deadline: Deadline | None = None
        self._extender: ClaimExtender | None = None
        # For each item of the call its encoded result, or why there is none.
        self._outcome: list[bytes | errors.GiveUp | None] | Exception | None = None
        self._unreadable: dict[AsyncItem[bytes], Exception] = {}
        self._is_mismatch = False  # whether the outcome is the error for another number of results
        self._sent: ItemClaim | None = None  # by `advance_directly`, for `advance` to go on with
        self._withdraw_sent: Callable[[], None] = lambda: None

    async def run(self, client: AsyncClient, call: Call) -> None:
        """The loop, on an event loop."""
        while await self.advance(client):
            if not await in_calling_thread(self._decode):
                continue
            try:
                self._called = self.batches[-1]
                result = await call(self._argument, self._deadline)
                if result is None:
                    self._returned(None)
                else:
                    await in_calling_thread(self._returned, result)
            except Exception as error:  # noqa: BLE001 - the queue keeps it
                self._outcome = error

    async def run_as_task(self, client: AsyncClient, call: Call) -> BaseException | None:
        """`run`; returns its exception, because some would end the event loop."""
        try:
            await self.run(client, lambda *given: self.abortable.run(call(*given)))
        except BaseException as error:  # noqa: BLE001 - the worker raises it
            return error
        return None

    def call(self, sigterm: SigtermStop) -> None:
        """The other step than `advance`, for a thread that waits for each."""
        if not self._decode():
            return
        caller, deadline = self._worker.caller, self._deadline

        def call(argument: Any) -> Any:
            self._called = self.batches[-1]
            return caller.wait(caller.call(argument, deadline), deadline)

        try:
            self._returned(sigterm.call(call, self._argument))
        except Exception as error:  # noqa: BLE001 - the queue keeps it
            self._outcome = error

    def advance_directly(self, client: BlockingClient) -> bool:
        """`advance` on the calling thread, from one item that is done to the next; else False."""
        worker, outcome, self._sent = self._worker, self._outcome, None
        if worker.most > 1 or worker.is_stopping or worker.is_serial or type(outcome) is not list:
            return False
        [[done]], [result], claims = self.batches, outcome, client.direct_claims()
        if claims is None or isinstance(result, errors.GiveUp):
            return False
        source = done._source
        claim = source.builder.take(1, waits=False)
        self._sent, self._withdraw_sent = claim, partial(withdraw, claims, claim)
        item = take_directly(claims, source, claim, None, done, result)
        if item is None:
            return False
        self.batches[0], self._outcome, self._sent = [item], None, None
        worker.done += 1
        if not worker.admits([item], is_alone=False):
            client.run(lambda _: self.leave(None))
        return bool(self.batches)

    async def advance(self, client: AsyncClient) -> bool:
        """Finish the items of the last call; returns whether there are items for another."""
        self._end_clock()
        outcome, self._outcome = self._outcome, None
        if isinstance(outcome, Exception):
            await self._fail(outcome)
        elif outcome is not None:
            await self._complete(outcome)
        elif self._unreadable:
            await self._return_unreadable(client)
        while not self._worker.is_stopping:
            if self.batches:
                self._start_clock(client)
                return True
            await self._worker.fill(client, self)
        await self.leave(None)
        return False

    async def leave(self, error: BaseException | None) -> None:
        """Return all items; with `error`, this counts as an attempt for those of the call."""
        self._end_clock()
        if self._sent is not None:
            self._withdraw_sent()
        while self.batches:
            if error is not None:
                end = failure_outcome(error)
            elif self.batches[-1] is self._called and not may_repeat_call(
                self._worker.builder.attempts
            ):
                end = failure_outcome(INTERRUPTED)
            else:
                end = DECLINED
            await _give_back([item for item in self.batches[-1] if not item.finished], end)
            self.batches.pop()
            error = None

    def _start_clock(self, client: AsyncClient) -> None:
        if at_most_s := self._worker.builder.at_most_s:
            self._deadline = Deadline(at_most_s)
            self._extender = ClaimExtender(client, self._deadline, self.batches)

    def _end_clock(self) -> None:
        if self._extender is not None:
            self._extender.close()

    def _returned(self, result: Any) -> None:
        items = self.batches[-1]
        results = [result] * len(items)
        if result is not None and self._worker.is_batched:
            self._is_mismatch = True
            results = results_of(result, len(items))
            self._is_mismatch = False
        self._outcome = [*map(self._encode, items, results, strict=False)]

    def _encode(self, item: AsyncItem[bytes], result: Any) -> bytes | errors.GiveUp | None:
        if result is not None and close_unstarted(result):
            return errors.GiveUp(
                "the function returned a list of coroutines or generators, which have not run: "
                "make it an `async def` that returns `await asyncio.gather(*coroutines)`"
            )
        try:
            return stored_result(item, result, self._worker.builder)
        except Exception as error:  # noqa: BLE001 - a codec may raise anything
            return errors.GiveUp(f"the work is done, but its result cannot be stored: {error}")

    def _decode(self) -> bool:
        """Make the argument of the next call; returns whether that call can begin."""
        worker, values = self._worker, []
        for item in self.batches[-1]:  # anew each time: a call that raised may have changed them
            try:
                values.append(worker.builder.codec.decode(item.value))
                worker.has_decoded = True
            except Exception as error:  # noqa: BLE001 - a codec may raise anything
                self._unreadable[item] = error
        if self._unreadable or worker.is_stopping:
            return False
        self._argument = values if worker.is_batched else values[0]
        return True

    async def _return_unreadable(self, client: AsyncClient) -> None:
        """Items that the codec cannot decode return."""
        items, unreadable, self._unreadable = self.batches[-1], self._unreadable, {}
        if await self._has_wrong_codec(client):
            await self.leave(None)
            cause = unreadable[items[0]]
            raise errors.BadArgument(
                f"this worker cannot decode any item in queue {self._worker.builder.name!r}, and "
                f"has left them there: {cause}"
            ) from cause
        for item, cause in unreadable.items():
            await self._fail_items([item], cause)
        readable = [item for item in items if item not in unreadable]
        self.batches[-1:] = [readable] if readable else []

    async def _fail(self, error: Exception) -> None:
        items, is_mismatch, self._is_mismatch = self.batches[-1], self._is_mismatch, False
        if isinstance(decisive(error), errors.RetryAfter):
            await _give_back(items, failure_outcome(error))
            self.batches.pop()
        elif isinstance(error, AtMostExceeded):
            await in_calling_thread(self._report, items[:1], error)
            # The limit is that of all items of the slot; they return as if the cluster was first.
            held = [item for batch in self.batches for item in batch if not item.finished]
            await _give_back(held, failure_outcome(OVERDUE))
            self.batches.clear()
            if isinstance(error, TooManyHungCalls):
                raise error
        elif len(items) > 1 and may_repeat_call(self._worker.builder.attempts):
            self.batches[-1:] = singles(items) if is_mismatch else halves(items)
        else:
            await self._fail_items(items, error)
            self.batches.pop()

    async def _fail_items(self, items: Items, error: Exception) -> None:
        await _give_back(items, await in_calling_thread(self._report, items, error))

    async def _complete(self, results: list[bytes | errors.GiveUp | None]) -> None:
        """Finish the items of the call; if they are the last, take the next in the same request."""
        worker, items, encoded = self._worker, [], []
        for item, result in zip(self.batches[-1], results, strict=True):
            if isinstance(result, errors.GiveUp):
                await self._fail_items([item], result)
            else:
                items.append(item)
                encoded.append(result)
        following: Items = ()
        try:
            if worker.is_stopping or worker.is_serial or len(self.batches) > 1 or not items:
                await finish(items, DONE, encoded, None)
            else:
                with suppress(errors.QueueEmpty, errors.Unavailable):  # the items are done
                    following = await finish_and_take(
                        items[0]._source, items, encoded, worker.most, False, None, None, self._sent
                    )
            worker.done += len(items)
        except (errors.LockLost, errors.OutcomeUnknown) as error:
            await in_calling_thread(self._report, items[:1], error)
        self.batches[-1:] = [following] if following else []
        if following and not worker.admits(following, is_alone=False):
            await self.leave(None)

    async def _has_wrong_codec(self, client: AsyncClient) -> bool:
        """Whether the queue has several items, and this worker can decode none.

        Failed items do not count: the unreadable ones gather there.
        """
        worker, unreadable = self._worker, 0
        if worker.has_decoded:
            return False
        own_id = self.batches[-1][0].id
        items = listings.list_items(client, worker.builder.label)
        with suppress(errors.NotApplied):
            async with aclosing(items):
                async for item in items:
                    if item.item_id == own_id or item.stage is ItemState.DEAD_LETTER:
                        continue
                    with suppress(Exception):
                        await in_calling_thread(worker.builder.codec.decode, item.value)
                        worker.has_decoded = True
                        return False
                    unreadable += 1
                    if unreadable == MAX_SAMPLED:
                        break
        return unreadable > 0

    def _report(self, items: Items, error: Exception) -> ItemDisposition:
        """Log a failure, which calls the user's handlers; returns how the items end."""
        name, text = self._worker.builder.name, error_text(error)
        if len(items) > 1:
            text += f" (and so did the rest of its batch of {len(items)})"
        _log.warning("item %d of queue %r failed: %s", items[0].id, name, text, exc_info=error)
        return failure_outcome(error)


async def _give_back(items: Items, end: ItemDisposition) -> None:
    with suppress(errors.LockLost, errors.OutcomeUnknown):  # they have returned, or will
        await finish(items, end, (), REPLY_TIMEOUT_S)
