"""Finds out where each protocol's median and p99 go, in one short run after the measured rounds.

Recording the causes would slow down a measured round on Ray.
"""

from collections import Counter
from collections.abc import Iterable

import numpy as np
from msgspec.structs import replace
from rich.console import Console

from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.plan import Plan, PlannedCase
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.experiments.workload import Workload
from raycons.lab.grids.experiments import ExperimentCase
from raycons.lab.grids.measuring import MeasuredExperiment
from raycons.lab.grids.nodes import MeasuredNodes
from raycons.util.grouping import group_by

# Each percentile is the mean of the operations in a range of ranks, because one alone is erratic.
RANKS = {"p50_ms": (0.475, 0.525), "p99_ms": (0.985, 0.995)}
MIN_OPERATIONS = 300
MIN_PER_CLIENT = 3
RAY_SECONDS = 0.5  # the shortest run, and its warm-up


class ExplainedExperiment(MeasuredExperiment):
    """An experiment that records causes. It also runs the built-in protocols on Ray."""

    def _prepare(self, workload: Workload) -> None:
        super()._prepare(workload)
        workload.is_explained = True

    async def measure_breakdown(self) -> dict[str, dict[str, float]]:
        await self.place_leader()
        load, calls = self._load, self._workload.calls
        least_s = 0.0 if load.case.is_simulated else RAY_SECONDS
        if least_s:
            self._workload.value_bytes = load.value_bytes
        await self._pass(max(least_s, 2 * self._spec.expected_s))
        first, start_s = len(calls), self._backend.now
        wanted = first + max(MIN_OPERATIONS, MIN_PER_CLIENT * load.clients)
        await self._pass(max(least_s, min(load.seconds, MIN_PER_CLIENT * self._spec.expected_s)))
        await self._pass(load.seconds, lambda: len(calls) >= wanted)
        self.close()
        now = self._backend.now
        listed = [it for it in self._listed_calls(now) if it[1].start_s >= start_s]
        listed.sort(key=lambda it: it[0].latency_ms)
        if not listed:
            return {}
        # In a closed loop, a near client completes more operations than a distant one.
        counts = Counter(row.client for row, _ in listed)
        is_weighted = bool(load.locations) and not load.operations_per_second
        ranks = np.cumsum([1 / counts[row.client] if is_weighted else 1.0 for row, _ in listed])
        found = {}
        for figure, shares in RANKS.items():
            low, high = np.searchsorted(ranks / ranks[-1], shares)
            sums = self._sums_ms(listed[low : high + 1], now)
            found[figure] = {it: round(float(ms / (high + 1 - low)), 4) for it, ms in sums.items()}
        return found


class ExplainedNodes(ExplainedExperiment, MeasuredNodes):
    """The same for a user's `Node`."""


async def explain_protocols(plan: Plan, records: ResultStore, console: Console) -> None:
    """Add a breakdown to one measured load of each protocol, unless it has one."""
    loads = map(_load_of, plan.cases)
    results = {it.case.name: it for it in records.results() if it.rounds}
    candidates = [it for it in loads if it and it.case.name in results]
    explained = {it.case.subject for it in results.values() if it.breakdown}
    for load in _comparable(filter(_fits_experiment, candidates)):
        if load.case.subject in explained:
            continue
        kind = ExplainedNodes if load.case.is_node else ExplainedExperiment
        try:
            with kind(load, "simulated" if plan.is_simulated else "ray", 0) as experiment:
                breakdown = await experiment.measure_breakdown()
        except Exception as error:  # noqa: BLE001  the measurements are still valid
            console.print(f"raycons: no breakdown of {load.case.name}: {error}", markup=False)
        else:
            records.save(replace(results[load.case.name], breakdown=breakdown))


def _load_of(planned: PlannedCase) -> LoadCase | None:
    if isinstance(planned, ExperimentCase) and not planned.fault:
        return replace(planned.load, case=planned.case)
    return planned if isinstance(planned, LoadCase) else None


def _fits_experiment(load: LoadCase) -> bool:
    shape = load.shape
    is_usual = (shape.transport, shape.storage) == ("tcp", "disk")
    return is_usual and not (load.searches_rate or load.setup.down)


def _comparable(loads: Iterable[LoadCase]) -> list[LoadCase]:
    """For each protocol, the load that is most like the first one."""
    by_protocol = group_by(loads, lambda load: load.case.subject)
    first = {*next(iter(by_protocol.values()))[0].case.parameters.items()} if by_protocol else set()
    return [
        max(each, key=lambda load: len(first & {*load.case.parameters.items()}))
        for each in by_protocol.values()
    ]
