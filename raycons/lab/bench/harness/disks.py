"""Warns if disks are too slow for a measurement."""

import warnings

from raycons.aio import AsyncCluster
from raycons.runtime.cluster.supervision.slow_disks import slow_sync_s


async def warn_of_slow_disks(cluster: AsyncCluster) -> None:
    """Warn if a sync takes too long for elections."""
    status = await cluster.status()
    settings = cluster.cluster_spec.settings
    sync_s = slow_sync_s(settings, [replica.sync_s for replica in status.replicas])
    if sync_s:
        timeout_s = settings.raft.election_timeout_s
        warnings.warn(
            f"a disk sync takes {sync_s:.2g} s, too long for elections with a timeout of "
            f"{timeout_s:g} s: the results mostly reflect the disk; set RAYCONS_HOME to measure on "
            "another one",
            stacklevel=2,
        )
