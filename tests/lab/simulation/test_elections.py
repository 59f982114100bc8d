"""The results of section 9.3 of the Raft paper hold for the shipped replica."""

from random import Random

import numpy as np
import pytest

from raycons.lab.simulation.elections import (
    MEAN_SYNC_S,
    NETWORK_CONDITIONS,
    SURVIVORS,
    TRIAL_TIMEOUT_S,
    Samples,
    Timeouts,
    Trial,
    WithoutPreVote,
    times_without_leader,
)


def times(least_ms: int, most_ms: int, trials: int = 100, pre_vote: bool = False) -> Samples:
    timeouts = Timeouts(least_ms / 1e3, most_ms / 1e3)
    return times_without_leader(timeouts, pre_vote=pre_vote, trials=trials)


def test_the_broadcast_time_is_the_papers() -> None:
    random = Random(1)

    def answered_s() -> float:
        ways_s = 2 * NETWORK_CONDITIONS.delay_s + random.gammavariate(
            2, NETWORK_CONDITIONS.jitter_s
        )
        return ways_s + random.expovariate(1 / MEAN_SYNC_S)

    broadcasts_s = [max(answered_s() for _ in SURVIVORS) for _ in range(10_000)]
    assert np.mean(broadcasts_s) == pytest.approx(0.015, rel=0.03)


@pytest.mark.slow
def test_without_randomness_votes_split_again_and_again() -> None:
    assert np.median(times(150, 150, trials=9)) == TRIAL_TIMEOUT_S


@pytest.mark.slow
def test_a_little_randomness_ends_it_and_more_bounds_the_worst() -> None:
    little, more = times(150, 155), times(150, 200)
    assert np.median(little) < 0.6
    assert more.max() < min(0.8, little.max())


@pytest.mark.slow
def test_shorter_timeouts_elect_sooner() -> None:
    means = [times(least, 2 * least).mean() for least in (25, 50, 100, 150)]
    assert means == sorted(means)
    # Nobody campaigns before its timeout, and the last heartbeat came at most half of it earlier.
    assert times(150, 300).min() > 0.075


@pytest.mark.slow
def test_asking_first_splits_fewer_votes() -> None:
    assert np.median(times(150, 155, pre_vote=True)) < 0.2 < np.median(times(150, 155))


def test_only_the_two_longest_logs_win() -> None:
    winners = set()
    for seed in range(50):
        trial = Trial(Timeouts(0.150, 0.300), WithoutPreVote, seed)
        trial.run()
        winners.add(trial.elected)
    assert winners == {3, 4}


def test_a_trial_is_a_function_of_its_seed() -> None:
    timeouts = Timeouts(0.150, 0.200)
    five = times_without_leader(timeouts, pre_vote=False, trials=5)
    again = times_without_leader(timeouts, pre_vote=False, trials=3, first_seed=2)
    assert list(five[2:]) == list(again)
    assert len(set(five)) == 5
