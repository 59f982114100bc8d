"""Faults of a member's network, which the member injects itself.

They need a cluster with `fault_injection=True`, and also affect clients.
"""

import asyncio
import contextlib

from raycons.lab.chaos.target import CALL_TIMEOUT_S, ClusterUnderTest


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
