"""Connects to a running cluster.

It imports less than `lifecycle`, because a restarted durable actor waits for its imports.
"""

import asyncio
import contextlib
from collections.abc import Mapping
from typing import Self

from raycons.errors import ClusterNotFound, MembersMissing, Unavailable
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.connection import find_live_members, open_client
from raycons.runtime.cluster.deadline import with_deadline
from raycons.runtime.cluster.member_actors import (
    PAUSE_S,
    ClusterSpec,
    cluster_spec_of,
    find_cluster,
)
from raycons.runtime.cluster.naming import check_name, running_clusters
from raycons.runtime.member.ray_support.lookup import call_in_thread
from raycons.runtime.member.ray_support.rediscovery import REST_S, FoundMember
from raycons.runtime.transport.contract import PeerId


class Connection:
    """A client of a running cluster; `async with` closes it. `features.api` makes handles of it."""

    def __init__(
        self, cluster_spec: ClusterSpec, client: AsyncClient, found: Mapping[PeerId, FoundMember]
    ) -> None:
        self.cluster_spec = cluster_spec
        self.client = client
        self.found = found  # the members that answered

    @classmethod
    async def open(
        cls,
        cluster_spec: ClusterSpec,
        settings: ClientSettings | None,
        found: Mapping[PeerId, FoundMember] | None = None,
        *,
        timeout_s: float = 0.0,
    ) -> Self:
        """`found` are the members that answered just now; None: look for them for `timeout_s`."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + timeout_s
        while found is None:
            try:
                found = await find_live_members(cluster_spec, REST_S)
            except Unavailable as error:
                if type(error) is not Unavailable or clock() >= deadline:
                    raise
                await asyncio.sleep(PAUSE_S)
        return cls(cluster_spec, await open_client(cluster_spec, settings, found), found)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.client.close()


async def open_connection(
    name: str, client: ClientSettings | None = None, *, timeout_s: float = 60.0
) -> Connection:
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
        cluster_spec = cluster_spec_of(name, next(iter(found.values())).introduction)
        return await Connection.open(cluster_spec, client, found)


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
        f"no cluster {name!r} is running in this Ray cluster; "
        + (f"these do: {others}" if others else "none does")
        + f". {advice}"
    )
