"""Draws quorum systems for groups, and counts quorums without the shipped code."""

from collections.abc import Collection
from itertools import combinations
from random import Random
from typing import Literal

from raycons.consensus.configuration import Configuration
from raycons.consensus.quorum import ReplicaId
from raycons.consensus.shapes import Majorities, Rows, Shape, Sizes, Weights
from raycons.lab.simulation.world import Violation

Kind = Literal["majority", "flexible", "grid", "weighted"]
KINDS: tuple[Kind, ...] = ("majority", "majority", "flexible", "flexible", "grid", "weighted")
Phase = Literal[1, 2]


def draw_shape(random: Random, kind: Kind, voters: int) -> Shape:
    """Draw a quorum system for replicas 1 to `voters`."""
    ids = range(1, voters + 1)
    match kind:
        case "majority":
            return Majorities()
        case "flexible":
            accept = random.randint(1, voters)
            return Sizes(min(voters, voters - accept + random.choice([1, 1, 1, 2])), accept)
        case "grid":
            width = random.choice([width for width in ids if voters % width == 0])
            return Rows(tuple(tuple(ids[at : at + width]) for at in range(0, voters, width)))
        case "weighted":
            return Weights(tuple((id, random.randint(1, 3)) for id in ids))


def is_phase1_quorum(configuration: Configuration, members: Collection[ReplicaId]) -> bool:
    """Whether `members` are a quorum of phase 1, also among the outgoing voters."""
    return _is_quorum(configuration, members, 1)


def is_phase2_quorum(configuration: Configuration, members: Collection[ReplicaId]) -> bool:
    """Whether `members` are a quorum of phase 2, also among the outgoing voters."""
    return _is_quorum(configuration, members, 2)


def is_quorum_of_both_phases(configuration: Configuration, members: Collection[ReplicaId]) -> bool:
    """Whether `members` are quorums of both phases, so that the group can work with them alone."""
    return is_phase1_quorum(configuration, members) and is_phase2_quorum(configuration, members)


def check_quorum_intersection(configuration: Configuration) -> None:
    """Raise Violation if a quorum of phase 1 and one of phase 2 have no member in common."""
    electors = configuration.electors
    for size in range(len(electors) + 1):
        for some in combinations(sorted(electors), size):
            rest = electors.difference(some)
            if is_phase2_quorum(configuration, some) and is_phase1_quorum(configuration, rest):
                raise Violation(
                    "quorums-meet",
                    f"of {sorted(electors)} with {configuration.shape}, {some} choose and "
                    f"{sorted(rest)} prepare",
                )


def _is_quorum(configuration: Configuration, members: Collection[ReplicaId], phase: Phase) -> bool:
    present = set(members)
    return all(
        _has_enough_voters(shape, half, half & present, phase)
        for shape, half in (
            (configuration.shape, configuration.voters),
            (configuration.outgoing_shape, configuration.outgoing),
        )
        if half
    )


def _has_enough_voters(
    shape: Shape, voters: frozenset[ReplicaId], present: frozenset[ReplicaId], phase: Phase
) -> bool:
    match shape:
        case Majorities():
            return 2 * len(present) > len(voters)
        case Sizes(prepare, accept):
            return len(present) >= (prepare if phase == 1 else accept)
        case Rows(rows):
            lines = rows if phase == 1 else tuple(zip(*rows, strict=True))
            return any(present.issuperset(line) for line in lines)
        case Weights(weights):
            weighing = sum(weight for id, weight in weights if id in present)
            return 2 * weighing > sum(weight for _, weight in weights)
