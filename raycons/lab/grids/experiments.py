"""The cases of a grid that run as experiments: all simulated ones, and those of a `Node` on Ray.

Each load and each fault has a new experiment, whose history is then checked. The seeds depend only
on the number of the round, so in a simulation the same code always gives the same results.
"""

import contextlib
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from functools import partial

from msgspec.structs import replace

from raycons.lab.bench.availability.failover import trials_measurement
from raycons.lab.bench.availability.faults import FaultKind
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.loads.lost_places import check_quorum
from raycons.lab.bench.suite.loads.search import search_rates
from raycons.lab.bench.suite.plan import NoResult
from raycons.lab.bench.suite.records import EXPERIMENT_METHOD, Violation
from raycons.lab.bench.suite.runner import Measurement, StandaloneCase
from raycons.lab.experiments.verdict import INCONCLUSIVE, Verdict
from raycons.lab.grids.measuring import MeasuredExperiment
from raycons.lab.grids.nodes import MeasuredNodes, NodeSetup, check_operations

COST_S = 0.015  # roughly the CPU time that one member needs for one virtual second
TRIAL_S = 2.0  # roughly, on Ray

Start = Callable[[LoadCase, int], AbstractContextManager[MeasuredExperiment]]  # takes a seed


class ExperimentCase(StandaloneCase, frozen=True, kw_only=True):
    """A load in an experiment, or faults under that load."""

    load: LoadCase
    fault: FaultKind | None = None
    trials: int = 0  # in each round with a fault

    @property
    def settings(self) -> dict[str, int | float]:
        """The same as in other cases, except that each client has one key."""
        if self.fault:
            return {"trials": self.trials, **self.load.setup.heartbeat, **self.load.setup.code}
        return {**self.load.settings, "keys": self.load.clients}

    @property
    def round_s(self) -> float:
        load = self.load
        if self.case.is_simulated:
            seconds = self.trials if self.fault else load.warm_up_s + load.seconds
            return COST_S * load.setup.settings.size * seconds
        start_s = load.setup.start_s
        return self.trials * (start_s + TRIAL_S) if self.fault else start_s + load.round_s

    async def measure(self, number: int) -> Measurement:
        """Measure a round, and check its histories. Raises NoResult."""
        if isinstance(self.load.setup, NodeSetup):
            check_operations(self.load, self.fault)
        else:
            check_quorum(self.load)
        verdicts: list[Verdict | None] = []
        corrected: set[str] = set()
        try:
            measured = await self._measure(number, partial(self._start, verdicts, corrected))
        except NoResult as error:
            error.violation = _first_violation(verdicts)
            raise
        answers = {None if verdict is None else verdict.linearizable for verdict in verdicts}
        linearizable = next((answer for answer in (False, None, True) if answer in answers), None)
        return replace(
            measured,
            linearizable=linearizable,
            violation=_first_violation(verdicts),
            method=EXPERIMENT_METHOD,
            corrected=tuple(sorted(corrected)),
        )

    async def _measure(self, number: int, start: Start) -> Measurement:
        async def measure_at(rate: float, seconds: float) -> Measurement:
            load = replace(self.load, operations_per_second=rate, seconds=seconds)
            with start(load, number) as experiment:
                measured = await experiment.measure_load()
                await experiment.audit()
            return replace(measured, nodes=experiment.node_use)

        load = self.load
        if load.searches_rate:
            return await search_rates(measure_at, load.seconds, load.max_p99_ms)
        if self.fault is None:
            return await measure_at(load.operations_per_second, load.seconds)
        trials, leaders, victims = [], [], []
        for seed in range(number * self.trials, (number + 1) * self.trials):
            with start(load, seed) as experiment:
                leaders.append(await experiment.place_leader())
                trials.append(await experiment.measure_failover(self.fault))
                victims.append(experiment.client_member)
                await experiment.audit()
        return replace(
            trials_measurement(trials),
            nodes=experiment.node_use,
            leader=leaders[0],
            client_member=victims[0] if len({*victims}) == 1 else None,
        )

    @contextlib.contextmanager
    def _start(
        self, verdicts: list[Verdict | None], corrected: set[str], load: LoadCase, seed: int
    ) -> Iterator[MeasuredExperiment]:
        """Run an experiment, and add its verdict and corrections once its clients have stopped."""
        kind = MeasuredNodes if self.case.is_node else MeasuredExperiment
        experiment = kind(load, "simulated" if self.case.is_simulated else "ray", seed)
        try:
            with experiment:
                yield experiment
        except NoResult:
            verdicts += experiment.verdicts()
            raise
        verdicts += experiment.verdicts()
        corrected |= experiment.corrected


def _first_violation(verdicts: list[Verdict | None]) -> Violation | None:
    for verdict in verdicts:
        if verdict is not None and verdict.invariant and verdict.invariant != INCONCLUSIVE:
            invariant = verdict.invariant if verdict.linearizable else "linearizability"
            return Violation(invariant, verdict.explanation)
    return None
