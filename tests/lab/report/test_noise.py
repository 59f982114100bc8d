"""Changes are reported only if they exceed the noise."""

import numpy as np
import pytest

from raycons.lab.report.analysis.noise import Significance, compare_rounds

STEADY = [100.0, 101.0, 102.0]


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (STEADY, [120.0, 121.0, 123.0], Significance.BETTER),
        (STEADY, [80.0, 81.0, 83.0], Significance.WORSE),
        (STEADY, [103.0, 104.0, 105.0], Significance.SAME),  # apart, but by less than 5 %
        (STEADY, [101.5, 121.0, 123.0], Significance.SAME),  # a round lies among the others
        (
            [80.0, 100.0, 102.0],
            [103.0, 110.0, 111.0],
            Significance.SAME,
        ),  # scattered wider than apart
        (STEADY, [200.0, 201.0], Significance.UNKNOWN),
        ([0.0, 0.0, 0.0], [1.0, 1.0, 1.0], Significance.BETTER),
    ],
)
def test_a_change_counts_beyond_the_noise(
    before: list[float], after: list[float], expected: Significance
) -> None:
    assert compare_rounds(before, after, more_is_better=True) is expected
    mirrored = {Significance.BETTER: Significance.WORSE, Significance.WORSE: Significance.BETTER}
    assert compare_rounds(before, after, more_is_better=False) is mirrored.get(expected, expected)


def test_of_mere_noise_it_seldom_says_more_than_that() -> None:
    chance = np.random.default_rng(1)
    alarms = {
        rounds: sum(
            compare_rounds(*chance.normal(100, 10, (2, rounds)).tolist(), more_is_better=True)
            is not Significance.SAME
            for _ in range(4000)
        )
        / 4000
        for rounds in (3, 5)
    }
    assert alarms[3] < 0.055
    assert alarms[5] < 0.005
