"""Reproduces the Raft paper's figure 16 with simulated elections, next to the paper's results.

`raycons.lab.simulation.elections` defines a trial. The published figures are from the text of
section 9.3 (extended version), which has none for some curves. To measure the elections of real
members, see `failover.py`.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

import msgspec
import numpy as np

from raycons.errors import BadArgument
from raycons.lab.bench.runs import Progress, Report, no_progress, without_loop
from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.records import Case, MemoryStore, Result, ResultStore, Round, Samples
from raycons.lab.bench.suite.runner import SIMULATED, Measurement, extend_suite, run_rounds
from raycons.lab.simulation.elections import TRIAL_TIMEOUT_S, Timeouts, times_without_leader

RAYCONS = "raycons, Raft"
PAPER = "Raft paper"


class Series(NamedTuple):
    """A curve of the figure."""

    least_ms: int
    most_ms: int
    published: Mapping[str, float] = {}  # by the field names of `Times`

    @property
    def name(self) -> str:
        """The name in the paper's figure."""
        return f"{self.least_ms}-{self.most_ms}"

    def trials(self, usual: int) -> int:
        """How many trials: as in the paper, a tenth for the series with endless split votes."""
        return usual if self.most_ms > self.least_ms else max(1, usual // 10)


FIGURE_16 = (
    Series(150, 150, {"min_ms": 10_000.0}),
    Series(150, 151),
    Series(150, 155, {"p50_ms": 287.0}),
    Series(150, 175),
    Series(150, 200, {"max_ms": 513.0}),
    Series(150, 300),
    Series(12, 24, {"mean_ms": 35.0, "max_ms": 152.0}),
    Series(25, 50),
    Series(50, 100),
    Series(100, 200),
)


class Times(msgspec.Struct, frozen=True, kw_only=True):
    """Times from a leader's crash to the next election."""

    trials: int
    min_ms: float
    p50_ms: float
    mean_ms: float
    p99_ms: float
    max_ms: float

    def figures(self) -> dict[str, float]:
        return {name: getattr(self, name) for name in self.__struct_fields__ if name != "trials"}


class SimulatedCase(PlannedCase, frozen=True, kw_only=True):
    """A series, with or without pre-vote."""

    series: Series
    pre_vote: bool
    trials: int  # in each round

    @property
    def settings(self) -> dict[str, int | float]:
        return {"trials": self.trials}


def elections_report(
    trials: int, records: ResultStore | None = None, progress: Progress = no_progress
) -> Report:
    """Simulate every series with `trials` trials, with and without pre-vote.

    Args:
        trials: the number for each series; a tenth of that for 150-150.
        records: where to save each finished series. An existing series with as many trials gets
            another round, with other seeds.
        progress: called after each trial.

    Raises:
        BadArgument: `records` cannot be written, or holds something else or another number of
            trials.
    """
    cases = [*_planned_cases(trials)]
    simulated = [each for each in cases if isinstance(each, SimulatedCase)]
    total, times = sum(each.trials for each in simulated), dict[tuple[str, bool], Times]()

    async def measure(planned: PlannedCase, number: int) -> Measurement:
        assert isinstance(planned, SimulatedCase)
        series, before = planned.series, sum(each.trials for each in times.values())
        samples = times_without_leader(
            Timeouts(series.least_ms / 1e3, series.most_ms / 1e3),
            pre_vote=planned.pre_vote,
            trials=planned.trials,
            first_seed=number * planned.trials,
            progress=lambda done: progress(before + done, total),
        )
        times[series.name, planned.pre_vote] = found = sum_up(samples)
        return Measurement(found.figures(), samples)

    if records is not None:
        extend_suite(records, SIMULATED, cases)
        for series in (each for each in FIGURE_16 if each.published):
            published = Round(at_s=0.0, figures=series.published)
            records.save(Result(case=case_of(series, False, PAPER), rounds=(published,)))
    store = records or MemoryStore()
    held = ((store.result(each.case.name), each) for each in simulated)
    rounds: list[tuple[int, PlannedCase]] = [
        (len(result.rounds) if result else 0, each) for result, each in held
    ]
    without_loop(run_rounds(rounds, store, measure, raises=records is None))
    for each in simulated:
        if (result := store.result(each.case.name)) and result.problem:
            raise BadArgument(result.problem)
    return {
        "series": [
            {
                "timeouts_ms": series.name,
                "without_pre_vote": times[series.name, False],
                "with_pre_vote": times[series.name, True],
                "published": series.published,  # the paper's implementation had no pre-vote
            }
            for series in FIGURE_16
        ],
        "given_up_after_ms": TRIAL_TIMEOUT_S * 1e3,  # a trial without a leader counts as this long
    }


def _planned_cases(trials: int) -> Iterator[PlannedCase]:
    for series in FIGURE_16:
        for pre_vote in (False, True):
            case, count = case_of(series, pre_vote), series.trials(trials)
            yield SimulatedCase(case=case, series=series, pre_vote=pre_vote, trials=count)
            if series.published and not pre_vote:
                yield PlannedCase(case=case_of(series, pre_vote, PAPER))


def sum_up(samples: Samples) -> Times:
    """Summarize durations given in seconds.

    >>> sum_up(np.array([0.1, 0.2, 0.6])).mean_ms
    300.0
    """
    least, median, p99, most = (1e3 * np.percentile(samples, (0, 50, 99, 100))).round(1)
    return Times(
        trials=len(samples),
        min_ms=float(least),
        p50_ms=float(median),
        mean_ms=round(1e3 * float(samples.mean()), 1),
        p99_ms=float(p99),
        max_ms=float(most),
    )


def case_of(series: Series, pre_vote: bool, subject: str = RAYCONS) -> Case:
    """The case of a series in a suite."""
    switch = "on" if pre_vote else "off"
    name = f"simulated-election-{series.name}-pre-vote-{switch}"
    return Case(
        name=name if subject == RAYCONS else f"{name}-published",
        family="simulated-election",
        subject=subject,
        parameters={"timeout_ms": series.name, "pre_vote": switch},
    )
