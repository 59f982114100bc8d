"""Splits an interruption after a fault into phases, from the members' reports of their roles.

With a transfer of leadership, detection ends when the leader's message arrives, because the next
leader starts its election at once. The phases add up to the whole interruption. Between hosts,
their boundaries are accurate to half the round trip of an actor call.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from raycons.lab.bench.harness.clocks import Alignment
from raycons.lab.bench.measures import CAMPAIGNING, Phases, failover_phases
from raycons.runtime.cluster.status import ClusterStatus, ReplicaStatus
from raycons.runtime.member.monitoring.report import RoleChange


class Interruption(NamedTuple):
    """The times of a fault and of the return of service, by `raycons.runtime.member.clock`."""

    begin: float
    end: float

    @property
    def seconds(self) -> float:
        return self.end - self.begin


def split_into_phases(
    interruption: Interruption, lost: int, after: ClusterStatus, clocks: Mapping[int, Alignment]
) -> Phases | None:
    """Split an interruption into phases.

    Args:
        interruption: as clients measured it.
        lost: the replica with the fault.
        after: the cluster's status after the interruption.
        clocks: those of the other replicas, by id.

    Returns:
        The phases; None if they are not known: a clock is unknown, there is no leader, or members
        have changed roles so often that they no longer list the first changes.
    """
    others = [one for one in after.replicas if one.id != lost and one.role_changes]
    if any(not _has_role_history(one, interruption.begin, clocks.get(one.id)) for one in others):
        return None
    changes = [
        (one.id, it)
        for one in others
        for it in _role_changes_during(one, interruption, clocks[one.id])
    ]
    won_s, winner = max(
        ((it.at_s, id) for id, it in changes if it.role == "leader"), default=(0, 0)
    )
    campaigns_s = [
        it.at_s
        for id, it in changes
        if id == winner and it.role in CAMPAIGNING and it.at_s <= won_s
    ]
    if not campaigns_s:
        return None
    return failover_phases(interruption.begin, campaigns_s, won_s, interruption.end)


def _has_role_history(replica: ReplicaStatus, since: float, clock: Alignment | None) -> bool:
    return clock is not None and replica.role_changes[0].at_s + clock.offset_s <= since


def _role_changes_during(
    replica: ReplicaStatus, interruption: Interruption, clock: Alignment
) -> Iterator[RoleChange]:
    begin, end = interruption
    for change in replica.role_changes:
        at_s = change.at_s + clock.offset_s
        if begin - clock.error_s <= at_s <= end + clock.error_s:
            yield change._replace(at_s=min(max(at_s, begin), end))
