"""The running unit of a batch with an `output`, for the function that `map_batches` gives it.

Such a unit has many rows, and makes many calls of the user's function. So it finds the row that is
to blame for a death by itself, and it writes outside the cluster, for which it needs a fence.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial

from msgspec.structs import replace

from raycons.features.jobs.maps.core.blame import DeathCause
from raycons.features.jobs.maps.core.retries import RetryCounts, count_retries
from raycons.features.jobs.maps.core.streaks import Streak
from raycons.features.jobs.maps.provenance import CodeVersion
from raycons.features.jobs.maps.running.checkpoints import Unit, running
from raycons.features.jobs.maps.running.monitor import retry_while_full
from raycons.features.jobs.maps.storage.plans import read_plan
from raycons.features.jobs.maps.storage.row_records import UnitRows

ERROR_CHARS = 1000


class Superseded(Exception):
    """The batch no longer wants a result from this run."""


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
