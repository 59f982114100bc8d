"""Decides whether two cases of one run differ, by comparing them round by round.

A host's speed drifts by more than most cases differ. So only cases whose rounds alternated are
compared. Each pair of rounds yields one relative difference, in which the drift cancels. The cases
differ if the 95 % confidence interval of the mean difference (Student's t) lies entirely beyond
5 %. That margin allows for what all rounds of a cluster share, such as the layout of its memory.

Equal cases with normally distributed noise pass this test in at most about 5 % of comparisons,
whatever the number of rounds. With a noise of 15 % in each round, they pass in about 3 % of
comparisons of three rounds, and in under 1 % of fifteen (`tests/lab/report/test_paired.py`).
"""

import math
import statistics
from collections.abc import Sequence

from raycons.lab.bench.suite.records import Result

MIN_PAIRS = 3
MARGIN = 0.05
# The two-sided 95 % quantiles of Student's t, by degrees of freedom. Others use the next lower one.
T_QUANTILES = {
    2: 4.303, 3: 3.182, 4: 2.776, 5: 2.571, 6: 2.447, 7: 2.365, 9: 2.262, 14: 2.145, 29: 2.045,
}  # fmt: skip

Pair = tuple[float, float]


def are_interleaved(one: Result, other: Result) -> bool:
    """Whether the rounds of both alternated: neither began a round before the other's previous."""
    return all(
        before.at_s <= after.at_s
        for first, second in ((one, other), (other, one))
        for before, after in zip(first.rounds, second.rounds[1:], strict=False)
    )


def paired_values(one: Result, other: Result, figure: str) -> list[Pair]:
    """The values of both cases, from each round in which both have the figure."""
    return [
        (first.figures[figure], second.figures[figure])
        for first, second in zip(one.rounds, other.rounds, strict=False)
        if figure in first.figures and figure in second.figures
    ]


def direction(pairs: Sequence[Pair]) -> int:
    """1 if the second values are higher beyond the noise, -1 if they are lower, and otherwise 0.

    There must be at least `MIN_PAIRS` pairs, without negative values.

    >>> direction([(100, 130), (200, 250), (50, 64)]), direction([(100, 130), (200, 190), (50, 64)])
    (1, 0)
    """
    # Unlike a ratio, this treats both sides alike, allows for zeros, and bounds a stalled round.
    changes = [2 * (new - old) / (new + old) if new != old else 0.0 for old, new in pairs]
    quantile = T_QUANTILES[max(freedom for freedom in T_QUANTILES if freedom < len(changes))]
    mean = statistics.fmean(changes)
    error = quantile * statistics.stdev(changes) / math.sqrt(len(changes))
    return (mean - error > MARGIN) - (mean + error < -MARGIN)
