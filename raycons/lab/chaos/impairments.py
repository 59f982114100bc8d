"""Faults of a member's disk and network, which the member injects itself.

They need a cluster with `fault_injection=True`. Those of the disk also need its data on disk, and
those of the network also affect clients. Without it, `inject` raises BadArgument.
"""

import asyncio
import contextlib
from typing import NamedTuple

from raycons.lab.chaos.target import CALL_TIMEOUT_S, ClusterUnderTest

HUNG_S = 3600.0  # longer than any run; `heal` ends the delay at once


class Impairment(NamedTuple):
    """Calls a method of a member with these amounts, and with zeros to end the fault."""

    target: ClusterUnderTest
    replica: int
    method: str
    amounts: tuple[float, ...] = ()

    async def inject(self) -> None:
        await self._call(*self.amounts)

    async def heal(self) -> None:
        """Raises exceptions unless the member has ended."""
        import ray

        with contextlib.suppress(ValueError, ray.exceptions.ActorDiedError):
            await self._call(*(0.0 for _ in self.amounts))

    async def _call(self, *amounts: float) -> None:
        member = await self.target.member(self.replica)
        async with asyncio.timeout(CALL_TIMEOUT_S):
            await getattr(member, self.method).remote(*amounts)


def slow_disk(target: ClusterUnderTest, replica: int, delay_s: float = HUNG_S) -> Impairment:
    """Delays each sync of a member, by default until `heal`."""
    return Impairment(target, replica, "slow_disk", (delay_s,))


def packet_loss(
    target: ClusterUnderTest, replica: int, *, outward: float = 0.0, inward: float = 0.0
) -> Impairment:
    """Drops shares of the messages that a member sends and receives; 1 makes it a partition."""
    return Impairment(target, replica, "lose", (outward, inward))


class FailingDisk(NamedTuple):
    """Lets the next sync of a member fail, which ends its process; Ray starts a new one."""

    target: ClusterUnderTest
    replica: int

    async def inject(self) -> None:
        import ray

        with contextlib.suppress(ray.exceptions.RayActorError):  # it may end before it answers
            await Impairment(self.target, self.replica, "break_disk").inject()

    async def heal(self) -> None:
        """Do nothing, because the new process has a working disk."""
