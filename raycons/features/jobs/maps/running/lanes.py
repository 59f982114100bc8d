"""Makes the calls of one run: in the run's own thread, in a pool of threads, or on an event loop.

A lane makes one call after another, until no unit of its run waits. A worker has room for
`concurrency` lanes. Those of the next run wait in line, so a slow call takes up only its own lane.
"""

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, NamedTuple

from raycons.errors import GiveUp, RetryAfter
from raycons.features.jobs.maps.core.execution import Call, UnitResult
from raycons.features.jobs.maps.core.planner import RunReport
from raycons.features.jobs.maps.core.streaks import Undecided
from raycons.features.jobs.maps.running.checkpoints import running
from raycons.features.jobs.maps.running.monitor import Monitor
from raycons.features.jobs.maps.storage.outcomes import encode_failure, type_and_message
from raycons.features.jobs.maps.storage.records import inline_value
from raycons.features.user_functions.deadlines import Deadline, current_deadline, within
from raycons.features.user_functions.failures import decisive
from raycons.features.user_functions.kinds import is_coroutine_function
from raycons.features.user_functions.lists import results_of
from raycons.features.user_functions.loops import SharedEventLoop
from raycons.features.user_functions.results import PLAIN, awaited, finished
from raycons.features.user_functions.symptoms import Symptom, storage_symptom_of, symptom_of
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.serialization.arrays import dumps_rows
from raycons.runtime.serialization.pickles import Definitions, dumps


class UserFunction(NamedTuple):
    """The user's function, as lanes call it."""

    call: Callable[..., Any]
    takes_lists: bool
    retry_on: tuple[type[BaseException], ...]
    is_fatal: Callable[[BaseException], bool]  # whether an error is the worker's, and no unit's
    takes_several: bool = False  # an input is a tuple of arguments


class CallExecutors:
    """The threads and the event loop that the runs of one worker share."""

    def __init__(self, concurrency: int, loop: SharedEventLoop) -> None:
        self.concurrency = concurrency
        self.threads = ThreadPoolExecutor(concurrency, "raycons-unit")
        self.loop = loop
        self.coroutines = asyncio.Semaphore(concurrency)


class ConcurrentCalls:
    """The calls of one run."""

    def __init__(
        self,
        client: BlockingClient,
        executors: CallExecutors,
        monitor: Monitor,
        function: UserFunction,
        input_at: Callable[[int], Any],
    ) -> None:
        """`input_at` loads the input at an offset of the page."""
        self._client = client
        self._executors = executors
        self._monitor = monitor
        self._execution = monitor.execution
        self._function = function
        self._input_at = input_at
        self._at_most_s = monitor.checkpoints.spec.at_most_s
        self._definitions: Definitions = {}  # of the classes of this run's results

    def run(self) -> RunReport:
        """Make the calls, and wait for the end of the run."""
        if is_coroutine_function(self._function.call):
            self._executors.loop.run(self._run_coroutines())
        elif self._executors.concurrency == 1:
            self._lane()  # here, where Ray knows its task and an instance was made
        else:
            lanes = [
                self._executors.threads.submit(self._lane)
                for _ in range(self._execution.concurrency)
            ]
            self._monitor.outcome.exception()
            for lane in lanes:
                lane.cancel()
        return self._monitor.outcome.result()

    async def _run_coroutines(self) -> None:
        lanes = [
            asyncio.create_task(self._async_lane()) for _ in range(self._execution.concurrency)
        ]
        with suppress(Exception):  # `run` raises it
            await asyncio.wrap_future(self._monitor.outcome)
        for lane in lanes:
            lane.cancel()
        await asyncio.wait(lanes)

    def _lane(self) -> None:
        monitor = self._monitor
        token, clock = running.set(None), current_deadline.set(None)
        try:
            while True:
                if self._execution.must_wait(time.monotonic()):
                    monitor.catch_up().result()
                if (call := self._next_call()) is None:
                    break
                try:
                    returned = self._function.call(*self._arguments(call))
                    if type(returned) not in PLAIN:
                        returned = finished(returned, self._executors.loop, call.deadline)
                    self._returned(call, returned)
                except BaseException as error:  # noqa: BLE001  the user's code may raise anything
                    self._raised(call, error)
        finally:
            running.reset(token)
            current_deadline.reset(clock)

    async def _async_lane(self) -> None:
        monitor = self._monitor
        async with self._executors.coroutines:
            while True:
                if self._execution.must_wait(time.monotonic()):
                    await asyncio.wrap_future(monitor.catch_up())
                if (call := self._next_call()) is None:
                    break
                try:
                    coroutine = self._function.call(*self._arguments(call))
                    if call.deadline is not None:
                        returned = await within(call.deadline, awaited(coroutine))
                    else:
                        returned = await awaited(coroutine)
                    self._returned(call, returned)
                except BaseException as error:  # noqa: BLE001  the user's code may raise anything
                    self._raised(call, error)

    def _next_call(self) -> Call | None:
        monitor, execution = self._monitor, self._execution
        with monitor.lock:
            if (call := execution.next_call(time.monotonic())) is not None:
                if self._at_most_s:
                    call.deadline = Deadline(self._at_most_s)
                    current_deadline.set(call.deadline)
                running.set((self._client, monitor.checkpoints, call.offsets))
                # The worker has room.
                has_news = self._executors.concurrency > 1 and not execution.has_waiting
            else:
                has_news = not execution.has_calls  # the run is over
        if has_news:
            monitor.wake()
        return call

    def _arguments(self, call: Call) -> Any:
        function = self._function
        if function.takes_lists:
            inputs = [*map(self._input_at, call.offsets)]
            return map(list, zip(*inputs, strict=True)) if function.takes_several else (inputs,)
        given = self._input_at(call.offsets[0])
        return given if function.takes_several else (given,)

    def _returned(self, call: Call, returned: Any) -> None:
        if self._function.takes_lists:
            try:
                rows = results_of(returned, len(call.offsets))
            except GiveUp as error:
                with self._monitor.lock:
                    self._execution.mismatched(call, _failure(error), time.monotonic())
                return
            if (pickles := dumps_rows(returned, inline_value(b""))) is not None:
                results = [*map(UnitResult, pickles)]
            else:
                results = [*map(self._encoded, rows)]
        else:
            results = [self._encoded(returned)]
        with self._monitor.lock:
            self._execution.returned(call, results, time.monotonic())

    def _encoded(self, result: Any) -> UnitResult:
        return UnitResult(inline_value(dumps(result, self._definitions)))

    def _raised(self, call: Call, error: BaseException) -> None:
        error = decisive(error)
        if self._function.is_fatal(error):
            self._monitor.fail(error)
        elif isinstance(error, Undecided):
            with self._monitor.lock:
                self._execution.undecided(call, time.monotonic())
        elif isinstance(error, RetryAfter):
            with self._monitor.lock:
                self._execution.postponed(call, error.seconds, time.monotonic())
        else:
            now = time.monotonic()
            is_overdue = call.deadline is not None and call.deadline.left_s(now) <= 0
            may_retry = is_overdue or isinstance(error, self._function.retry_on)
            has_rows = self._monitor.checkpoints.spec.has_rows  # then the error is not the user's
            symptom = storage_symptom_of(error) if has_rows else symptom_of(error)
            if self._monitor.checkpoints.run.given_up:  # the error is that of a stand-in
                symptom = Symptom.ROW
            elif is_overdue and symptom.is_transient and not has_rows:
                symptom = Symptom.OVERDUE
            failure, words = _failure(error, symptom), type_and_message(error)
            with self._monitor.lock:
                is_final = isinstance(error, GiveUp) or not may_retry
                self._execution.raised(
                    call, failure, now, is_final=is_final, error=words, symptom=symptom
                )


def _failure(error: BaseException, symptom: Symptom = Symptom.ROW) -> UnitResult:
    data = encode_failure(error, is_transient=symptom.is_transient)
    return UnitResult(inline_value(data), failed=True)
