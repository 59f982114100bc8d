"""Connects to a running cluster.

It imports less than `lifecycle`, because a restarted durable actor waits for its imports.
"""

from __future__ import annotations

import asyncio
import contextlib

from raycons.api.handle import AsyncCluster
from raycons.client.settings import ClientSettings
from raycons.cluster.deadline import with_deadline
from raycons.cluster.member_actors import PAUSE_S, cluster_spec_of, find_cluster
from raycons.cluster.naming import check_name, running_clusters
from raycons.errors import ClusterNotFound, MembersMissing
from raycons.member.runtime.lookup import call_in_thread
from raycons.member.runtime.rediscovery import REST_S, FoundMember
from raycons.transport.contract import PeerId


async def connect_cluster(
    name: str, client: ClientSettings | None = None, *, timeout_s: float = 60.0
) -> AsyncCluster:
    """Connect to the running cluster `name`.

    Raises ClusterNotFound, which lists the known names; Unavailable if no member answers within
    `timeout_s`.
    """
    silent = (
        f"no member of cluster {name!r} answered: they may be starting, paused or overloaded, or "
        "Ray's head may be down"
    )
    async with with_deadline(timeout_s, silent):
        found = await _wait_for_any_member(check_name(name))
        if not found:
            advice = f"raycons.start({name!r}) creates it, or resumes it from its stores"
            raise await not_found_error(name, advice)
        charter = cluster_spec_of(name, next(iter(found.values())).introduction)
        return await AsyncCluster.open(charter, client, found)


async def _wait_for_any_member(name: str) -> dict[PeerId, FoundMember]:
    """The members that answer, as soon as one does; none if the cluster has no actors."""
    while True:
        with contextlib.suppress(MembersMissing):
            return await find_cluster(name, REST_S)
        await asyncio.sleep(PAUSE_S)


async def not_found_error(name: str, advice: str) -> ClusterNotFound:
    """The error for a name under which no cluster runs."""
    known = await call_in_thread(running_clusters)
    others = ", ".join(repr(each) for each in known if each != name)
    return ClusterNotFound(
        f"no cluster {name!r} runs in this Ray cluster; "
        + (f"these do: {others}" if others else "none does")
        + f". {advice}"
    )
