"""Scenarios in which mutants of registers have an effect; see `scenarios`."""

from msgspec.structs import replace

from raycons.lab.simulation.environment.network import NetworkConditions
from raycons.lab.simulation.scenario import Scenario


def contended_registers(drawn: Scenario) -> Scenario:
    """Several proposers that change the same few keys, and are disconnected meanwhile."""
    return replace(
        drawn,
        voters=3,
        clients=3,
        concurrency=2,
        keys=1,
        think_s=0.02,
        registers=replace(drawn.registers, max_waiting=1024),
        rates={"tear": 0.5, "partition": 0.8, "crash": 1.0, "reset": 1.5, "weather": 0.6},
    )


def registers_with_flexible_quorums(drawn: Scenario) -> Scenario:
    """The same, with quorums of different sizes for the two phases."""
    return replace(contended_registers(drawn), voters=5, quorums="flexible")


def registers_with_one_session(drawn: Scenario) -> Scenario:
    """Registers that remember one client at a time, and lost answers."""
    return replace(
        contended_registers(drawn),
        weather=NetworkConditions(loss=0.02),
        registers=replace(drawn.registers, max_sessions=1, max_waiting=1024, give_up_s=3.0),
        timeout_s=3.0,
    )


def registers_with_short_timeouts(drawn: Scenario) -> Scenario:
    """Members that soon give up a change without a quorum, which others may complete."""
    return replace(
        contended_registers(drawn),
        voters=5,
        weather=NetworkConditions(loss=0.1),
        timeout_s=1.0,
        registers=replace(drawn.registers, max_waiting=1024, patience_s=0.02, give_up_s=0.03),
        rates={"partition": 2.0, "reset": 2.0, "clog": 2.0},
    )


def deleting_registers(drawn: Scenario) -> Scenario:
    """Keys that are often deleted and written again, with immediate collection."""
    return replace(
        contended_registers(drawn),
        keys=4,
        concurrency=1,
        think_s=0.05,
        weather=NetworkConditions(jitter_s=0.005, loss=0.02, duplication=0.1, reordering=0.1),
        work={"get": 0.1, "put": 0.4, "swap": 0.1, "delete": 0.4},
        timeout_s=3.0,
        registers=replace(
            drawn.registers,
            collect_after_s=0.002,
            give_up_s=3.0,
            max_waiting=1024,
            max_sessions=512,
        ),
        rates={"reset": 2.0, "clog": 2.0, "crash": 0.4, "weather": 1.0, "pause": 0.5},
    )


def churning_registers(drawn: Scenario) -> Scenario:
    """Frequent changes of members."""
    return replace(
        contended_registers(drawn),
        keys=8,
        registers=replace(drawn.registers, max_waiting=1024, collect_after_s=0.02),
        rates={"membership": 3.0, "lost-disk": 0.3, "partition": 0.5, "crash": 0.5, "clog": 0.5},
    )


def reconfigured_registers(drawn: Scenario) -> Scenario:
    """Many keys that few members know, when partitions and changes of members regroup them."""
    return replace(
        registers_with_flexible_quorums(drawn),
        voters=4,
        learners=0,
        clients=4,
        concurrency=1,
        keys=1000,
        think_s=0.1,
        timeout_s=0.5,
        weather=NetworkConditions(),
        registers=replace(
            drawn.registers,
            patience_s=0.1,
            give_up_s=0.4,
            max_waiting=1024,
            collect_after_s=2.0,
            step_patience_s=0.3,
        ),
        rates={"membership": 3.0, "partition": 4.0, "lost-disk": 0.5},
    )


def crashing_registers(drawn: Scenario) -> Scenario:
    """Members that crash while they collect tombstones, with slow disks."""
    slower = deleting_registers(drawn)
    return replace(
        slower,
        sync_s=0.005,
        weather=NetworkConditions(),
        # The pauses between attempts have to exceed the time that a collection takes.
        registers=replace(slower.registers, collect_after_s=0.01),
        rates={"crash": 3.0, "slow-disk": 1.0},
    )


def crashes_during_reconfiguration(drawn: Scenario) -> Scenario:
    """Crashes during changes of members, with slow disks."""
    return replace(
        churning_registers(drawn),
        sync_s=0.005,
        weather=NetworkConditions(),
        rates={"membership": 4.0, "crash": 4.0, "slow-disk": 2.0},
    )


def deletions_during_reconfiguration(drawn: Scenario) -> Scenario:
    """Frequent deletions, so that members are removed while they have tombstones to collect."""
    return replace(
        churning_registers(drawn),
        work=deleting_registers(drawn).work,
        rates={"membership": 4.0, "clog": 2.0},
    )


def rising_keys_during_reconfiguration(drawn: Scenario) -> Scenario:
    """Voters that change while clients add keys in rising order."""
    return replace(churning_registers(drawn), rising_share=0.5)
