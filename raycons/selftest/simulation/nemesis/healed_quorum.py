"""Chooses the quorum that is healed first, and must be enough for new progress.

This is the second phase of a run, as in TigerBeetle's simulator. The first checked safety under all
faults; now a random quorum is healed, the others keep their faults, and the group must make
progress.
"""

from collections.abc import Collection, Iterable
from random import Random

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.quorums import is_quorum_of_both_phases


def choose_quorum_to_heal(
    random: Random, configurations: Collection[Configuration], sound: Iterable[ReplicaId]
) -> frozenset[ReplicaId] | None:
    """A random smallest set of `sound` replicas that is a quorum of each configuration.

    It includes all joining replicas, which become voters once they have caught up. None if there is
    no such set.
    """
    standing = sorted(sound)
    joining = {id for configuration in configurations for id in configuration.joining}
    core = set(standing)
    if not joining <= core or not _can_progress(core, configurations):
        return None
    for id in random.sample(standing, len(standing)):
        if id not in joining and _can_progress(core - {id}, configurations):
            core.remove(id)
    return frozenset(core)


def _can_progress(replicas: Collection[ReplicaId], configurations: Iterable[Configuration]) -> bool:
    present = set(replicas)
    return all(
        is_quorum_of_both_phases(each, present)
        and (not each.has_separate_roles or _plays_all_roles(present, each))
        for each in configurations
    )


def _plays_all_roles(present: set[ReplicaId], configuration: Configuration) -> bool:
    """Whether a proposer and most of the replicas are present.

    One replica is not enough: it may lack entries that acceptors have cut because most replicas
    hold them.
    """
    replicas = configuration.playing(Duty.REPLICA)
    has_proposer = bool(configuration.playing(Duty.PROPOSER) & present)
    return has_proposer and 2 * len(replicas & present) > len(replicas)
