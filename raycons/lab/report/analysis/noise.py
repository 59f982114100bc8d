"""Decides whether a figure became better or worse, or only varies between rounds.

A change counts if all of these hold:

1. both sides have at least three rounds;
2. every round of one side is beyond every round of the other;
3. the medians are further apart than the largest and the smallest round of either side;
4. the median changed by at least 5 %, or by 1 % in a simulation.

Without a real change, and with normally distributed rounds, 1 to 3 still hold in 4.5 % of
comparisons of three rounds, 0.9 % of four and 0.2 % of five (100,000 trials each). The rounds of
two runs cannot show that the host was slower during one of them; peers that were measured in the
same run can.
"""

import enum
from collections.abc import Sequence

from raycons.lab.bench.suite.records import Spread

MIN_ROUNDS = 3
MIN_CHANGE = 0.05
MIN_SIMULATED_CHANGE = 0.01  # any edit shifts the random choices, and with them the last digits


class Significance(enum.StrEnum):
    """The result for a figure."""

    BETTER = "better"
    WORSE = "worse"
    SAME = "within the noise"
    UNKNOWN = "with too few rounds"
    INCOMPARABLE = "not comparable"  # the measure has changed, or the protocol has become unsafe


def differ(old: Spread, new: Spread, *, is_simulated: bool) -> bool:
    """Whether two figures meet conditions 2 to 4."""
    change = abs(new.median - old.median)
    apart = new.min > old.max or new.max < old.min
    noise = max(old.max - old.min, new.max - new.min)
    least = MIN_SIMULATED_CHANGE if is_simulated else MIN_CHANGE
    return apart and change > noise and change >= least * abs(old.median)


def compare_rounds(
    before: Sequence[float],
    after: Sequence[float],
    *,
    more_is_better: bool,
    is_simulated: bool = False,
) -> Significance:
    """Whether the rounds `after` differ from those `before` by more than the noise.

    >>> compare_rounds([100, 101, 103], [120, 121, 124], more_is_better=True).value
    'better'
    >>> compare_rounds([100, 101, 103], [102, 121, 124], more_is_better=True).value
    'within the noise'
    """
    if min(len(before), len(after)) < MIN_ROUNDS:
        return Significance.UNKNOWN
    old, new = Spread.of(before), Spread.of(after)
    if not differ(old, new, is_simulated=is_simulated):
        return Significance.SAME
    rose = new.median > old.median
    return Significance.BETTER if rose == more_is_better else Significance.WORSE
