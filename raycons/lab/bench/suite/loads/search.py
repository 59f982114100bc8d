"""Searches for the highest rate that a cluster sustains, optionally within a bound on the p99.

Short runs bracket the limit: the rate doubles until a run fails, and bisection narrows the gap to
9 %. A short run can fall between two stalls, so a long run must confirm the result. If that fails,
the search steps down, with long runs only.

A busy moment of the host must not cap the result. So the upper end of the bracket must fail twice,
and once more after the confirmation. If it passes then, or if the long run had stalls that explain
the failures, the long runs step up instead.

Without a bound, up to two more short runs find the rate at which the p99 passes `STATED_P99_MS`.

All rates come from one geometric series, so that rounds and protocols have rates in common.
"""

import math
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from raycons.lab.bench.harness.workload import MAX_OPERATIONS_PER_SECOND
from raycons.lab.bench.measures import latency_measures
from raycons.lab.bench.suite.records import CONFIRMATION_FACTOR, Operations, RateStep
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.bench.suite.statistics import (
    MIN_SAMPLES,
    STATED_P99_MS,
    SUSTAINED_SHARE,
    is_sustained,
    supported,
)

FIRST_RATE = 250
MIN_RATE = 2
STEPS_PER_DOUBLING = 8
ATTEMPTS = 2  # short runs that must fail at the upper end of the bracket
USUAL_SHORT_RUNS = 12
USUAL_LONG_RUNS = 2
COUNTS = ("offered", "completed", "failed", "unanswered", "dropped")

MeasureRate = Callable[[float, float], Awaitable[Measurement]]  # takes a rate and the seconds


async def search_rates(
    measure: MeasureRate, seconds: float = 2.0, max_p99_ms: float | None = None
) -> Measurement:
    """Measure one round, with short runs of `seconds`; see `Round.steps`."""
    search = _Search(measure, seconds, max_p99_ms)
    limit = await search.confirm(await search.bracket())
    if limit is not None:
        await search.fill_curve(limit)
        if not max_p99_ms:
            await search.bisect_p99(limit)
    return search.result(limit)


class _Run(NamedTuple):
    seconds: float
    measured: Measurement


class _Search:
    """The runs so far. A position is the index of a rate in the series."""

    def __init__(self, measure: MeasureRate, seconds: float, max_p99_ms: float | None) -> None:
        self._measure = measure
        self._short_s, self._long_s = seconds, CONFIRMATION_FACTOR * seconds
        self._max_p99_ms = max_p99_ms or math.inf
        self._runs: dict[int, list[_Run]] = {}
        self._lowest = _position(MIN_RATE)
        self._highest = _position(MAX_OPERATIONS_PER_SECOND)
        if max_p99_ms:  # a long run at a lower rate would have too few samples for a p99
            self._lowest = max(self._lowest, _position(MIN_SAMPLES["p99_ms"] / self._long_s) + 1)

    async def bracket(self) -> int:
        """Return the highest position at which a short run passes, or else the lowest one."""
        low, failures = None, list[int]()
        position = max(0, self._lowest)
        while True:
            if await self._passes(position, self._short_s):
                low, failures = position, [each for each in failures if each > position]
            else:
                failures.append(position)
            high = min(failures, default=self._highest + 1)
            if low is None:
                if failures.count(self._lowest) == ATTEMPTS:
                    return self._lowest
                position = max(high - STEPS_PER_DOUBLING, self._lowest)
            elif low >= self._highest or failures.count(low + 1) == ATTEMPTS:
                return low
            elif failures:
                position = (low + high + 1) // 2
            else:
                position = min(low + STEPS_PER_DOUBLING, self._highest)

    async def confirm(self, start: int) -> int | None:
        """Return the highest position near `start` at which a long run passes, if there is one."""
        low, high = start, start + 1
        while not await self._confirms(low):  # 1, 2, 4, 8, ... steps below the start
            if low == self._lowest:
                return None
            low, high = max(low - max(1, start - low), self._lowest), low
        if low == start < self._highest and await self._may_be_too_low(start):
            while high <= self._highest and await self._confirms(high):
                low, high = high, min(2 * high - start, self._highest + 1)
        while high - low > 1:
            middle = (low + high) // 2
            low, high = (middle, high) if await self._confirms(middle) else (low, middle)
        return low

    async def fill_curve(self, limit: int) -> None:
        """Add the knee, at 84 % and 71 % of the limit, and a light load of at most a quarter."""
        light = min(*self._runs, (limit // STEPS_PER_DOUBLING - 2) * STEPS_PER_DOUBLING)
        for position in (limit - 2, limit - 4, light):
            if position >= self._lowest and position not in self._runs:
                await self._run(position, self._short_s)

    async def bisect_p99(self, limit: int) -> None:
        """Narrow the gap above the highest rate within `STATED_P99_MS` to 19 %."""

        def is_within(position: int) -> bool:
            pooled = _pool(self._runs[position])
            p99_ms = pooled.figures.get("p99_ms", math.inf)
            return p99_ms <= STATED_P99_MS and self._is_acceptable(pooled, position)

        low = max((each for each in self._runs if each <= limit and is_within(each)), default=limit)
        high = min((each for each in self._runs if low < each <= limit), default=low)
        while high - low > 2:
            middle = (low + high) // 2
            await self._run(middle, self._short_s)
            low, high = (middle, high) if is_within(middle) else (low, middle)

    def result(self, limit: int | None) -> Measurement:
        """The round, with the samples of every run."""
        pooled = {position: _pool(self._runs[position]) for position in sorted(self._runs)}
        steps = {
            position: RateStep(
                rate=_rate(position),
                figures=supported(one.figures, len(one.samples)),
                limited_by=one.limited_by,
                samples=len(one.samples),
                seconds=sum(run.seconds for run in self._runs[position]),
                confirming=self._runs[position][-1].seconds == self._long_s,
            )
            for position, one in pooled.items()
        }
        at, above = (self._lowest, self._lowest) if limit is None else (limit, limit + 1)
        return Measurement(
            figures={"operations_per_second": 0.0} if limit is None else steps[limit].figures,
            samples=np.concatenate([one.samples for one in pooled.values()]),
            nodes=pooled[at].nodes,
            limited_by=pooled.get(above, pooled[at]).limited_by,
            steps=tuple(steps.values()),
            confirmed_rate=0.0 if limit is None else _rate(limit),
            operations=_operations([*pooled.values()]),
            client_member=pooled[at].client_member,
        )

    async def _run(self, position: int, seconds: float) -> Measurement:
        measured = await self._measure(_rate(position), seconds)
        self._runs.setdefault(position, []).append(_Run(seconds, measured))
        return measured

    async def _passes(self, position: int, seconds: float) -> bool:
        return self._is_acceptable(await self._run(position, seconds), position)

    async def _confirms(self, position: int) -> bool:
        """Earlier runs at this rate count too, because the reported figures include them."""
        passed = await self._passes(position, self._long_s)
        return passed and self._is_acceptable(_pool(self._runs[position]), position)

    async def _may_be_too_low(self, confirmed: int) -> bool:
        """Whether the short runs at the next rate may have failed by chance."""
        figures = self._runs[confirmed][-1].measured.figures
        stall_s = (figures["max_ms"] - figures["p50_ms"]) / 1e3
        if stall_s > (1 - SUSTAINED_SHARE) * self._short_s:  # enough to fail a short run
            return True
        return await self._passes(confirmed + 1, self._short_s)

    def _is_acceptable(self, measured: Measurement, position: int) -> bool:
        p99_ms = measured.figures.get("p99_ms", math.inf)
        return is_sustained(measured.figures, _rate(position)) and p99_ms <= self._max_p99_ms


def _pool(runs: Sequence[_Run]) -> Measurement:
    """Combine the runs at one rate, as `RateStep` describes."""
    last = runs[-1].measured
    samples = np.concatenate([run.measured.samples for run in runs])
    figures = dict(last.figures)
    for name in figures.keys() & COUNTS:
        figures[name] = sum(run.measured.figures[name] for run in runs)
    if len(samples) > len(last.samples):
        figures |= latency_measures(samples)
    operations = _operations([run.measured for run in runs])
    return replace(last, figures=figures, samples=samples, operations=operations)


def _operations(parts: Sequence[Measurement]) -> Operations | None:
    known = [one.operations for one in parts if one.operations is not None]
    return np.concatenate(known) if known else None


def _rate(position: int) -> float:
    """A rate of the series, rounded to three digits.

    >>> [_rate(position) for position in (-8, 0, 1, 32, 33)]
    [125.0, 250.0, 273.0, 4000.0, 4360.0]
    """
    return float(f"{FIRST_RATE * 2 ** (position / STEPS_PER_DOUBLING):.3g}")


def _position(rate: float) -> int:
    """The last position whose exact rate is at most `rate`."""
    return math.floor(STEPS_PER_DOUBLING * math.log2(rate / FIRST_RATE))
