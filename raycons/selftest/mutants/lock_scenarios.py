"""Scenarios in which mutants of locks, leases and watches have an effect; see `scenarios`."""

from msgspec.structs import replace

from raycons.lab.simulation.lock_scenario import LockScenario
from raycons.lab.simulation.scenario import Scenario


def contended_locks(drawn: Scenario) -> Scenario:
    """Clients that want the same few locks, crash, pause and are disconnected."""
    sharing = LockScenario(
        clients=3,
        hands=2,
        locks=1,
        ttl_s=2.0,
        hold_s=0.3,
        recent_bytes=2000,
        keep_revisions=50,
        rates={"client-crash": 0.5, "client-pause": 0.5},
    )
    return replace(
        drawn,
        voters=3,
        learners=0,
        clients=1,
        concurrency=1,
        think_s=0.1,
        rates={"crash": 0.3, "partition": 0.4, "reset": 2.0, "tear": 0.3, "transfer": 0.3},
        sharing=sharing,
    )


def shared_queue(drawn: Scenario) -> Scenario:
    """Clients that also share a queue."""
    world = contended_locks(drawn)
    assert world.sharing is not None
    return replace(world, sharing=replace(world.sharing, queues=True))


def locks_with_delays(drawn: Scenario) -> Scenario:
    """The same, with short leases, slow commits and slow answers."""
    world = contended_locks(drawn)
    assert world.sharing is not None
    return replace(
        world,
        sharing=replace(world.sharing, ttl_s=0.6),
        rates={"clog": 2.0, "slow-disk": 1.0, "stalled-disk": 1.0, "partition": 0.3},
    )


def locks_with_lagging_states(drawn: Scenario) -> Scenario:
    """The same, with leaders that change often and apply entries late."""
    return replace(
        contended_locks(drawn),
        rates={"transfer": 2.0, "tear": 0.5, "reset": 1.0},
        bends={"late-apply": 0.3},
    )


def slow_watches(drawn: Scenario) -> Scenario:
    """Watches that fall behind many writes, stop and resume."""
    return replace(contended_locks(drawn), clients=2, concurrency=3, think_s=0.02)


def watches_with_lagging_states(drawn: Scenario) -> Scenario:
    """The same, with new leaders whose state is older than what the last one reported."""
    world = slow_watches(drawn)
    assert world.sharing is not None
    return replace(
        world,
        sharing=replace(world.sharing, hold_s=0.005),
        rates={"transfer": 3.0, "tear": 0.5, "reset": 1.0},
        bends={"late-apply": 0.8},
    )
