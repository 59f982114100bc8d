"""Detects an interrupted first start, and distinguishes it from a cluster that has served."""

import logging
from collections.abc import Mapping, Sequence

from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.runtime.cluster.hosts import HostReport, inspect_hosts
from raycons.runtime.cluster.member_actors import ClusterSpec, MemberActors
from raycons.runtime.cluster.status import has_quorum, leader_status
from raycons.runtime.cluster.supervision.creation import NOT_BEGUN, discard_cluster
from raycons.runtime.member.spec import MemberState
from raycons.runtime.transport.contract import PeerId

log = logging.getLogger(__name__)


async def clear_interrupted_start(
    actors: MemberActors, hosts: Sequence[HostReport] | None = None
) -> bool:
    """Remove the cluster if its first start was interrupted; returns whether it was.

    `hosts` are the reports from before its members were resumed; None: look at the hosts now.
    """
    statuses = await actors.statuses()
    states = {id: str(status["state"]) for id, status in statuses.items()}
    if leader_status(statuses) is not None or not {*NOT_BEGUN} & {*states.values()}:
        return False
    cluster_spec = actors.cluster_spec
    if hosts is None:  # `inspect_hosts` takes a while, so then check the members again
        return await clear_interrupted_start(
            actors, await inspect_hosts(cluster_spec.name, cluster_spec.settings)
        )
    if not never_served(cluster_spec, states, hosts):
        return False
    log.warning("event=founding-cut-short name=%s uuid=%s", cluster_spec.name, cluster_spec.uuid)
    await discard_cluster(actors)
    return True


def never_served(
    cluster_spec: ClusterSpec, states: Mapping[PeerId, str], hosts: Sequence[HostReport]
) -> bool:
    """Whether so few founders can have started that no write was acknowledged.

    `states` has the state of each member's actor.
    """
    ids = range(1, cluster_spec.settings.size + 1)
    if not states or max(states) > len(ids):
        return False  # only a cluster that has served can have additional members
    if cluster_spec.settings.storage == "memory":  # ended members have lost their data
        return all(state in (*NOT_BEGUN, "gone") for state in states.values())
    uuids = (cluster_spec.uuid, "")  # "": an unreadable marker, which may be of this cluster
    if not any(host.marker is not None and host.marker.uuid in uuids for host in hosts):
        # The founders' hosts record the cluster before the first founder starts. So if one of them
        # has a store but no record, no founder has started, even on an unreachable host.
        if MemberState.MADE in states.values() and all(host.remembers for host in hosts):
            return all(state in (*NOT_BEGUN, "gone") for state in states.values())
        return all(states.get(id) in NOT_BEGUN for id in ids)
    # An unreachable founder may have started, and may have data.
    begun = [id for id in ids if states.get(id) != MemberState.MADE]
    if cluster_spec.settings.roles is not None:
        return not begun
    voters = tuple(Peer(id=id, nonce=0, role=Role.VOTER) for id in ids)
    founders = Configuration(
        peers=voters, next_id=len(ids) + 1, shape=cluster_spec.settings.quorums
    )
    return not has_quorum(founders, begun)
