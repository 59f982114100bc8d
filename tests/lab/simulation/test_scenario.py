"""What a seed draws."""

from __future__ import annotations

from msgspec.structs import replace

from raycons.lab.simulation.scenario import draw, draw_seed
from raycons.lab.simulation.world import World


def test_additions_to_scenarios_change_nothing_else_that_a_seed_draws() -> None:
    """Otherwise the seeds of past failures would no longer show them."""
    for seed in range(30):
        drawn = replace(draw_seed(seed), sharing=None, levels=None, long_share=0.0, part_work=5000)
        assert drawn == draw(World(seed).random("scenario"))
