"""Faults of a member's disk and network, which the member injects itself.

They need a cluster with `fault_injection=True`. Those of the disk also need its data on disk, and
those of the network also affect clients.
"""

import asyncio
import contextlib

from raycons.lab.chaos.target import CALL_TIMEOUT_S, ClusterUnderTest

HUNG_S = 3600.0  # longer than any run; `heal` ends the delay at once


class SlowDisk:
    """Delays each sync of a member, possibly until `heal`."""

    def __init__(self, target: ClusterUnderTest, replica: int, delay_s: float = HUNG_S) -> None:
        self._target = target
        self._replica = replica
        self._delay_s = delay_s

    async def inject(self) -> None:
        """Slow down the disk; raises BadArgument without fault_injection=True."""
        member = await self._target.member(self._replica)
        async with asyncio.timeout(CALL_TIMEOUT_S):
            await member.slow_disk.remote(self._delay_s)

    async def heal(self) -> None:
        """Restore the normal speed, unless the member has ended."""
        import ray

        with contextlib.suppress(ValueError, ray.exceptions.ActorDiedError):
            member = await self._target.member(self._replica)
            async with asyncio.timeout(CALL_TIMEOUT_S):
                await member.slow_disk.remote(0.0)


class FailingDisk:
    """Lets the next sync of a member fail, which ends its process; Ray starts a new one."""

    def __init__(self, target: ClusterUnderTest, replica: int) -> None:
        self._target = target
        self._replica = replica

    async def inject(self) -> None:
        """Break the disk; raises BadArgument without fault_injection=True."""
        import ray

        member = await self._target.member(self._replica)
        with contextlib.suppress(ray.exceptions.RayActorError):  # it may end before it answers
            async with asyncio.timeout(CALL_TIMEOUT_S):
                await member.break_disk.remote()

    async def heal(self) -> None:
        """Do nothing, because the new process has a working disk."""


class PacketLoss:
    """Drops shares of the messages that a member sends and receives.

    With a share of 1 in one direction it is a one-way partition, and with 1 in both a full one.
    """

    def __init__(
        self, target: ClusterUnderTest, replica: int, *, outward: float = 0.0, inward: float = 0.0
    ) -> None:
        self._target = target
        self._replica = replica
        self._shares = (outward, inward)

    async def inject(self) -> None:
        """Start dropping messages; raises BadArgument without fault_injection=True."""
        member = await self._target.member(self._replica)
        async with asyncio.timeout(CALL_TIMEOUT_S):
            await member.lose.remote(*self._shares)

    async def heal(self) -> None:
        """Stop dropping messages; raises exceptions unless the member has ended."""
        import ray

        with contextlib.suppress(ValueError, ray.exceptions.ActorDiedError):
            member = await self._target.member(self._replica)
            async with asyncio.timeout(CALL_TIMEOUT_S):
                await member.lose.remote(0.0, 0.0)
