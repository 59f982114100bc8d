"""Draws the scenarios of transactions over databases."""

from msgspec.structs import replace

from raycons.lab.simulation.scenario import SHARE_OF_FAULTS, Scenario, draw
from raycons.lab.simulation.world import World

# The kinds of faults, with the highest rate (per virtual second) that a seed may draw.
FAULTS: dict[str, float] = {
    "coordinator-crash": 1.0,
    "coordinator-pause": 0.5,
    "resolver-crash": 0.5,
    "resolver-pause": 0.3,
    "database-crash": 0.5,
    "database-away": 0.5,
    "standby": 0.5,
    "cluster-away": 0.5,
    "late-requests": 1.0,
    "quiet-days": 0.3,
}


def draw_transaction_scenario(seed: int) -> Scenario:
    """The scenario of the seed; most of its fields concern the groups of other protocols."""
    world = World(seed)
    random = world.random("transactions")
    rates = {
        kind: highest * 10 ** random.uniform(-1.0, 0.0)
        for kind, highest in FAULTS.items()
        if random.random() < SHARE_OF_FAULTS
    }
    return replace(draw(world.random("scenario")), rates=rates, bends={})
