"""Transactions over databases keep their promises in virtual time, whatever fails."""

import pytest
from click import UsageError

from raycons.cli.tools.simulate import command
from raycons.lab.simulation.world import World
from raycons.selftest.simulation.campaign import simulate
from raycons.selftest.simulation.transactions.tasks import Pause, Process


@pytest.mark.slow
def test_a_campaign_breaks_nothing() -> None:
    campaign = simulate("transactions", seeds=60)
    assert campaign.violations == []
    rare = {"settled with commit", "decided too late"}  # about once in a hundred seeds
    assert set(campaign.never_reached) <= rare
    assert campaign.coverage["answer commit"] > 60 * 20


def test_a_commit_that_slept_for_a_week_is_not_decided_anew() -> None:
    """Its abort was deleted meanwhile, and the user must not be told that it is committed."""
    campaign = simulate("transactions", first_seed=3_150_000_540, seeds=1)
    assert campaign.violations == []
    assert campaign.coverage["decided too late"] == 1


@pytest.mark.slow
def test_a_seed_without_members_is_not_drawn() -> None:
    with pytest.raises(UsageError, match="cannot draw a run of transactions"):
        command.main(
            ["--protocol", "transactions", "--seed", "1", "--trace", "seed.html"],
            standalone_mode=False,
        )


def test_a_process_stops_at_a_crash_and_waits_in_a_pause() -> None:
    world = World(1)
    process, ticks = Process(world), list[float]()

    async def tick() -> None:
        while True:
            await Pause(1.0)
            ticks.append(world.now)

    process.start(tick())
    world.run(2.5)
    process.paused_until = 5.0
    world.run(6.5)
    process.crash()
    world.run(9.0)
    assert ticks == [1.0, 2.0, 5.0, 6.0]
