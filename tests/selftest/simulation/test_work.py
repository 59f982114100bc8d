"""A simulated event costs little, however long the run, so that campaigns can have many seeds."""

import pytest

from raycons.selftest.simulation.campaign import simulate
from raycons.selftest.simulation.protocols import simulator_for
from tests.work import counted_calls

MOST_CALLS = 150  # for an event, with all invariants on; about 90 are usual in these seeds
SEEDS = 2


@pytest.mark.slow
def test_an_event_takes_few_calls_in_a_run_of_usual_length() -> None:
    with counted_calls() as calls:
        campaign = simulate("raft", SEEDS)
    assert campaign.violations == []
    assert calls.count < MOST_CALLS * campaign.events


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
def test_replicas_keep_most_of_what_they_have_in_slots(protocol: str) -> None:
    """Beyond 30 names in an object's dictionary, each of its methods is looked for there first."""
    draw, begin, _ = simulator_for(protocol)
    life = begin(4, draw(4))
    life.execute(3.0)
    replicas = [member.engine.replica for member in life.members.values() if member.engine]
    assert len(replicas) > 1
    assert max(len(vars(replica)) for replica in replicas) <= 30
