"""Splits an interruption after a fault into phases, from the members' reports of their roles.

    detection      until the first other member starts an election or a pre-vote
    election       until the new leader is elected
    first commit   until the first acknowledgement of a write that began after the fault

With a transfer of leadership, detection ends when the leader's message arrives, because the next
leader starts its election at once. The phases add up to the whole interruption, but are only known
if all members and the client run on one host and so share a clock.
"""

from __future__ import annotations

import platform
from collections.abc import Iterator
from typing import NamedTuple

from raycons.cluster.status import ClusterStatus, ReplicaStatus
from raycons.member.monitoring.report import RoleChange

CAMPAIGNING = ("pre-candidate", "candidate")


class Interruption(NamedTuple):
    """The times of a fault and of the return of service, by `raycons.member.clock`."""

    begin: float
    end: float

    @property
    def seconds(self) -> float:
        """The duration of the interruption."""
        return self.end - self.begin


class Phases(NamedTuple):
    """The phases of one interruption, in seconds."""

    detection: float
    election: float
    first_commit: float


def split_into_phases(interruption: Interruption, lost: int, after: ClusterStatus) -> Phases | None:
    """Split an interruption into phases.

    Args:
        interruption: as clients measured it.
        lost: the replica with the fault.
        after: the cluster's status after the interruption.

    Returns:
        The phases; None if they are not known: members run on other hosts, have no leader, or
        have changed roles so often that they no longer list the first changes.
    """
    others = [one for one in after.replicas if one.id != lost and one.role_changes]
    if any(not _has_role_history(one, interruption.begin) for one in others):
        return None
    changes = sorted(change for one in others for change in _role_changes_during(one, interruption))
    detected = next((one.at_s for one in changes if one.role in CAMPAIGNING), None)
    elected = next((one.at_s for one in reversed(changes) if one.role == "leader"), None)
    if detected is None or elected is None or elected < detected:
        return None
    return Phases(detected - interruption.begin, elected - detected, interruption.end - elected)


def _has_role_history(replica: ReplicaStatus, since: float) -> bool:
    return replica.hostname == platform.node() and replica.role_changes[0].at_s <= since


def _role_changes_during(
    replica: ReplicaStatus, interruption: Interruption
) -> Iterator[RoleChange]:
    for change in replica.role_changes:
        if interruption.begin <= change.at_s <= interruption.end:
            yield change
