"""Processes that use a member's id are refused by every member that they could harm."""

from collections import Counter

import pytest

from raycons.lab.simulation.scenario import FAULTS, MEMBERSHIP_FAULTS, draw
from raycons.lab.simulation.world import World
from raycons.selftest.mutants.scenarios import with_impostors
from raycons.selftest.simulation.run import LogRun

SEEDS = range(6)


@pytest.mark.slow
def test_copies_and_strangers_come_and_are_refused() -> None:
    seen: Counter[str] = Counter()
    for seed in SEEDS:
        scenario = with_impostors(draw(World(seed).random("scenario")))
        outcome = LogRun(seed, scenario).execute(20.0)
        assert outcome.violation is None
        seen.update(outcome.coverage)
    assert seen["impostor copy"] >= 5
    assert seen["impostor stranger"] >= 5
    assert seen["peer-refused"] >= 100


def test_nobody_joins_where_members_may_be_copied() -> None:
    """Who never met a member takes a copy for it: `runtime.member.storage.peers` says so."""
    scenarios = [draw(World(seed).random("scenario")) for seed in range(300)]
    with_impostors = [each for each in scenarios if "impostor" in each.rates]
    assert len(with_impostors) > 50
    assert not any(kind in each.rates for each in with_impostors for kind in MEMBERSHIP_FAULTS)
    assert set(MEMBERSHIP_FAULTS) < set(FAULTS)
