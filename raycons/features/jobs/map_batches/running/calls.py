"""Calls the user's function for an attempt, which runs in a thread of its own.

The attempt meanwhile reads the next rows, writes parts, and finds a call that is stuck.
"""

import asyncio
import contextvars
import threading
import time
import traceback
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue
from types import AsyncGeneratorType
from typing import Any, NamedTuple

import pyarrow as pa

from raycons.errors import GiveUp, RetryAfter
from raycons.features.jobs.input_files.tables import json_values
from raycons.features.jobs.map_batches.core.batching import Batch
from raycons.features.jobs.map_batches.core.contract import (
    Outcome,
    Overtaken,
    Postponed,
    Raised,
    Returned,
    SchemaConflict,
    Stuck,
)
from raycons.features.jobs.map_batches.output.parquet import decode_schema
from raycons.features.jobs.map_batches.output.schemas import conform_and_warn
from raycons.features.jobs.map_batches.output.spilling import ResultBuffer
from raycons.features.jobs.map_batches.running.conversion import BatchFormat, from_batch, to_batch
from raycons.features.jobs.map_batches.running.ray_tensors import with_arrow_tensors
from raycons.features.jobs.maps.running.watchdog import is_stuck
from raycons.features.jobs.maps.running.worker import is_worker_exit
from raycons.features.jobs.maps.storage.outcomes import type_and_message
from raycons.features.jobs.maps.tables.values import encodable
from raycons.features.user_functions.deadlines import Deadline, current_deadline, within
from raycons.features.user_functions.failures import decisive
from raycons.features.user_functions.loops import SharedEventLoop
from raycons.features.user_functions.symptoms import Symptom, symptom_of
from raycons.util import thread_locks
from raycons.util.masking import masked

LOOK_S = 0.1  # between two looks at the clocks of the calls
ERROR_CHARS, TRACEBACK_CHARS = 500, 4000
CALLERS = ("raycons.", "asyncio.", "concurrent.")  # a traceback begins after their frames


class CallOptions(NamedTuple):
    """How the function is called."""

    fn_args: tuple[Any, ...] = ()
    fn_kwargs: dict[str, Any] = {}  # noqa: RUF012  never changed
    batch_format: BatchFormat = "numpy"
    zero_copy_batch: bool = True
    schema: bytes = b""
    concurrency: int = 1
    at_most_s: float = 0.0
    retry_on: tuple[type[BaseException], ...] = ()  # only these get more attempts; (): all

    def batch_of(self, pieces: Sequence[pa.Table]) -> tuple[pa.Table, Any]:
        """Return the rows of a call as one table, and as the function's argument."""
        rows = with_arrow_tensors(json_values.concat(pieces))
        return rows, to_batch(rows, self.batch_format, is_writable=not self.zero_copy_batch)

    def table_of(self, result: Any, rows: pa.Table, *, keeps_columns: bool = True) -> pa.Table:
        """Convert a result of the call with these rows. Raises GiveUp and SchemaConflict."""
        table = from_batch(result, rows, keeps_columns=keeps_columns)
        return conform_and_warn(table, decode_schema(self.schema)) if self.schema else table


class RunThread:
    """Makes calls, or runs their event loop, while other threads do all else.

    It is the thread of the run, which has made the instance, and whose task Ray knows.
    """

    def __init__(self) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None  # in `serve_on_loop`
        self._calls: SimpleQueue[Callable[[], None] | None] = SimpleQueue()

    def submit(self, call: Callable[[], None]) -> None:
        """Have `serve` make this call."""
        self._calls.put(call)

    def serve(self, work: Callable[[], None]) -> None:
        """Make the submitted calls until `work` returns or raises, in another thread."""
        outcome = _in_thread(work)
        outcome.add_done_callback(lambda _: self._calls.put(None))
        while call := self._calls.get():
            call()
        outcome.result()

    async def serve_on_loop(self, work: Callable[[], None]) -> None:
        """Keep the event loop running until `work` returns or raises, in another thread."""
        self.loop = asyncio.get_running_loop()
        outcome = _in_thread(work)
        # As the error of a task, SystemExit would end the loop.
        ended: Future[None] = thread_locks.Future()
        outcome.add_done_callback(lambda _: ended.set_result(None))
        await asyncio.wrap_future(ended)
        outcome.result()


def _in_thread(work: Callable[[], None]) -> Future[None]:
    outcome: Future[None] = thread_locks.Future()

    def run() -> None:
        try:
            work()
            outcome.set_result(None)
        except BaseException as error:  # noqa: BLE001  the run's thread raises it
            outcome.set_exception(error)

    context = contextvars.copy_context()
    threading.Thread(target=context.run, args=(run,), name="raycons-run", daemon=True).start()
    return outcome


class FunctionCalls:
    """The `Calls` of one attempt."""

    def __init__(
        self,
        function: Callable[..., Any],
        options: CallOptions,
        loop: SharedEventLoop,
        threads: ThreadPoolExecutor,
        run_thread: RunThread,
    ) -> None:
        self.has_raised = False
        self.keeps_columns = True  # that of the job's `ReadPlan`
        self._longest_s = 0.0  # of the calls that have ended
        self.stuck: dict[Batch, Stuck] = {}  # each keeps its thread until the process ends
        self._function, self._options = function, options
        self._loop, self._threads, self._run_thread = loop, threads, run_thread
        self._began_at: dict[Batch, float] = {}
        self._ended: SimpleQueue[tuple[Batch, Outcome] | BaseException | None] = SimpleQueue()
        self._running: dict[Batch, Future[None] | None] = {}  # with the future of a coroutine
        self._deadlines: dict[Batch, Deadline] = {}

    # --- in any thread ----------------------------------------------------------------------------

    @property
    def longest_s(self) -> float:
        """The longest time that a call has taken so far, or has asked to wait."""
        now = time.monotonic()
        return max(self._longest_s, now - min(self._began_at.copy().values(), default=now))

    def wake(self) -> None:
        """Have `wait` return."""
        self._ended.put(None)

    def interrupt(self) -> None:
        """Have `wait` raise Overtaken."""
        self._ended.put(Overtaken("the worker was interrupted"))

    # --- in the attempt's thread ------------------------------------------------------------------

    def now(self) -> float:
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def start(self, batch: Batch) -> None:
        self._running[batch], self._began_at[batch] = None, time.monotonic()
        if (loop := self._run_thread.loop) is not None:
            call = self._call_on_loop(batch)
            self._running[batch] = asyncio.run_coroutine_threadsafe(call, loop)
        elif self._options.concurrency == 1:
            self._run_thread.submit(partial(contextvars.copy_context().run, self._call, batch))
        else:
            self._threads.submit(contextvars.copy_context().run, self._call, batch)

    def wait(self, timeout_s: float) -> Sequence[tuple[Batch, Outcome]]:
        timeout_s = min(timeout_s, LOOK_S) if self._options.at_most_s else timeout_s
        ended: dict[Batch, Outcome] = {}
        with suppress(Empty):
            while True:
                news, timeout_s = self._ended.get(timeout=timeout_s), 0.0
                if isinstance(news, BaseException):
                    self._running.clear()  # the process ends
                    raise news
                if news is not None:
                    ended[news[0]] = news[1]
        now = time.monotonic()
        for batch, deadline in self._deadlines.copy().items():
            if batch not in ended and is_stuck(deadline, now):
                ended[batch] = self.stuck[batch] = Stuck(*_described(deadline.error()))
                deadline.children.kill()  # the worker's end would miss those without a parent
        found = [(batch, outcome) for batch, outcome in ended.items() if batch in self._running]
        for batch, outcome in found:
            del self._running[batch]
            delay_s = outcome.delay_s if isinstance(outcome, Postponed) else 0.0
            self._longest_s = max(self._longest_s, now - self._began_at.pop(batch), delay_s)
        return found

    def close(self) -> bool:
        """End the calls of an attempt that has raised; returns False if one is stuck."""
        for batch, coroutine in [*self._running.items()]:
            if coroutine is not None and coroutine.cancel():
                del self._running[batch]
        while self._running and not self.stuck:
            self.wait(LOOK_S)
        return not self.stuck

    # --- in the thread of a call ------------------------------------------------------------------

    def _call(self, batch: Batch) -> None:
        try:
            deadline, rows, returned = self._begin(batch)
            if isinstance(returned, Awaitable | AsyncGeneratorType):
                tables = self._loop.run(within(deadline, self._awaited(returned, rows)))
            else:
                tables = self._tables(returned, rows)
            self._returned(batch, tables)
        except BaseException as error:  # noqa: BLE001  the user's code may raise anything
            self._raised(batch, error)

    async def _call_on_loop(self, batch: Batch) -> None:
        try:
            deadline, rows, returned = self._begin(batch)
            self._returned(batch, await within(deadline, self._awaited(returned, rows)))
        except BaseException as error:  # noqa: BLE001  the user's code may raise anything
            self._raised(batch, error)

    def _begin(self, batch: Batch) -> tuple[Deadline | None, pa.Table, Any]:
        options, deadline = self._options, None
        rows, argument = options.batch_of([each.table for each in batch.pieces])
        if options.at_most_s:
            deadline = self._deadlines[batch] = Deadline(options.at_most_s)
        current_deadline.set(deadline)
        return deadline, rows, self._function(argument, *options.fn_args, **options.fn_kwargs)

    async def _awaited(self, returned: Any, rows: pa.Table) -> ResultBuffer:
        while isinstance(returned, Awaitable):
            returned = await returned
        if isinstance(returned, AsyncGeneratorType):
            tables = ResultBuffer(self._options.concurrency)
            async for each in returned:
                tables.add(self._table(each, rows))
            return tables
        return self._tables(returned, rows)

    def _tables(self, returned: Any, rows: pa.Table) -> ResultBuffer:
        # Each at once: a generator may change the same arrays for its next result.
        tables = ResultBuffer(self._options.concurrency)
        for each in returned if isinstance(returned, Iterator) else [returned]:
            tables.add(self._table(each, rows))
        return tables

    def _table(self, result: Any, rows: pa.Table) -> pa.Table:
        return self._options.table_of(result, rows, keeps_columns=self.keeps_columns)

    def _returned(self, batch: Batch, tables: ResultBuffer) -> None:
        self._deadlines.pop(batch, None)
        self._ended.put((batch, Returned(tables.results, tables.size_bytes)))

    def _raised(self, batch: Batch, error: BaseException) -> None:
        deadline, error = self._deadlines.pop(batch, None), decisive(error)
        if is_worker_exit(error):
            self._ended.put(error)
        elif isinstance(error, RetryAfter):
            self._ended.put((batch, Postponed(error.seconds)))
        else:
            self.has_raised = True
            is_overdue = deadline is not None and deadline.left_s() <= 0
            may_retry = is_overdue or isinstance(error, self._options.retry_on or BaseException)
            is_final = isinstance(error, GiveUp | SchemaConflict) or not may_retry
            symptom = Symptom.ROW if isinstance(error, SchemaConflict) else symptom_of(error)
            symptom = Symptom.OVERDUE if is_overdue and symptom.is_transient else symptom
            # The traceback of a batch that is halved is never shown, and takes long to format.
            texts = _described(error) if batch.size == 1 else (_line_of(error), "")
            self._ended.put((batch, Raised(*texts, is_final, symptom)))


def _described(error: BaseException) -> tuple[str, str]:
    """An error in one line, and its traceback; both short, and valid as UTF-8."""
    frames = error.__traceback__
    while frames and str(frames.tb_frame.f_globals.get("__name__")).startswith(CALLERS):
        frames = frames.tb_next
    text = masked("".join(traceback.format_exception(type(error), error, frames)))
    if len(text) > TRACEBACK_CHARS:
        text = f"{text[: TRACEBACK_CHARS // 2]}\n...\n{text[-TRACEBACK_CHARS // 2 :]}"
    return _line_of(error), encodable(text)


def _line_of(error: BaseException) -> str:
    return encodable(type_and_message(error)[:ERROR_CHARS])
