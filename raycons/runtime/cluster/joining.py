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
    MemberActors,
    cluster_spec_of,
    find_cluster,
)
from raycons.runtime.cluster.naming import check_name, running_clusters
from raycons.runtime.member.ray_support.lookup import call_in_thread
from raycons.runtime.member.ray_support.rediscovery import REST_S, FoundMember
from raycons.runtime.member.ray_support.releases import check_release
from raycons.runtime.state_machines.kv.formats import ALL_OPERATIONS
from raycons.runtime.transport.contract import PeerId


class Connection:
    """A client of a running cluster; `async with` closes it. `features.api` makes handles of it."""

    def __init__(
        self, cluster_spec: ClusterSpec, client: AsyncClient, found: Mapping[PeerId, FoundMember]
    ) -> None:
        self.cluster_spec = cluster_spec
        self.client = client
        self.found = found  # the members that answered
        self._first_format = ALL_OPERATIONS  # the oldest of their logs at that time

    @classmethod
    async def open(
        cls,
        cluster_spec: ClusterSpec,
        settings: ClientSettings | None,
        found: Mapping[PeerId, FoundMember] | None = None,
        *,
        timeout_s: float = 0.0,
    ) -> Self:
        """`found` are the members that answered just now; None: look for them for `timeout_s`.

        Raises ProtocolMismatch if a member's release is too old.
        """
        clock = asyncio.get_running_loop().time
        deadline = clock() + timeout_s
        while found is None:
            try:
                found = await find_live_members(cluster_spec, REST_S)
            except Unavailable as error:
                if type(error) is not Unavailable or clock() >= deadline:
                    raise
                await asyncio.sleep(PAUSE_S)
        actors = MemberActors(cluster_spec)
        actors.add(found)
        statuses = await actors.statuses(REST_S)
        for id, said in statuses.items():
            if "version" in said:  # it has answered
                check_release(cluster_spec.name, f"member {id}", said["version"])
        connection = cls(cluster_spec, await open_client(cluster_spec, settings, found), found)
        formats = (said.get("group_version", ALL_OPERATIONS) for said in statuses.values())
        connection._first_format = min(formats, default=ALL_OPERATIONS)
        return connection

    async def wait_for_all_operations(self, timeout_s: float) -> None:
        """Wait until the log has a format with every operation. Raises MembersMissing.

        A store of 0.1.0 or 0.2.0 opens at its old format, and the leader raises that once every
        member has answered.
        """
        clock = asyncio.get_running_loop().time
        deadline = clock() + timeout_s
        while (self.client.routing.version or self._first_format) < ALL_OPERATIONS:
            if clock() >= deadline:
                raise MembersMissing.timed_out(
                    f"cluster {self.cluster_spec.name!r} is running, but needs all its members to "
                    "upgrade its log: bring back or remove the missing ones, and start it again"
                )
            await asyncio.sleep(PAUSE_S)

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
