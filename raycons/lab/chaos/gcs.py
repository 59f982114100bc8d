"""An outage of Ray's control plane, which must not affect members and connected clients."""

import asyncio
import time

from raycons.lab.chaos.nodes import Nodes

OUTAGE_S = (2.0, 20.0)  # the range of its duration; after 60 s Ray ends the processes of its nodes


class GcsOutage:
    """Kills the GCS, and restarts it after a while.

    Without it, Ray starts no processes, finds no actors by name, and notices no failures.

    Args:
        nodes: the cluster's nodes; the first runs the GCS.
        draw: a random number from 0 to 1, which determines the duration.
    """

    def __init__(self, nodes: Nodes, draw: float) -> None:
        self._nodes = nodes
        self._away_s = OUTAGE_S[0] + (OUTAGE_S[1] - OUTAGE_S[0]) * draw
        self._since: float | None = None

    async def inject(self) -> None:
        """Kill the GCS."""
        self._since = time.monotonic()
        await self._nodes.kill_gcs()

    async def heal(self) -> None:
        """Restart the GCS after its outage, if it was killed."""
        if self._since is None:
            return
        try:
            await asyncio.sleep(self._since + self._away_s - time.monotonic())
        finally:  # even after an interrupt, because nothing can be stopped without a control plane
            await self._nodes.start_gcs()
