"""Carries out runs: reads their inputs, calls the function, and stores the answers."""

from __future__ import annotations

import asyncio
import inspect
import logging
import os
import threading
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple, TypeVar

from raycons.batches.code.functions import (
    PROGRAM_VARIABLE,
    is_callable_class,
    load_function,
    load_references,
    load_retry_on,
)
from raycons.batches.code.references import describe_lost_reference
from raycons.batches.core.bitmaps import PAGE, lowest_bits
from raycons.batches.core.execution import ExecuteUnit, RunExecution, StoreResults, UnitResult
from raycons.batches.core.planner import Run, RunReport
from raycons.batches.provenance import CodeChanged, CodeVersionFence
from raycons.batches.running.coroutines import SharedEventLoop
from raycons.batches.storage.outcomes import encode_failure
from raycons.batches.storage.records import BatchRecords, PageState, inlined_value
from raycons.client.blocking import BlockingClient
from raycons.client.retrying import retry_until_served
from raycons.client.shell import AsyncClient
from raycons.errors import NoRoom, OutcomeUnknown, PythonMismatch, UnitFailed
from raycons.serialization.pickles import Definitions, dumps, loads

log = logging.getLogger(__name__)

T = TypeVar("T")

DISK_FULL_RETRY_S = 1.0  # before answers are sent again to members whose disks were full
REASON_CHARS = 500  # of an error that becomes a part of the batch's description
ACTOR_S = 1.0  # a call of a dead actor fails sooner, if another call of this process has failed


class CannotRun(Exception):
    """This process cannot load the function or its inputs, for which no unit is to blame."""


class InitFailed(CannotRun):
    """The user's class has raised. The arguments are the error in words, and `encode_failure`."""

    def __str__(self) -> str:
        return f"its class cannot make an instance: {self.args[0]}"


class _LoadedFunction(NamedTuple):
    """The function of a batch, in this process."""

    function: Callable[[Any], Any]
    fence: CodeVersionFence
    references: list[Any]  # of Ray, which the function holds
    retry_on: tuple[type[BaseException], ...]


class BatchWorker:
    """The part of one process in a batch.

    It raises CannotRun, and BatchDeleted as soon as the batch is deleted. Several threads can
    carry out runs.
    """

    def __init__(self, client: BlockingClient, id: str, *, attempts: int) -> None:
        self._client = client
        self._attempts = attempts

        async def opened(client: AsyncClient) -> BatchRecords:
            return BatchRecords(client, id)

        self._records = client.run(opened)
        self._loaded: _LoadedFunction | None = None
        self._loading = threading.Lock()
        self._loop = SharedEventLoop()

    def carry_out(self, run: Run) -> RunReport:
        """Run units until all of `run` have an answer, or its time is over."""
        loaded = self._given_up(run.given_up) if run.given_up else self._load()
        _check_references(loaded.references)
        definitions: Definitions = {}  # of the classes of this run's results
        began_at = time.monotonic()
        page, first, inputs = self._wait(partial(self._begin, run))
        execution = RunExecution(
            run,
            page.coverage,
            attempts=self._attempts,
            now=began_at,
            record_bytes=self._records.record_bytes,
        )
        while True:
            match execution.next_step(time.monotonic()):
                case ExecuteUnit(unit):
                    # To load the input may be what kills the workers.
                    packed = None if run.given_up else inputs[unit - first]
                    answer, is_final = self._answer(loaded, packed, definitions)
                    execution.answered(answer, time.monotonic(), is_final=is_final)
                case StoreResults() as change:
                    has_failures = change.coverage.failed != page.coverage.failed
                    _check_references(loaded.references, ACTOR_S if has_failures else 0.0)
                    stored, page = self._wait(partial(self._store, loaded, run.page, page, change))
                    if stored:
                        execution.stored(change, time.monotonic())
                    else:
                        execution.refused(page.coverage)
                case RunReport() as report:
                    if report.raised:
                        _check_references(loaded.references, ACTOR_S)
                    return report

    def load(self) -> None:
        """Load the function, or make an instance of the class, unless this was done."""
        self._load()

    def _load(self) -> _LoadedFunction:
        with self._loading:
            self._loaded = self._loaded or self._load_present()
            return self._loaded

    def _load_present(self) -> _LoadedFunction:
        fence = CodeVersionFence(self._records)
        program, data = self._wait(fence.function)
        if os.environ.get(PROGRAM_VARIABLE, program) != program:
            raise CannotRun("the function has changed, and gets other workers")
        try:
            references = _references_of(data)  # first: another Ray reuses the ids of objects
            code = load_function(data)
            function = _instance_of(code) if is_callable_class(code) else code
            return _LoadedFunction(function, fence, references, load_retry_on(data))
        except PythonMismatch as error:
            raise CannotRun(f"{error}: call map again") from error
        except BaseException as error:  # the user's code may raise anything
            if isinstance(error, CannotRun) or _is_worker_exit(error):
                raise
            raise CannotRun(f"the function cannot be loaded: {error!r}") from error

    def _given_up(self, reason: str) -> _LoadedFunction:
        """What stands in for the function with a unit that kills its workers."""

        def fail(_: Any) -> None:
            raise UnitFailed(f"its workers died too often; the last one: {reason}")

        return _LoadedFunction(fail, CodeVersionFence(self._records), [], ())

    async def _begin(self, run: Run) -> tuple[PageState, int, list[bytes]]:
        """The state of the page, and the inputs from the first unit of the run on."""
        first, end = lowest_bits(run.units, 1).bit_length() - 1, run.units.bit_length()
        first, end = run.page * PAGE + first, run.page * PAGE + end
        page, inputs = await asyncio.gather(
            self._records.page(run.page), self._records.inputs(first, end)
        )
        return page, first, inputs

    async def _store(
        self, loaded: _LoadedFunction, page: int, before: PageState, change: StoreResults
    ) -> tuple[bool, PageState]:
        try:
            return await loaded.fence.store(page, before, change)
        except OutcomeUnknown:  # the page shows whether it was stored
            return False, await self._records.page(page)
        except CodeChanged as error:  # the next run loads the present function
            if self._loaded is loaded:
                self._loaded = None
            raise CannotRun(str(error)) from None

    def _answer(
        self, loaded: _LoadedFunction, packed: bytes | None, definitions: Definitions
    ) -> tuple[UnitResult, bool]:
        """Run a unit with this input; returns its answer, and whether no attempt can follow."""
        failed, is_final = False, True
        try:
            result = loaded.function(None if packed is None else self._input(packed))
            if inspect.iscoroutine(result):
                result = self._loop.run(result)
            data = dumps(result, definitions)
        except BaseException as error:  # the user's code may raise anything
            if isinstance(error, CannotRun) or _is_worker_exit(error):
                raise
            data, failed = encode_failure(error), True
            is_final = not isinstance(error, loaded.retry_on)
        inline = self._records.inline(data)
        return UnitResult(
            inline or self._wait(partial(self._records.put_long, data)), failed
        ), is_final

    def _input(self, packed: bytes) -> Any:
        data = inlined_value(packed)
        if data is None:
            data = self._wait(partial(self._records.long, packed))
        try:
            return loads(data)
        except PythonMismatch as error:
            raise CannotRun(f"an input cannot be loaded: {error}: call map again") from error
        except ImportError as error:
            raise CannotRun(f"an input cannot be loaded: {error}") from error

    def _wait(self, call: Callable[[], Awaitable[T]]) -> T:
        return self._client.run(lambda _: retry_while_full(call))


def _instance_of(kind: Callable[[], Any]) -> Any:
    """An instance of the user's class; raises InitFailed."""
    try:
        return kind()
    except BaseException as error:  # the user's code may raise anything
        if _is_worker_exit(error):
            raise
        raise InitFailed(repr(error)[:REASON_CHARS], encode_failure(error)) from error


def _references_of(function: bytes) -> list[Any]:
    """The references that a stored function holds; raises CannotRun if one is lost."""
    try:
        references = load_references(function)
    except PythonMismatch:
        raise
    except Exception as error:  # Ray has no common class for the handles of an earlier Ray
        raise CannotRun(
            "the function holds a handle of a Ray that has ended: call map again"
        ) from error
    _check_references(references, ACTOR_S)
    return references


def _check_references(references: list[Any], wait_s: float = 0.0) -> None:
    if lost := describe_lost_reference(references, wait_s=wait_s):
        raise CannotRun(f"the function holds {lost}: call map again")


def _is_worker_exit(error: BaseException) -> bool:
    """Whether Ray has raised this, to end the process. A user's `sys.exit()` does not."""
    return isinstance(error, SystemExit) and hasattr(error, "ray_terminate_msg")


async def retry_while_full(call: Callable[[], Awaitable[T]]) -> T:
    """Repeat `call` until the cluster answers and has room: units must not run again for that."""
    while True:
        try:
            return await retry_until_served(call)
        except NoRoom as error:
            log.warning("event=answers-wait reason=%s", error)
            await asyncio.sleep(DISK_FULL_RETRY_S)
