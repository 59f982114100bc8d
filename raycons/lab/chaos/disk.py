"""Faults of a member's disk, which the member injects into its own syncs.

They need a cluster with `fault_injection=True` and its data on disk.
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
