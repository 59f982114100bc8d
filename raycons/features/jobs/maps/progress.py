"""How far a batch is, and how fast it runs. Progress is what is recorded, not what was begun."""

import asyncio
import inspect
from collections import deque
from typing import Any, NamedTuple, Self

from raycons.errors import PythonMismatch
from raycons.features.jobs.maps.provenance import check_stored_python
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.row_records import RowTotals
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.jobs.maps.summing import count_results
from raycons.util.error_groups import ErrorGroup

# The rate is that of the last seconds, or of the last runs if these took longer.
RECENT_S = 20.0
RECENT_RUNS = 32

NO_WAITER = "it has detached=False, and no program is waiting for it: rerun map() to resume"
NO_READER = "its program exited before reading all inputs: rerun map() to resume"


class _ProgressFields(NamedTuple):
    """The fields of `Progress` as a tuple, whose length programs and pickles rely on."""

    done: int  # units with a result
    failed: int
    total: int
    per_second: float = 0.0  # units, lately; 0: none
    left_s: float | None = None  # the remaining time at this rate; None: unknown
    trouble: str = ""  # why no unit can run or succeed, such as a missing module; "": they can
    cancelled: bool = False  # before its end


class Progress(_ProgressFields):
    """The progress of a job.

    It unpacks as the seven fields from `done` to `cancelled`. Access the others by name.

    >>> progress = Progress(1, 0, 2, reading=True)._replace(done=2)
    >>> len(progress), progress._asdict()["reading"], progress == Progress(2, 0, 2)
    (7, True, False)
    """

    # A further field is one more line here. It needs a default, which older pickles get.
    reading: bool = False  # whether more inputs will follow the `total` so far
    straggler: str = ""  # names a unit that has run far longer than most took; "": there is none
    output: str = ""  # the folder of a `map_batches`, whose counts and rate are of input rows
    estimated: bool = False  # whether the `total` is a guess, as for the rows of text files
    finishing: bool = False  # all rows are counted, and the output is not yet complete
    retries: int = 0  # attempts of the last minute that will be tried again; RetryAfter is one
    retry_errors: tuple[ErrorGroup, ...] = ()  # of these attempts, the most frequent first

    def __new__(cls, *values: Any, **named: Any) -> Self:
        """Takes the fields in their order, or by name."""
        fields = _SIGNATURE.bind(*values, **named).arguments
        # Only what differs from the default is stored: releases without a field load such pickles.
        outside = {name: fields.pop(name) for name in _OUTSIDE if name in fields}
        self = super().__new__(cls, **fields)
        vars(self).update({name: it for name, it in outside.items() if it != _OUTSIDE[name]})
        return self

    @property
    def finished(self) -> bool:
        """Whether every unit has either succeeded or failed."""
        is_open = self.reading or self.estimated or self.finishing
        return self.done + self.failed == self.total and not is_open

    def _asdict(self) -> dict[str, Any]:
        return {name: getattr(self, name) for name in _SIGNATURE.parameters}

    def _replace(self, **changes: Any) -> Self:
        if unknown := [name for name in changes if name not in _SIGNATURE.parameters]:
            raise ValueError(f"Progress has no field {unknown[0]!r}")
        return type(self)(**self._asdict() | changes)

    def __repr__(self) -> str:
        fields = ", ".join(f"{name}={value!r}" for name, value in self._asdict().items())
        return f"{type(self).__name__}({fields})"

    def __eq__(self, other: object) -> bool:
        if isinstance(other, Progress):
            return self._asdict() == other._asdict()
        return super().__eq__(other)

    __replace__ = _replace  # for `copy.replace`
    __ne__ = object.__ne__  # that of a tuple does not ask `__eq__`
    __hash__ = _ProgressFields.__hash__


_OUTSIDE = {name: getattr(Progress, name) for name in inspect.get_annotations(Progress)}
_SIGNATURE = inspect.Signature(
    [
        inspect.Parameter(
            name,
            inspect.Parameter.POSITIONAL_OR_KEYWORD,
            default=(_ProgressFields._field_defaults | _OUTSIDE).get(name, inspect.Parameter.empty),
        )
        for name in (*_ProgressFields._fields, *_OUTSIDE)
    ]
)
Progress.__signature__ = _SIGNATURE  # type: ignore[attr-defined]  # for `help`


def while_reading(progress: Progress) -> Progress:
    """The progress of the first inputs, after which others follow."""
    return progress._replace(left_s=None, reading=True)


async def progress_of(
    records: BatchRecords, selection: UnitSelection, *, is_reading: bool = False
) -> Progress:
    """The progress of the selected units, which may be only the first ones; raises JobDeleted."""
    progress = await _progress_of(records, selection)
    if not is_reading:
        return progress
    if progress.finished and not await records.has_reader():
        _, spec = await records.read_spec()  # last: a reader seals it, and then leaves
        if spec.is_open:
            progress = progress._replace(trouble=NO_READER, cancelled=spec.is_cancelled)
    return while_reading(progress)


async def _needs_rerun(records: BatchRecords) -> str:
    """Why the workers will refuse the function; they report that only after they have started."""
    try:
        await check_stored_python(records)
    except PythonMismatch as error:
        return f"{error}: call map again"
    return ""


async def _progress_of(records: BatchRecords, selection: UnitSelection) -> Progress:
    results, throughput = await asyncio.gather(
        count_results(records, selection), records.throughput()
    )
    recorded, failed, spec = results.recorded, results.failed, results.spec
    counts, per_second = (
        Progress(recorded - failed, failed, selection.total),
        throughput.units_per_s,
    )
    if spec.has_rows:
        totals = await records.rows.totals(spec)
        counts, per_second = _in_rows(spec, totals), totals.per_second
    if counts.finished:
        return counts._replace(left_s=0.0)
    if spec.is_cancelled:
        return counts._replace(cancelled=True)
    blocked_reason = (
        spec.paused or await _needs_rerun(records) or throughput.blocked_reason or throughput.stall
    )
    if not (spec.is_detached or spec.paused or await records.has_waiter()):
        blocked_reason = NO_WAITER
    elif not spec.paused:
        retries = sum(each.count for each in throughput.retries)
        counts = (
            counts._replace(retries=retries, retry_errors=throughput.retries) if retries else counts
        )
    if blocked_reason:
        if spec.has_rows:  # the workers serve both kinds of job, and name only `map`
            blocked_reason = blocked_reason.replace("call map again", "call map_batches again")
        return counts._replace(trouble=blocked_reason)
    left = counts.total - counts.done - counts.failed
    left_s = left / per_second if per_second and left else None
    unit, age_s = throughput.straggler or (0, 0.0)
    if not age_s or unit not in selection:
        return counts._replace(per_second=per_second, left_s=left_s)
    # The rate says nothing about a straggler, which may run as long again.
    left_s = left_s if left_s is not None and left_s > age_s else None
    straggler = f"unit {selection.position(unit):,} has been running for {format_duration(age_s)}"
    return counts._replace(per_second=per_second, left_s=left_s, straggler=straggler)


def _in_rows(spec: BatchSpec, totals: RowTotals) -> Progress:
    done, failed, total, is_estimate = totals.counts
    finishing = done + failed == total and not (totals.has_ended or is_estimate)
    return Progress(
        done, failed, total, output=spec.output, estimated=is_estimate, finishing=finishing
    )


def format_duration(seconds: float) -> str:
    """A duration as on a clock.

    >>> format_duration(91.2), format_duration(7500)
    ('1:31', '2:05:00')
    """
    minutes, rest = divmod(round(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}:{minutes:02}:{rest:02}" if hours else f"{minutes}:{rest:02}"


class RateMeter:
    """The recent rate of a batch, whether its units take microseconds or hours.

    >>> rate_meter = RateMeter(now=0.0)
    >>> rate_meter.record(1, now=600.0)
    >>> rate_meter.record(1, now=1200.0)
    >>> 3600 * rate_meter.units_per_s(now=1440.0)
    5.0
    """

    def __init__(self, now: float) -> None:
        self._since = now
        self._runs: deque[tuple[float, int]] = deque()  # when each ended, and its units
        self._units = 0  # of them all
        self._has_started = False

    def start(self, at: float) -> None:
        """A worker was ready at this time. The rate leaves out the wait for the first one."""
        if not (self._has_started or self._runs):
            self._since, self._has_started = max(self._since, at), True

    def record(self, units: int, now: float) -> None:
        """A run has ended with so many results."""
        self._runs.append((now, units))
        self._units += units
        while len(self._runs) > RECENT_RUNS and self._runs[0][0] < now - RECENT_S:
            self._since, old = self._runs.popleft()
            self._units -= old

    def units_per_s(self, now: float) -> float:
        """The rate; it falls while no run ends."""
        return self._units / (now - self._since) if now > self._since else 0.0
