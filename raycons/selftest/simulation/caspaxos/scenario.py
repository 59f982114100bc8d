"""Draws the scenarios of groups of registers."""

from random import Random

from msgspec.structs import replace

from raycons.config import RegisterSettings
from raycons.lab.simulation.processes.read_levels import draw_levels
from raycons.lab.simulation.quorums import KINDS
from raycons.lab.simulation.scenario import (
    DEGRADATIONS,
    FAULTS,
    Scenario,
    draw,
    draw_rtt,
    with_client_habits,
    with_degradations,
    with_limits,
)
from raycons.lab.simulation.world import World
from raycons.selftest.simulation.nemesis.partitions import SHAPES

# Registers have no leader, so there are no transfers. Disks do not lose what they reported as
# durable: there is no leader that would notice an acceptor's forgotten promises.
EXCLUDED_FAULTS = ("transfer", "leader-failures", "lost-fsync")
OPERATION_WEIGHTS: dict[str, float] = {
    "get": 0.3,
    "put": 0.2,
    "swap": 0.2,
    "append": 0.15,
    "delete": 0.15,
}
# Events that only seeds with low limits in bytes count.
BACKPRESSURE_EVENTS = (
    "sent TooLarge",
    "value window full",
    "acceptor requests deferred",
    "reads queued",
    "reads cut",
    "reads restarted",
)
# What must have happened in a campaign.
EXPECTED_EVENTS: tuple[str, ...] = (
    *(f"fault {kind}" for kind in FAULTS | DEGRADATIONS if kind not in EXCLUDED_FAULTS),
    *(f"fault partition {shape}" for shape in SHAPES),
    "short rounds",
    "quick reads",
    "refused rounds",
    "collected",
    "collections given up",
    "erased",
    "configuration",
    "sent Elsewhere",
    "sent Inherit",
    "sent Outdated",
    *BACKPRESSURE_EVENTS,
    "order AddLearner done",
    "order RemoveReplica done",
    "order disks lost",
    "order records rotten",
    "impostor copy",
    "impostor stranger",
    "peer-refused",
    "StoreCorrupt",
    "StoreError",
    "StoreFull",
    "result Overloaded",
    "result OutcomeUnknown",
    "result SessionExpired",
    "result Unavailable",
)


def draw_register_scenario(seed: int) -> Scenario:
    """The scenario of the seed."""
    world = World(seed)
    drawn = with_client_habits(with_degradations(draw(world.random("scenario")), world), world)
    registers = with_limits(_with_registers(drawn, world.random("registers")), world)
    rtt_s = draw_rtt(world)
    # Only the callers allow for the distance. The other timeouts must adapt by themselves.
    registers = replace(registers, rtt_s=rtt_s, timeout_s=max(registers.timeout_s, 20 * rtt_s))
    return replace(registers, levels=draw_levels(world.random("levels")))


def _with_registers(drawn: Scenario, random: Random) -> Scenario:
    patience_s = random.choice([0.1, 0.3])
    return replace(
        drawn,
        learners=min(drawn.learners, 1),
        lease_s=0.0,
        work={
            kind: weight * 5 ** random.uniform(-1, 1) for kind, weight in OPERATION_WEIGHTS.items()
        },
        rates={kind: rate for kind, rate in drawn.rates.items() if kind not in EXCLUDED_FAULTS},
        bends={},
        registers=RegisterSettings(
            patience_s=patience_s,
            read_patience_s=random.choice([0.005, 0.05]),
            first_backoff_s=random.choice([0.001, 0.005]),
            last_backoff_s=random.choice([0.05, 0.3]),
            give_up_s=random.choice([0.4, 3.0]),
            max_waiting=random.choice([2, 1024]),
            collect_after_s=random.choice([0.02, 0.1, 0.5, 2.0]),
            step_patience_s=random.choice([0.3, 1.0]),
            max_sessions=random.choice([1, 2, 512]),
            max_answer_bytes=random.choice([100, 1024 * 1024]),
        ),
        quorums=random.choice(KINDS),
    )
