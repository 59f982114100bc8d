"""Operations of an administrator under load: transfers, membership changes and a full stop."""

import asyncio
import contextlib
from collections import Counter
from typing import NamedTuple

from raycons.errors import NoSuchMember, OutcomeUnknown, RayconsError
from raycons.lab.chaos.target import ClusterUnderTest, transfer_candidates
from raycons.runtime.cluster.status import ClusterStatus

TRANSFER_TIMEOUT_S = 10.0
CHANGE_TIMEOUT_S = 60.0
ADD_TIMEOUT_S = 30.0  # how long to wait for an addition with an unknown outcome
PAUSE_S = 0.5


class FullStop(NamedTuple):
    """Stops the whole cluster, and starts it from its disks."""

    target: ClusterUnderTest

    async def inject(self) -> None:
        await self.target.stop()

    async def heal(self) -> None:
        await self.target.start()


class LeadershipTransfer(NamedTuple):
    """Transfers leadership to member `to`.

    If that member was replaced in the meantime, another one outside `taken` becomes the leader; if
    `taken` is None, none does.
    """

    target: ClusterUnderTest
    to: int
    taken: frozenset[int] | None = None

    async def inject(self) -> None:
        """Transfer leadership.

        Raises Unavailable if the member does not catch up in time, and NoSuchMember if it was
        replaced and there is no alternative.
        """
        cluster = self.target.cluster
        try:
            await cluster.transfer_leader(self.to, timeout=TRANSFER_TIMEOUT_S)
        except NoSuchMember:
            if self.taken is None:
                raise
            others = transfer_candidates(await self.target.status(), self.taken)
            if not others:
                raise
            await cluster.transfer_leader(others[0], timeout=TRANSFER_TIMEOUT_S)

    async def heal(self) -> None:
        """Do nothing, because any leader is fine."""


class MembershipChurn:
    """Adds a new member, and then removes an old one, possibly the leader.

    The old one is `leaving`, unless members share a host: then it is one of those.
    """

    def __init__(self, target: ClusterUnderTest, leaving: int) -> None:
        self._target = target
        self._leaving = leaving

    async def inject(self) -> None:
        """Add a member; returns when it votes, even if the outcome of the request was unknown."""
        try:
            await self._target.cluster.add_member(timeout=CHANGE_TIMEOUT_S)
        except OutcomeUnknown:
            await self._until_added()

    async def _until_added(self) -> None:
        """Wait for a change that may be in progress; raises TimeoutError if there is none."""
        async with asyncio.timeout(ADD_TIMEOUT_S):
            while True:
                with contextlib.suppress(RayconsError):
                    status = await self._target.status()
                    if len(status.voters) > self._target.cluster_spec.settings.replicas:
                        return
                await asyncio.sleep(PAUSE_S)

    async def heal(self) -> None:
        """Remove the old member as soon as possible.

        If no member was added, none is removed, so the cluster keeps its size. Raises TimeoutError
        if this is impossible.
        """
        async with asyncio.timeout(CHANGE_TIMEOUT_S):
            while True:
                try:
                    return await self._remove()
                except RayconsError:
                    await asyncio.sleep(PAUSE_S)

    async def _remove(self) -> None:
        cluster = self._target.cluster
        if len(await cluster.members()) > self._target.cluster_spec.settings.replicas:
            leaving = member_to_remove(await self._target.status(), self._leaving)
            with contextlib.suppress(NoSuchMember):
                await cluster.remove_member(leaving, timeout=CHANGE_TIMEOUT_S)


def member_to_remove(status: ClusterStatus, planned: int) -> int:
    """The member to remove: `planned`, unless other members share a host.

    Like an administrator who moves a member, this leaves no two members on one host, whose loss
    would affect both.
    """
    voters = [one for one in status.replicas if one.id in status.voters]
    load = Counter(one.host for one in voters)
    crowded = [one.id for one in voters if load[one.host] == max(load.values())]
    return planned if planned in crowded else min(crowded, default=planned)
