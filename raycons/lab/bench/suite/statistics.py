"""The one value of each statistic, for reports, tables and the terminal.

A figure is the median of its rounds. A round of elections has only a few trials, so their times are
pooled over all rounds instead. A percentile needs enough samples for one to lie above it.
"""

from collections.abc import Mapping

import msgspec
import numpy as np

from raycons.lab.bench.suite.records import Family, Result, ResultStore, Samples

POOLED_FAMILIES: tuple[Family, ...] = ("election", "simulated-election")
PERCENTS = {"min_ms": 0, "p90_ms": 90, "p99_ms": 99, "max_ms": 100}
MIN_SAMPLES = {"p90_ms": 10, "p99_ms": 100, "p999_ms": 1000}
SUSTAINED_SHARE = 0.95  # of the offered rate
RECOVERED_SHARE = 0.85  # the same for a load that may have ended in a stall; see `has_recovered`
MAX_BACKLOG_GROWTH_PERCENT = 1.0
STATED_P99_MS = 50.0  # for a search without a bound, a report also shows the highest rate within it


def with_statistics(result: Result, records: ResultStore) -> Result:
    """Add the pooled figures, and drop percentiles of too few samples.

    Raises BadArgument if the samples are damaged.
    """
    name = result.case.name
    counts = records.sample_counts(name)
    # An interrupted run may have left the samples of one more round.
    numbers = [str(number) for number in range(len(result.rounds)) if str(number) in counts]
    if not numbers:
        return result
    # All rounds or none: the median of only the fast rounds would be too good.
    fewest = min(counts[number] for number in numbers)
    rounds = tuple(
        msgspec.structs.replace(one, figures=supported(one.figures, fewest))
        for one in result.rounds
    )
    pooled = {}
    if result.case.family in POOLED_FAMILIES and len(numbers) == len(rounds) and fewest:
        samples = records.samples(name)
        pooled = pooled_figures(np.concatenate([samples[number] for number in numbers]))
    return msgspec.structs.replace(result, rounds=rounds, pooled=pooled)


def pooled_figures(times_s: Samples) -> dict[str, float]:
    """The statistics of some trials.

    >>> pooled_figures(np.array([0.01, 0.03]))
    {'trials': 2, 'mean_ms': 20.0, 'min_ms': 10.0, 'max_ms': 30.0, 'p50_ms': 20.0}
    """
    times_ms = np.round(1e3 * times_s, 6)  # so that a tie rounds as in the figures of a round
    figures = {"trials": len(times_ms), "mean_ms": float(times_ms.mean())}
    for name, percent in PERCENTS.items():
        if len(times_s) >= MIN_SAMPLES.get(name, 1):
            figures[name] = float(np.percentile(times_ms, percent))
    figures["p50_ms"] = float(np.median(times_ms))
    return {name: round(value, 1) for name, value in figures.items()}


def supported(figures: Mapping[str, float], samples: int) -> dict[str, float]:
    """The figures without the percentiles that need more samples."""
    return {name: value for name, value in figures.items() if samples >= MIN_SAMPLES.get(name, 0)}


def is_sustained(figures: Mapping[str, float], rate: float) -> bool:
    """Whether the cluster kept up with an open loop at this rate."""
    if any(figures.get(name) for name in ("failed", "unanswered", "dropped")):
        return False
    recovered = figures.get("recovered") == 1
    if not recovered and figures.get("backlog_growth_percent", 0) > MAX_BACKLOG_GROWTH_PERCENT:
        return False
    share = RECOVERED_SHARE if recovered else SUSTAINED_SHARE
    slack = 2 / figures.get("offered", np.inf)  # an answer can just miss either end of the period
    return figures["operations_per_second"] >= (share - slack) * rate
