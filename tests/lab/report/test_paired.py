"""Two cases with a known difference, on a simulated host whose speed drifts."""

import math
from collections.abc import Callable, Iterator
from random import Random

import pytest
from msgspec.structs import replace

from raycons.lab.bench.suite.records import Case, Result, Round
from raycons.lab.report.analysis.paired import (
    T_QUANTILES,
    are_interleaved,
    direction,
    paired_values,
)

TRIALS = 2000
CASE = Case(name="case", family="throughput", subject="raycons, Raft", parameters={})


def host_speeds(chance: Random, noise: float, stalls: float) -> Iterator[float]:
    """A random walk, with noise in each measurement. A share of them stalls."""
    level = 0.0
    while True:
        level += chance.gauss(0, noise / 2)
        stall = chance.uniform(0.1, 0.7) if chance.random() < stalls else 1
        yield stall * math.exp(level + chance.gauss(0, noise))


def claims(
    ratio: float, rounds: int, noise: float = 0.15, stalls: float = 0.0
) -> Callable[[int], float]:
    """How often each direction is claimed, if the second case is `ratio` times as fast."""
    chance, found = Random(1), []
    for _ in range(TRIALS):
        speeds = host_speeds(chance, noise, stalls)
        turns = (chance.sample([next(speeds), next(speeds)], 2) for _ in range(rounds))
        found.append(direction([(first, ratio * second) for first, second in turns]))
    return lambda sign: found.count(sign) / TRIALS


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rounds", "noise", "stalls", "limit"),
    [
        (3, 0.15, 0, 0.045),
        (3, 0.5, 0, 0.06),
        (3, 0.15, 0.1, 0.045),
        (5, 0.5, 0.1, 0.05),
        (15, 0.15, 0, 0.01),
        (15, 0.15, 0.1, 0.02),
    ],
)
def test_equal_cases_seldom_differ(rounds: int, noise: float, stalls: float, limit: float) -> None:
    share = claims(1, rounds, noise, stalls)
    assert share(1) + share(-1) < limit


@pytest.mark.slow
@pytest.mark.parametrize(("ratio", "rounds"), [(3, 3), (1.8, 5), (1.35, 15)])
def test_a_real_difference_is_found_in_its_direction(ratio: float, rounds: int) -> None:
    faster, slower = claims(ratio, rounds), claims(1 / ratio, rounds)
    assert faster(1) > 0.9 and slower(-1) > 0.9
    assert faster(-1) == slower(1) == 0


def test_a_small_difference_is_not_claimed_however_steady_it_is() -> None:
    assert direction([(100, 104)] * 50) == 0
    assert direction([(100, 106)] * 3) == 1


def test_zeros_are_values() -> None:
    assert [direction([pair] * 3) for pair in ((0, 0), (0, 4), (4, 0))] == [0, 1, -1]


@pytest.mark.parametrize(("freedom", "quantile"), T_QUANTILES.items())
def test_the_quantiles_are_those_of_students_distribution(freedom: int, quantile: float) -> None:
    scale = math.gamma((freedom + 1) / 2) / math.gamma(freedom / 2) / math.sqrt(freedom * math.pi)
    points = ((step + 0.5) * quantile / 1000 for step in range(1000))
    density = (scale * (1 + t * t / freedom) ** (-(freedom + 1) / 2) for t in points)
    assert 2 * sum(density) * quantile / 1000 == pytest.approx(0.95, abs=1e-4)


def measured_at(*times_s: float) -> Result:
    return Result(case=CASE, rounds=tuple(Round(at_s=it, figures={"x": it}) for it in times_s))


@pytest.mark.parametrize(
    ("times_s", "expected"),
    [
        ((11, 19, 31), True),  # either may go first
        ((11, 21), True),  # an interrupted run
        ((31, 32, 33), False),
        ((11, 31, 32), False),  # one round behind
    ],
)
def test_rounds_alternate_if_neither_case_gets_ahead(
    times_s: tuple[float, ...], expected: bool
) -> None:
    one, other = measured_at(10, 20, 30), measured_at(*times_s)
    assert are_interleaved(one, other) is are_interleaved(other, one) is expected


def test_a_round_without_the_figure_does_not_shift_the_pairs() -> None:
    one, other = measured_at(10, 20, 30), measured_at(11, 21, 31)
    other = replace(other, rounds=(Round(at_s=11, figures={}), *other.rounds[1:]))
    assert paired_values(one, other, "x") == [(20, 21), (30, 31)]
