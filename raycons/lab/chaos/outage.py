"""Faults that stop all members at once, after which the cluster must recover."""

import contextlib
from collections.abc import Sequence

from raycons.lab.chaos.faults import Kill
from raycons.lab.chaos.target import ClusterUnderTest
from raycons.runtime.cluster.status import ReplicaStatus


class KillAll:
    """Kills all members, as in a power failure; Ray starts new processes."""

    def __init__(self, replicas: Sequence[ReplicaStatus]) -> None:
        self._kills = [Kill(replica) for replica in replicas]

    async def inject(self) -> None:
        """Send the signals."""
        for kill in self._kills:
            with contextlib.suppress(ProcessLookupError):
                await kill.inject()

    async def heal(self) -> None:
        """Do nothing, because Ray restarts the actors."""


class FullStop:
    """Stops the whole cluster, and starts it from its disks."""

    def __init__(self, target: ClusterUnderTest) -> None:
        self._target = target

    async def inject(self) -> None:
        """Stop the cluster; returns when all members have ended."""
        await self._target.stop()

    async def heal(self) -> None:
        """Start the cluster; raises ClusterError if this fails."""
        await self._target.start()
