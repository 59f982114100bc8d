"""Which units of a batch run now, from the statuses that their workers have stored."""

import time
from typing import Any, NamedTuple

from raycons.features.jobs.maps.core.bitmaps import PAGE, from_bytes, offsets_of
from raycons.features.jobs.maps.core.durations import Durations
from raycons.features.jobs.maps.core.runs import RunningCall, RunStatus, SilentRun
from raycons.features.jobs.maps.storage.records import BatchRecords, inlined_value
from raycons.features.jobs.maps.storage.selection import UnitSelection

# A straggler has run for so many times as long as 90 percent of the attempts that have ended.
STRAGGLER_FACTOR = 3
STRAGGLER_S = 5.0  # and at least so long


class RunningUnit(NamedTuple):
    """A unit that is currently running."""

    number: int  # in the order of the inputs, from 0
    input: Any  # an `Unreadable` if this program lacks its class
    attempt: int  # from 1
    age_s: float  # of this attempt
    host: str
    pid: int
    is_straggler: bool  # it has run far longer than most units took


def straggler_age_s(durations: Durations) -> float:
    """The age from which a unit is a straggler.

    >>> straggler_age_s(Durations()), straggler_age_s(Durations({16: 11}))  # 11 took 16 s
    (inf, 48.0)
    """
    usual_s = durations.quantile(0.9)
    return float("inf") if usual_s is None else max(STRAGGLER_FACTOR * usual_s, STRAGGLER_S)


async def running_units(
    records: BatchRecords,
    selection: UnitSelection,
    limit: int | None = None,
    *,
    skips_long: bool = False,
) -> list[RunningUnit]:
    """The oldest `limit` units that run, the oldest first.

    Their inputs are pickled. With `skips_long`, one that is stored in parts is b"".
    """
    statuses, throughput = await records.runs.statuses(), await records.throughput()
    _, spec = await records.read_spec()
    if spec.is_stopped:
        return []
    if spec.is_growing:  # new units run before they are selected
        selection = selection.joined(await records.scheduled(await records.read_full_spec()))
    for run in throughput.silent:
        number = int(run.number)
        if number not in statuses or statuses[number].has_waiting:  # else it has spoken
            statuses[number] = await _stand_in(records, run)
    calls = sorted(
        (began_at, status.page * PAGE + offset, number)
        for number, status in statuses.items()
        for offsets, began_at in status.calls
        for offset in offsets
        if selection.units_in(status.page) >> offset & 1
    )
    found, now, straggler_s = [], time.time(), straggler_age_s(throughput.durations)
    first, inputs = 0, list[bytes]()
    for began_at, unit, number in sorted(calls[:limit], key=lambda call: call[1]):
        if not first <= unit < first + len(inputs):
            first, inputs = await records.inputs.stored_with(unit)
        status, age_s = statuses[number], max(now - began_at, 0.0)
        packed = inputs[unit - first]
        pickled = inlined_value(packed) or b"" if skips_long else await records.unpack(packed)
        found.append(
            RunningUnit(
                selection.position(unit),
                pickled,
                status.tries.get(unit % PAGE, 0) + 1,
                age_s,
                status.host,
                status.pid,
                is_straggler=age_s >= straggler_s,
            )
        )
    return sorted(found, key=lambda each: -each.age_s)


async def _stand_in(records: BatchRecords, run: SilentRun) -> RunStatus:
    """A status in which all units of a silent run that have no result are running."""
    recorded = (await records.results.page(run.page)).bitmap.recorded
    call = RunningCall([*offsets_of(from_bytes(run.units) & ~recorded)], run.since)
    return RunStatus(run.page, run.host, run.pid, [call], run.tries)
