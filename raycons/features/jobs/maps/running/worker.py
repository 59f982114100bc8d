"""Carries out runs: reads their inputs, calls the function, and stores the results.

`lanes` makes the calls. `monitor` does all else in another thread, so that it never waits for one.
"""

import asyncio
import os
import secrets
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from raycons.errors import PythonMismatch, UnitFailed
from raycons.features.jobs.maps.code.functions import (
    PROGRAM_VARIABLE,
    FunctionParts,
    decode_parts,
    load_function,
)
from raycons.features.jobs.maps.code.references import describe_lost_reference
from raycons.features.jobs.maps.core.bitmaps import PAGE, lowest_bits
from raycons.features.jobs.maps.core.execution import RunExecution
from raycons.features.jobs.maps.core.planner import Run, RunReport
from raycons.features.jobs.maps.core.runs import OVERDUE
from raycons.features.jobs.maps.core.streaks import Streak, WorkerHealth, WorkerId
from raycons.features.jobs.maps.provenance import CodeChanged, CodeVersionFence
from raycons.features.jobs.maps.running.checkpoints import Checkpoints
from raycons.features.jobs.maps.running.lanes import CallExecutors, ConcurrentCalls, UserFunction
from raycons.features.jobs.maps.running.monitor import Monitor, retry_while_full
from raycons.features.jobs.maps.running.row_unit import RowFunction, RowRun
from raycons.features.jobs.maps.running.watchdog import Watchdog
from raycons.features.jobs.maps.storage.outcomes import encode_failure
from raycons.features.jobs.maps.storage.records import BatchRecords, inlined_value
from raycons.features.user_functions.deadlines import timeout_error
from raycons.features.user_functions.kinds import instance_of, is_callable_class
from raycons.features.user_functions.loops import SharedEventLoop
from raycons.features.user_functions.script import Script
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.pickles import loads
from raycons.util import thread_locks
from raycons.util.masking import masked

REASON_CHARS = 500  # of an error that becomes a part of the batch's spec
ACTOR_S = 1.0  # a call of a dead actor fails sooner, if another call of this process has failed


class CannotRun(Exception):
    """This process cannot load the function or its inputs, for which no unit is to blame."""

    def __init__(self, reason: str, *details: object) -> None:
        super().__init__(masked(reason), *details)


class InitFailed(CannotRun):
    """The user's class has raised. The arguments are the error in words, and `encode_failure`."""

    def __str__(self) -> str:
        return f"its class cannot be instantiated: {self.args[0]}"


class _LoadedFunction(NamedTuple):
    """The function of a batch, in this process."""

    function: UserFunction
    fence: CodeVersionFence
    references: list[Any]  # of Ray, which the function holds
    script: Script | None = None


class BatchWorker:
    """The part of one process in a batch.

    It raises CannotRun, and JobDeleted as soon as the batch is deleted. Several threads can
    carry out runs.
    """

    def __init__(self, client: BlockingClient, id: str, code: int = 0, node: str = "") -> None:
        """`code` is the `BatchSpec.code` for which the scheduler has planned its runs."""
        self._client = client
        self._code = code
        self._health = WorkerHealth(WorkerId(node, os.getpid(), secrets.token_hex(8)))

        async def opened(client: AsyncClient) -> BatchRecords:
            return BatchRecords(client, id)

        self._records = client.run(opened)
        self._loaded: _LoadedFunction | None = None
        self._loading = thread_locks.Lock()
        self._loop = SharedEventLoop()
        self._executors: CallExecutors | None = None
        self._watchdog = Watchdog()

    def execute(self, run: Run) -> RunReport:
        """Run units until all of `run` have a result, or its time is over."""
        loaded = self._poison_stand_in(run.given_up) if run.given_up else self.load()
        _check_references(loaded.references)
        if loaded.script is not None:
            loaded.script.install()
        monitor, executors, inputs = self._wait(partial(self._begin, run, loaded))
        # To load the input may be what kills the workers.
        input_at = (lambda _: None) if run.given_up else partial(self._input, inputs)
        calls = RowRun if isinstance(loaded.function.call, RowFunction) else ConcurrentCalls
        try:
            return calls(self._client, executors, monitor, loaded.function, input_at).run()
        except CodeChanged as error:  # the next run loads the present function
            if self._loaded is loaded:
                self._loaded = None
            raise CannotRun(str(error)) from None
        finally:
            if not monitor.outcome.done():
                monitor.fail(CannotRun("the worker was interrupted"))

    def load(self) -> _LoadedFunction:
        """Load the function, or make an instance of the class, unless this was done."""
        with self._loading:
            self._loaded = self._loaded or self._load_current()
            return self._loaded

    def _load_current(self) -> _LoadedFunction:
        fence = CodeVersionFence(self._records)
        program, data = self._wait(fence.function)
        if os.environ.get(PROGRAM_VARIABLE, program) != program:
            raise CannotRun("the function has changed, so its workers are being replaced")
        try:
            parts = decode_parts(data)
            references = _references_of(parts)  # first: another Ray reuses the ids of objects
            code = load_function(data)
            script = Script(code, partial(load_function, data))
            script.install()
            call = _instance_of(code, self._loop) if is_callable_class(code) else code
            retry_on = loads(parts.retry_on) if parts.retry_on else (BaseException,)
            user = UserFunction(call, parts.takes_lists, retry_on, _is_fatal, parts.takes_several)
            return _LoadedFunction(user, fence, references, script)
        except PythonMismatch as error:
            raise CannotRun(f"{error}: call map again") from error
        except BaseException as error:  # the user's code may raise anything
            if _is_fatal(error):
                raise
            raise CannotRun(f"the function cannot be loaded: {error!r}") from None

    def _poison_stand_in(self, reason: str) -> _LoadedFunction:
        """What stands in for the function with a unit that kills its workers."""
        fence = CodeVersionFence(self._records)
        self._wait(fence.function)
        _, spec = self._wait(self._records.read_spec)
        if spec.code != self._code:  # the deaths were those of other code
            raise CannotRun("the function has changed")

        def fail(_: Any) -> None:
            if reason == OVERDUE:
                raise TimeoutError(
                    f"{timeout_error(spec.at_most_s)}, in a call that held Python's GIL"
                )
            raise UnitFailed(f"its workers died too often; the last one: {reason}")

        return _LoadedFunction(UserFunction(fail, False, (), _is_fatal), fence, [])

    async def _begin(
        self, run: Run, loaded: _LoadedFunction
    ) -> tuple[Monitor, CallExecutors, dict[int, bytes]]:
        """Start the monitor of a run; also returns the inputs, by their offsets in the page."""
        await self._watchdog.wait_if_ending()
        records, began_at = self._records, time.monotonic()
        offset = lowest_bits(run.units, 1).bit_length() - 1
        first, end = run.page * PAGE + offset, run.page * PAGE + run.units.bit_length()
        page, inputs, saved, (_, spec) = await asyncio.gather(
            records.results.page(run.page),
            records.inputs.between(first, end),
            records.checkpoints.units(first, end),
            records.read_spec(),
        )
        batch_size = (spec.batch_size or 1) if loaded.function.takes_lists else 0
        spec = replace(spec, batch_size=batch_size)
        if self._executors is None or self._executors.concurrency != spec.concurrency:
            self._executors = CallExecutors(spec.concurrency, self._loop)
        streak = Streak(run.guidance, self._health) if run.guidance else None
        execution = RunExecution(
            run,
            page.bitmap,
            spec.run_options,
            now=time.monotonic(),
            record_bytes=records.record_bytes,
            streak=streak,
        )
        check = partial(_check_before_storing, loaded.references)
        checkpoints = Checkpoints(records, run, spec, loaded.fence, saved, check, streak)
        monitor = Monitor(execution, page, checkpoints, self._watchdog.look)
        self._watchdog.monitors.add(monitor)
        if spec.at_most_s:  # the scheduler times a run from its first status on
            await monitor.report()
        monitor.start(began_at)
        return monitor, self._executors, dict(enumerate(inputs, offset))

    def _input(self, inputs: dict[int, bytes], offset: int) -> Any:
        packed = inputs[offset]
        data = inlined_value(packed)
        if data is None:
            data = self._wait(partial(self._records.get_large, packed))
        try:
            return loads(data)
        except PythonMismatch as error:
            raise CannotRun(f"an input cannot be loaded: {error}: call map again") from error
        except ImportError as error:
            raise CannotRun(f"an input cannot be loaded: {error}") from error

    def _wait[T](self, call: Callable[[], Awaitable[T]]) -> T:
        return self._client.run(lambda _: retry_while_full(call))


def _instance_of(kind: Any, loop: SharedEventLoop) -> Any:
    """An instance of the user's class; raises InitFailed."""
    try:
        return instance_of(kind, loop)
    except BaseException as error:  # the user's code may raise anything
        if is_worker_exit(error):
            raise
        raise InitFailed(masked(repr(error))[:REASON_CHARS], encode_failure(error)) from None


def _references_of(parts: FunctionParts) -> list[Any]:
    """The references that a stored function holds; raises CannotRun if one is lost."""
    try:
        references: list[Any] = loads(parts.references) if parts.references else []
    except PythonMismatch:
        raise
    except Exception as error:  # Ray has no common class for the handles of an earlier Ray
        raise CannotRun(
            "the function holds a handle from a Ray cluster that has stopped: call map again"
        ) from error
    _check_references(references, ACTOR_S)
    return references


def _check_references(references: list[Any], wait_s: float = 0.0) -> None:
    if lost := describe_lost_reference(references, wait_s=wait_s):
        raise CannotRun(f"the function holds {lost}: call map again")


async def _check_before_storing(references: list[Any], has_failures: bool) -> None:
    if references:
        await asyncio.to_thread(_check_references, references, ACTOR_S if has_failures else 0.0)


def _is_fatal(error: BaseException) -> bool:
    """Whether an error is the worker's, and no unit's."""
    return isinstance(error, CannotRun) or is_worker_exit(error)


def is_worker_exit(error: BaseException) -> bool:
    """Whether Ray has raised this, to end the process. A user's `sys.exit()` does not."""
    return isinstance(error, SystemExit) and hasattr(error, "ray_terminate_msg")
