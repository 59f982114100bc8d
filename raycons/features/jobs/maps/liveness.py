"""Whether the results still come that a program waits for."""

import logging
from collections.abc import Awaitable, Callable

from raycons.errors import JobCancelled, JobPaused
from raycons.features.jobs.maps.progress import progress_of
from raycons.features.jobs.maps.storage.outcomes import decode_failure
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec, inputs_replaced_error

log = logging.getLogger(__name__)

OnSpec = Callable[[BatchSpec], Awaitable[None]]


class LivenessCheck:
    """Checks whether the results of some inputs can still come."""

    def __init__(
        self, records: BatchRecords, selection: UnitSelection, on_spec: OnSpec | None = None
    ) -> None:
        """`on_spec` gets the present spec at each check."""
        self._on_spec = on_spec
        self._records = records
        self.selection = selection  # which grows while the batch is open
        self._known = b""  # a selection that has all inputs without a result
        self._blocked_reason = ""  # that was logged

    async def check(self) -> None:
        """Raise JobDeleted, JobCancelled, JobPaused or InputsReplaced if no result comes.

        Logs why no unit can run, if there is a reason.
        """
        _, spec = await self._records.read_spec()
        if spec.selection != self._known and not spec.has_rows:  # whose handles follow each start
            await self._check_spec(spec)
        if spec.is_stopped and (
            spec.is_open or await self._missing() or await self._records.rows.awaits_last_step(spec)
        ):
            await check_not_stopped(self._records, spec)
        if self._on_spec is not None:
            await self._on_spec(spec)
        progress = await progress_of(self._records, self.selection, is_reading=spec.is_open)
        blocked_reason = progress.trouble
        if blocked_reason and blocked_reason != self._blocked_reason:
            log.warning("raycons: job %r is waiting: %s", spec.name, blocked_reason)
        self._blocked_reason = blocked_reason

    async def _check_spec(self, spec: BatchSpec) -> None:
        present = await self._records.selection(spec)
        if any(units & ~present.pages[page] for page, units in (await self._missing()).items()):
            raise inputs_replaced_error(spec)
        self._known = spec.selection

    async def _missing(self) -> dict[int, int]:
        """The sets of the inputs' units without a result, by page."""
        return await self._records.results.missing(self.selection)


async def check_not_stopped(records: BatchRecords, spec: BatchSpec) -> None:
    """Raise JobCancelled or JobPaused if no unit may run."""
    if spec.is_cancelled:
        raise JobCancelled(
            f"job {spec.name!r} was cancelled: call retry() or rerun map() to resume"
        )
    if spec.paused:
        failure = await records.pause_failure(spec.paused)
        cause = decode_failure(failure) if failure else None
        raise JobPaused(f"job {spec.name!r} is paused: {spec.paused}") from cause
