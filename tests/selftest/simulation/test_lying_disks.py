"""Disks that lose what they reported as durable: the leader notices, and retires the voter."""

from collections import Counter

import pytest
from msgspec.structs import replace

from raycons.lab.simulation.scenario import draw
from raycons.lab.simulation.world import World
from raycons.selftest.simulation.run import LogRun


@pytest.mark.long
def test_a_group_survives_a_voter_whose_disk_lied_and_its_leader_retires_it() -> None:
    seen: Counter[str] = Counter()
    for seed in range(5):
        drawn = draw(World(seed).random("scenario"))
        rates = {"lost-fsync": 1.0, "crash": 0.2, "membership": 0.3}
        outcome = LogRun(seed, replace(drawn, voters=3, learners=0, rates=rates)).execute(20.0)
        assert outcome.violation is None
        seen.update(outcome.coverage)
    assert seen["order batches forgotten"] >= 20
    assert seen["retired"] >= 3
