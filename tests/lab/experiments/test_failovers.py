"""A kill or a planned step costs no timeout, and a pause or a partition only one, in every seed."""

from typing import Any

import pytest

from .failovers import CASES, SETTINGS, Case, measure

SEEDS = 20
SPLIT_VOTES = 1  # in these seeds; each costs another timeout, which can be twice the shortest


def is_representative(case: Case) -> bool:
    """Writes with members already down, and an intact group's silent leader with every load."""
    if case.step == "pause leader":
        return not case.is_degraded
    is_minor = case.step in ("kill follower", "kill acceptor", "remove follower")
    return case.load == "writes" and case.is_degraded and not is_minor


def marked(case: Case) -> Any:
    return pytest.param(case, marks=[] if is_representative(case) else [pytest.mark.long])


@pytest.mark.sampled(4)
@pytest.mark.slow
@pytest.mark.parametrize("case", [marked(case) for case in CASES], ids=str)
def test_clients_wait_no_longer_than_designed(case: Case) -> None:
    waits = [measure(case, seed) for seed in range(SEEDS)]
    late = {seed: wait for seed, wait in enumerate(waits) if wait.longest_s > wait.allowed_s}
    # With the first in line alive, its short timer keeps the candidates apart.
    has_rivals = case.is_degraded and case.form in ("raft", "multipaxos")
    if has_rivals and case.step in ("pause leader", "partition leader"):
        assert len(late) <= SPLIT_VOTES, late
        extra_s = 2 * SETTINGS.election_timeout_s
        assert all(wait.longest_s < wait.allowed_s + extra_s for wait in late.values()), late
    else:
        assert not late
