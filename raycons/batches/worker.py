"""Carries out runs: reads their inputs, calls the function, and stores the answers."""

from __future__ import annotations

import asyncio
import inspect
import logging
import os
import time
import weakref
from collections.abc import Awaitable, Callable
from functools import cached_property, partial
from typing import Any, TypeVar

from raycons.batches.answers import encode_failure
from raycons.batches.execution import Answer, Execute, Execution, Store
from raycons.batches.functions import PROGRAM_VARIABLE, load_function, makes_function
from raycons.batches.planner import Report, Run
from raycons.batches.records import BatchRecords, PageState, inlined
from raycons.batches.unitsets import PAGE, lowest
from raycons.client.blocking import BlockingClient
from raycons.client.patience import served
from raycons.client.pickles import Definitions, dumps, loads
from raycons.client.shell import AsyncClient
from raycons.errors import NoRoom, OutcomeUnknown, UnitFailed

log = logging.getLogger(__name__)

T = TypeVar("T")

NO_ROOM_S = 1.0  # before answers are sent again to members whose disks were full


class CannotRun(Exception):
    """This process cannot load the function or its inputs, for which no unit is to blame."""


class Worker:
    """The part of one process in a batch.

    It raises CannotRun, and Deleted as soon as the batch is deleted.
    """

    def __init__(self, client: BlockingClient, id: str, *, attempts: int) -> None:
        self._client = client
        self._attempts = attempts

        async def opened(client: AsyncClient) -> BatchRecords:
            return BatchRecords(client, id)

        self._records = client.run(opened)
        self._function: Callable[[Any], Any] | None = None
        self._definitions: Definitions = {}  # of the classes of this run's results

    def carry_out(self, run: Run) -> Report:
        """Run units until all of `run` have an answer, or its time is over."""
        if not run.given_up:
            self.load()
        self._definitions = {}
        began_at = time.monotonic()
        page, first, inputs = self._wait(partial(self._begin, run))
        execution = Execution(
            run,
            page.coverage,
            attempts=self._attempts,
            now=began_at,
            record_bytes=self._records.record_bytes,
        )
        while True:
            match execution.next_step(time.monotonic()):
                case Execute(unit):
                    execution.answered(self._answer(run, inputs[unit - first]), time.monotonic())
                case Store() as change:
                    stored, page = self._wait(partial(self._store, run.page, page, change))
                    if stored:
                        execution.stored(change, time.monotonic())
                    else:
                        execution.refused(page.coverage)
                case Report() as report:
                    return report

    def load(self) -> None:
        """Load the function, or make an instance of the class, unless this was done."""
        if self._function is not None:
            return
        program, data = self._wait(self._records.function)
        if os.environ.get(PROGRAM_VARIABLE, program) != program:
            raise CannotRun("the function has changed, and gets other workers")
        try:
            function = load_function(data)
            self._function = function() if makes_function(function) else function
        except BaseException as error:  # the user's code may raise anything
            if _ends_worker(error):
                raise
            raise CannotRun(f"the function cannot be loaded: {error!r}") from error

    async def _begin(self, run: Run) -> tuple[PageState, int, list[bytes]]:
        """The state of the page, and the inputs from the first unit of the run on."""
        first, end = lowest(run.units, 1).bit_length() - 1, run.units.bit_length()
        first, end = run.page * PAGE + first, run.page * PAGE + end
        page, inputs = await asyncio.gather(
            self._records.page(run.page), self._records.inputs(first, end)
        )
        return page, first, inputs

    async def _store(self, page: int, before: PageState, change: Store) -> tuple[bool, PageState]:
        try:
            return await self._records.store(page, before, change)
        except OutcomeUnknown:  # the page shows whether it was stored
            return False, await self._records.page(page)

    def _answer(self, run: Run, packed: bytes) -> Answer:
        """Run a unit with this input."""
        failed = False
        try:
            if run.given_up:
                raise UnitFailed(f"its workers died again and again; the last one: {run.given_up}")
            data = dumps(self._call(self._input(packed)), self._definitions)
        except BaseException as error:  # the user's code may raise anything
            if isinstance(error, CannotRun) or _ends_worker(error):
                raise
            data, failed = encode_failure(error), True
        inline = self._records.inline(data)
        return Answer(inline or self._wait(partial(self._records.put_long, data)), failed)

    def _call(self, value: Any) -> Any:
        assert self._function is not None
        result = self._function(value)
        return self._loop.run_until_complete(result) if inspect.iscoroutine(result) else result

    @cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        """For all units of an `async def`: an instance may keep what belongs to a loop."""
        loop = asyncio.new_event_loop()
        weakref.finalize(self, loop.close)
        return loop

    def _input(self, packed: bytes) -> Any:
        data = inlined(packed)
        if data is None:
            data = self._wait(partial(self._records.long, packed))
        try:
            return loads(data)
        except ImportError as error:
            raise CannotRun(f"an input cannot be loaded: {error}") from error

    def _wait(self, call: Callable[[], Awaitable[T]]) -> T:
        return self._client.run(lambda _: with_room(call))


def _ends_worker(error: BaseException) -> bool:
    """Whether Ray has raised this, to end the process. A user's `sys.exit()` does not."""
    return isinstance(error, SystemExit) and hasattr(error, "ray_terminate_msg")


async def with_room(call: Callable[[], Awaitable[T]]) -> T:
    """Repeat `call` until the cluster answers and has room: units must not run again for that."""
    while True:
        try:
            return await served(call)
        except NoRoom as error:
            log.warning("event=answers-wait reason=%s", error)
            await asyncio.sleep(NO_ROOM_S)
