"""The run and the running unit of a batch with an `output`, for the function of `map_batches`.

Such a unit has many rows, and makes many calls of the user's function. So it finds the row that is
to blame for a death by itself, and it writes outside the cluster, for which it needs a fence.
The function gets a whole run, so that it can overlap the units.
"""

import asyncio
import contextvars
import math
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

from msgspec.structs import replace

from raycons.features.jobs.maps.core.blame import DeathCause
from raycons.features.jobs.maps.core.execution import Call
from raycons.features.jobs.maps.core.planner import RunReport
from raycons.features.jobs.maps.core.retries import RetryCounts, count_retries
from raycons.features.jobs.maps.core.streaks import Streak
from raycons.features.jobs.maps.provenance import CodeVersion
from raycons.features.jobs.maps.running.checkpoints import Unit, running
from raycons.features.jobs.maps.running.lanes import ConcurrentCalls
from raycons.features.jobs.maps.running.monitor import retry_while_full
from raycons.features.jobs.maps.storage.plans import read_plan
from raycons.features.jobs.maps.storage.row_records import UnitRows

ERROR_CHARS = 1000


class Superseded(Exception):
    """The batch no longer wants a result from this run."""


class RowFunction(ABC):
    """The function of a batch whose units have many rows."""

    @abstractmethod
    def __call__(self, run: RowRun) -> None:
        """Start or give back each unit of the run, and wait for those that were started."""


class RowRun(ConcurrentCalls):
    """The units of one run, each of which gets a thread."""

    def run(self) -> RunReport:
        self._function.call(self)
        self._monitor.wake()
        return self._monitor.outcome.result()

    @property
    def streak(self) -> Streak:
        """That of the run, which all its units share."""
        assert self._monitor.checkpoints.streak is not None
        return self._monitor.checkpoints.streak

    @property
    def lock(self) -> AbstractContextManager[object]:
        """Guards the streak. Its holder must not block."""
        return self._monitor.lock

    @property
    def has_failed(self) -> bool:
        """Whether the run has ended with an error, so that it stores no more results."""
        return self._monitor.outcome.done()

    def next_input(self) -> Any:
        """Return the input of the unit that `start` would begin; None if no unit waits."""
        with self.lock:
            offset = self._execution.next_offset
        return None if offset is None else self._input_at(offset)

    def start(self, work: Callable[[], None], on_end: Callable[[], None]) -> bool:
        """Run `work` as the next unit, in a new thread. Returns False if no unit waits any more."""
        context = contextvars.copy_context()
        if (call := context.run(self._next_call)) is not None:
            arguments = self._work, call, work, on_end
            threading.Thread(None, context.run, "raycons-shard", arguments, daemon=True).start()
        return call is not None

    def give_back(self) -> None:
        """Leave the units that have not started to other runs."""
        with self.lock:
            self._execution.give_back(time.monotonic())

    def follow_limit(self) -> float:
        """Give back the units beyond the scheduler's limit, and return it."""
        checkpoints = self._monitor.checkpoints
        if checkpoints.run.units.bit_count() == 1:
            return math.inf
        limit = self._client.run(lambda _: retry_while_full(checkpoints.records.runs.limit))
        if self.streak.health.id.node in limit.draining:
            self.give_back()
            return 1  # also recalls a shard that is only prefetched
        if limit.units:
            with self.lock:
                self._execution.limit(limit.units)
        return limit.units or math.inf

    def _work(self, call: Call, work: Callable[[], None], on_end: Callable[[], None]) -> None:
        try:
            work()
            self._returned(call, None)
        except BaseException as error:  # noqa: BLE001  it is the unit's result, or ends the run
            self._raised(call, error)
        finally:
            self._monitor.wake()
            on_end()


class RowUnit(Unit):
    """The unit that runs. Its methods block, and work in any thread."""

    @classmethod
    def current(cls) -> RowUnit:
        """The unit that has called this."""
        found = running.get()
        assert found is not None
        client, checkpoints, (offset,) = found
        return cls(client, checkpoints, offset)

    @property
    def run(self) -> int:
        """The number of its run, which is greater than that of any earlier one."""
        return self._checkpoints.run.number

    @property
    def version(self) -> CodeVersion:
        """That of the function which this worker has loaded."""
        return self._checkpoints.fence.version

    @property
    def retry(self) -> str:
        """Identifies the last `retry` of the batch, among those of all batches; "": none."""
        retried = self._checkpoints.spec.retried
        return f"{self._checkpoints.records.id}/{retried}" if retried else ""

    @property
    def group_retries(self) -> tuple[tuple[str, str], ...]:
        """The groups of errors with a later `retry` of their own, each with what identifies it."""
        id, retried = self._checkpoints.records.id, self._checkpoints.spec.retried_groups
        return (*((group, f"{id}/{revision}") for group, revision in retried),)

    @property
    def max_failed(self) -> int:
        return self._checkpoints.spec.max_failed

    @property
    def streak(self) -> Streak:
        """That of its run, for the calls of the user's function."""
        assert self._checkpoints.streak is not None
        return self._checkpoints.streak

    def last_death(self) -> tuple[int, DeathCause, str] | None:
        """The run, the cause and the reason of the last death that was certainly this unit's."""
        shared = self._checkpoints
        if shared.history is None:  # each such death was stored before the run began
            shared.history = self._wait(partial(read_plan, shared.records, shared.run.page)).history
        return shared.history.last_deaths.get(self._offset)

    def count(self, rows: UnitRows) -> None:
        """Report its rows so far."""
        rows = replace(
            rows,
            tried_in=self._checkpoints.spec.tries,
            error=rows.error[-ERROR_CHARS:],
            run=str(self.run),
            run_s=time.monotonic() - self._checkpoints.began_at,
        )
        if rows.is_last and not rows.failed:  # no pause depends on it
            self._checkpoints.last_rows[self._unit] = rows
        else:
            self._wait(partial(self._checkpoints.records.rows.put, self._unit, rows))

    def count_as_lost(self, share: float, error: str) -> None:
        """If this error ends the unit, count this share of the batch's rows as failed."""
        spec = self._checkpoints.spec
        failed = max(round(share * spec.rows.total), 1)
        count_retries(failures := RetryCounts(), error, failed)
        rows = UnitRows(0, failed, True, spec.tries, run=str(self.run), failures=failures)
        self._checkpoints.last_rows[self._unit] = rows

    def fence(self, *, has_failures: bool) -> None:
        """Raise Superseded unless the unit is selected, has no result, and this is its last run.

        `save` is no such fence: it returns in silence when it is late. Raises CannotRun if the
        function has lost an object or an actor, which may have caused its failures.
        """
        if not self._wait(partial(self._is_wanted, has_failures)):
            raise Superseded(f"unit {self._unit} has another run, or needs none")

    async def _is_wanted(self, has_failures: bool) -> bool:
        await self._checkpoints.check(has_failures)
        records, run = self._checkpoints.records, self._checkpoints.run
        plan, page, spec = await asyncio.gather(
            read_plan(records, run.page), records.results.page(run.page), records.read_full_spec()
        )
        units = sum(each.units for each in plan.runs if each.number == run.number)
        units &= (await records.scheduled(spec)).units_in(run.page) & ~page.bitmap.recorded
        return bool(units >> self._offset & 1)

    def _wait[T](self, call: Callable[[], Awaitable[T]]) -> T:
        return self._client.run(lambda _: retry_while_full(call))
