"""The function that a `map_batches` batch calls for each run: its shards, with real files."""

import os
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import cached_property, partial
from typing import Any, NamedTuple

import msgspec
import pyarrow as pa
from msgspec.structs import replace

from raycons.errors import (
    FileChanged,
    FileDamaged,
    FileUnreachable,
    OutputUnreachable,
    RetryAfter,
    RowsFailed,
    UnitFailed,
)
from raycons.features.jobs.input_files.tables.parquet import Bookmark
from raycons.features.jobs.input_files.tables.reading import locate, read_shard, with_column_types
from raycons.features.jobs.input_files.tables.records import line_index
from raycons.features.jobs.input_files.tables.shards import BadRow, ReadPlan, Rows, Shard
from raycons.features.jobs.map_batches.core.attempt import CallStuck, Rules, ShardAttempt
from raycons.features.jobs.map_batches.core.blame import Blame, Death, Limits
from raycons.features.jobs.map_batches.core.contract import Overtaken, SchemaConflict, Unwanted
from raycons.features.jobs.map_batches.core.format import Footer, Round
from raycons.features.jobs.map_batches.core.lost_rows import share_of
from raycons.features.jobs.map_batches.core.output import Output
from raycons.features.jobs.map_batches.core.slots import OpenShard, Recalled
from raycons.features.jobs.map_batches.output import open_output
from raycons.features.jobs.map_batches.running.calls import (
    LOOK_S,
    CallOptions,
    FunctionCalls,
    RunThread,
)
from raycons.features.jobs.map_batches.running.pipeline import ShardPipeline
from raycons.features.jobs.maps.running.row_unit import RowFunction, RowRun, RowUnit, Superseded
from raycons.features.jobs.maps.running.worker import CannotRun
from raycons.features.jobs.maps.storage.outcomes import type_and_message
from raycons.features.jobs.maps.storage.row_records import UnitRows
from raycons.features.user_functions.deadlines import clock_stopped, current_deadline
from raycons.features.user_functions.kinds import instance_of, is_asynchronous, is_callable_class
from raycons.features.user_functions.loops import SharedEventLoop
from raycons.runtime.serialization.classes import adopt_classes

OVERTAKEN_S = 0.5  # before a shard looks again at what others have done
# So many malformed lines before a worker's first row, in so many files or all, pause the job.
MALFORMED_LINES, MALFORMED_FILES = 1000, 3


class ShardInput(NamedTuple):
    """The input of a unit."""

    shard: Shard
    output: str  # the identity of the folder: one that was deleted and made anew gets other units


class WorkerOptions(NamedTuple):
    """All that the workers need of the arguments of `map_batches`."""

    output: str
    calls: CallOptions
    batch_size: int
    limits: Limits
    delays_s: tuple[float, ...]
    columns: tuple[str, ...] | None
    column_types: dict[str, Any] | None


class ShardWorker(RowFunction):
    """Wraps the user's function, or an instance of the user's class, which it makes."""

    def __init__(self, function: Callable[..., Any], options: WorkerOptions) -> None:
        self._options = options
        self._outputs: dict[str, Output] = {}  # by the identity of the folder
        self._bookmark, self._first_lines = Bookmark(), _FirstLines()
        self._function = function
        if is_callable_class(function):  # then this is a worker, and not the program
            self._prepare_process()
            self._function = instance_of(function, self._loop)

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        self._prepare_process()

    def _prepare_process(self) -> None:
        function = self._function
        adopt_classes(function.func if isinstance(function, partial) else function)
        # Arrow imports pandas for its first array. On a busy host that takes seconds, for which
        # `at_most` would blame the first rows of each new worker. Nothing is timed yet.
        pa.array([])

    # Made on demand, because the wrapper of a plain function is pickled.
    @cached_property
    def _loop(self) -> SharedEventLoop:
        return SharedEventLoop()

    @cached_property
    def _threads(self) -> ThreadPoolExecutor:
        return ThreadPoolExecutor(self._options.calls.concurrency, "raycons-unit")

    def __call__(self, run: RowRun) -> None:
        function, options, thread = self._function, self._options.calls, RunThread()
        new_calls = partial(FunctionCalls, function, options, self._loop, self._threads, thread)
        pipeline = ShardPipeline(run, options.concurrency, new_calls, self._run_shard)
        try:
            if is_asynchronous(function):
                self._loop.run(thread.serve_on_loop(pipeline.run))
            else:
                thread.serve(pipeline.run)
        finally:
            pipeline.interrupt()

    def _run_shard(self, given: ShardInput, calls: FunctionCalls, shard: OpenShard) -> None:
        """Bring a shard to its end. Raises RowsFailed if its file lacks rows."""
        unit = RowUnit.current()
        try:
            footer = self._attempt(given, unit, calls, shard)
        except Recalled:
            raise RetryAfter(0.0) from None
        except Unwanted as error:
            raise CannotRun(f"{error}: call map_batches again") from error
        except Overtaken:
            raise RetryAfter(OVERTAKEN_S) from None
        except (FileChanged, FileDamaged, FileUnreachable, SchemaConflict, UnitFailed) as error:
            unit.count_as_lost(self._share_of(given), type_and_message(error))
            if isinstance(error, SchemaConflict):
                raise SchemaConflict(f"{given.shard.file}: {error}") from None
            raise
        if count := len(footer.failures):  # as a failed unit, it runs after `retry` or an edit
            raise RowsFailed(
                f"{count:,} row{'s' * (count > 1)} of {footer.input} failed, the first with "
                f"{footer.failures[0].error}"
            )

    def _share_of(self, given: ShardInput) -> float:
        record, _ = self._open(given.output).record()
        return share_of([given.shard], record.inputs) if record else 0.0

    def _attempt(
        self, given: ShardInput, unit: RowUnit, calls: FunctionCalls, shard: OpenShard
    ) -> Footer:
        with clock_stopped():  # `at_most` is for each call
            with closing(shard):
                attempt = self._begin(given, unit, calls, shard)
                try:
                    return attempt.run()
                except CallStuck:
                    pass
                except BaseException as error:
                    if isinstance(error, Overtaken | SystemExit):  # that concerns the whole run
                        shard.slots.stop()
                    if calls.close():
                        raise
                    shard.slots.stop(is_stuck=True)
                    with suppress(Exception):  # the process has to end in any case
                        attempt.blame_stuck(calls.stuck.items())
            while shard.slots.has_results:
                time.sleep(LOOK_S)
        deadline = current_deadline.get()
        assert deadline is not None
        deadline.expire()
        while True:  # until the worker's watchdog has ended this process
            time.sleep(60)

    def _begin(
        self, given: ShardInput, unit: RowUnit, calls: FunctionCalls, shard: OpenShard
    ) -> ShardAttempt:
        options = self._options
        output = self._open(given.output)
        record = output.record_for(given.shard, [unit.version], may_be_old=True)
        plan = with_column_types(record.plan, options.column_types)
        calls.keeps_columns = plan.keeps_columns
        rules = Rules(
            Round(unit.version, unit.retry, unit.group_retries),
            options.batch_size,
            options.calls.concurrency,
            options.limits,
            options.delays_s,
            unit.max_failed,
            options.calls.schema,
        )
        if cut := record.cut_of(given.shard.file):
            line_index(cut.file, plan.read_options).update(cut.lines)
        source = _Input(given.shard, plan, options.columns, self._bookmark, self._first_lines)
        malformed = partial(self._first_lines.error, output)
        return ShardAttempt(shard, rules, source, output, calls, _Unit(unit, calls, malformed))

    def _open(self, id: str) -> Output:
        if id not in self._outputs:
            output = open_output(self._options.output)
            record, _ = output.record()
            if record is None or record.id != id:
                raise OutputUnreachable(
                    f"the output {output.store.url} was deleted, or {os.uname().nodename} cannot "
                    "see it: call map_batches again, with a bucket or a folder that all workers "
                    "can access"
                )
            self._outputs[id] = output
        return self._outputs[id]


class _FirstLines:
    """The malformed lines that a worker has read before its first row.

    Unlike calls, they fail in no time, while the first call for a good row may take minutes. So a
    bad beginning, or one bad file among others, is no reason to pause the job.
    """

    def __init__(self) -> None:
        self._has_row, self._error = False, ""
        self._lines: Counter[str] = Counter()  # by file

    def note(self, path: str, piece: Rows | BadRow) -> Rows | BadRow:
        if isinstance(piece, Rows):
            self._has_row = True
        elif not self._has_row:
            self._lines[path] += 1
            self._error = self._error or f"FileDamaged: {path}: {piece.cause}"
        return piece

    def error(self, output: Output) -> str:
        """That of the first line, if the inputs seem to have no rows; otherwise empty."""
        if self._has_row or self._lines.copy().total() < MALFORMED_LINES:
            return ""
        record, _ = output.record()
        files = min(len(record.inputs), MALFORMED_FILES) if record else MALFORMED_FILES
        return self._error if len(self._lines) >= files else ""


class _Input(NamedTuple):
    shard: Shard
    plan: ReadPlan
    columns: tuple[str, ...] | None
    bookmark: Bookmark
    first_lines: _FirstLines

    def read(self, start: int) -> Iterator[Rows | BadRow]:
        for piece in read_shard(self.shard, self.plan, self.columns, start, self.bookmark):
            yield self.first_lines.note(self.shard.file.path, piece)

    def locate(self, positions: Sequence[int]) -> Sequence[int]:
        return [each.number for each in locate(self.shard, self.plan, positions)]


class _Unit:
    def __init__(self, unit: RowUnit, calls: FunctionCalls, malformed: Callable[[], str]) -> None:
        self._unit, self._calls, self._malformed = unit, calls, malformed
        self.number, self.run, self.streak = unit.number, unit.run, unit.streak
        self.last_death = None if (death := unit.last_death()) is None else Death(*death)

    def load(self) -> Blame | None:
        saved = self._unit.checkpoint
        return None if saved is None else msgspec.msgpack.decode(saved, type=Blame)

    def save(self, blame: Blame) -> None:
        self._unit.save(msgspec.msgpack.encode(blame))

    def count(self, rows: UnitRows) -> None:
        self._unit.count(replace(rows, error=rows.error or self._malformed()))

    def fence(self) -> None:
        try:
            self._unit.fence(has_failures=self._calls.has_raised)
        except Superseded as error:
            raise Overtaken(str(error)) from None
