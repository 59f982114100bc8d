"""Decides whether a variant's quorums intersect, by asking its rules about every set of members.

Each quorum that elects a leader must share a member with each quorum that commits (Howard, Malkhi
and Spiegelman, "Flexible Paxos"). Candidates in Raft share terms, so its election quorums must also
intersect each other. A rule may depend on `self.member`, and need not accept a quorum's supersets.
"""

from collections.abc import Iterator, Sequence
from itertools import combinations
from random import Random
from typing import NamedTuple

from raycons.config import RaftSettings
from raycons.lab.variants.rules import Raft, Rules, new_rules, overrides
from raycons.runtime.member.monitoring.trace_recorder import member_label

MAX_MEMBERS = 15  # the work doubles with each one
QUORUM_RULES = {
    "raft": ("is_election_quorum", "is_commit_quorum"),
    "multipaxos": ("is_prepare_quorum", "is_accept_quorum"),
}


class Quorum(NamedTuple):
    """Members that satisfy a rule of one leader or candidate."""

    rule: str
    leader: str
    members: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.rule} accepts {{{', '.join(self.members)}}}"


class DisjointQuorums(NamedTuple):
    """Two quorums that must have a member in common, and do not."""

    size: int  # of the cluster
    first: Quorum
    electing: Quorum

    def __str__(self) -> str:
        return (
            f"With {self.size} members, the quorums do not intersect: {self.first}, and "
            f"{self.electing}."
        )


def find_disjoint_quorums(variant: type[Rules], size: int) -> DisjointQuorums | None:
    """A disjoint pair in a cluster of this size, if there is one."""
    elects, commits = QUORUM_RULES[variant.protocol]
    if not overrides(variant, elects, commits):
        return None
    voters = [member_label(id) for id in range(1, size + 1)]
    electing = list(_quorums(variant, elects, voters, voters))
    leaders = sorted({quorum.leader for quorum in electing})
    others = [*_quorums(variant, commits, leaders, voters), *electing * issubclass(variant, Raft)]

    within = {quorum.members: quorum for quorum in electing}  # an election quorum in each set
    for members in _subsets(voters):
        for smaller in combinations(members, len(members) - 1):
            if smaller in within:
                within.setdefault(members, within[smaller])
    # Followers can commit before the leader's own sync, but that takes more steps to show.
    for quorum in sorted(others, key=lambda it: it.leader not in it.members):
        rest = tuple(voter for voter in voters if voter not in quorum.members)
        if rest in within:
            return DisjointQuorums(size, quorum, within[rest])
    return None


def _quorums(
    variant: type[Rules], rule: str, leaders: Sequence[str], voters: Sequence[str]
) -> Iterator[Quorum]:
    is_election = rule == QUORUM_RULES[variant.protocol][0]
    for leader in leaders:
        accepts = getattr(new_rules(variant, leader, RaftSettings(), Random(0)), rule)
        for members in _subsets(voters):
            if is_election and leader not in members:
                continue  # a candidate votes for itself first
            if accepts(set(members), set(voters)):
                yield Quorum(rule, leader, members)


def _subsets(voters: Sequence[str]) -> Iterator[tuple[str, ...]]:
    """All but the empty one, the smallest first."""
    for size in range(1, len(voters) + 1):
        yield from combinations(voters, size)
