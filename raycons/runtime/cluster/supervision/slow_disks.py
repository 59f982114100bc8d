"""Checks whether a cluster's disks are fast enough for its timeouts.

A vote counts only when it is on disk, so an election takes several syncs. With a shorter election
timeout, members keep starting campaigns while the votes are still being stored.
"""

from collections.abc import Collection
from statistics import median_low

from raycons.config import WITH_A_LOG
from raycons.runtime.cluster.reports import Statuses
from raycons.runtime.cluster.settings import ClusterSettings

ENOUGH = 2  # syncs that must fit into an election timeout
ADVISED = 5
STALL = 5  # election timeouts after which a leader steps down because of its disk; see RaftSettings


def slow_sync_s(settings: ClusterSettings, syncs_s: Collection[float]) -> float:
    """The duration of a sync, if most disks are too slow for the election timeout; otherwise 0.

    `syncs_s` has the value of each member; 0: not known yet. A single slow disk is no problem,
    because the other members make up for it.
    """
    known = [sync_s for sync_s in syncs_s if sync_s]
    most = max(len(syncs_s), settings.replicas) // 2 + 1
    if settings.protocol not in WITH_A_LOG or len(known) < most:
        return 0.0
    sync_s = median_low(known)
    return sync_s if sync_s * ENOUGH > settings.raft.election_timeout_s else 0.0


def slow_disk_warning(name: str, settings: ClusterSettings, members: Statuses) -> tuple[str, ...]:
    """A warning if `slow_sync_s` finds slow disks, otherwise none; `members` are their statuses."""
    sync_s = slow_sync_s(settings, [float(said.get("sync_s", 0)) for said in members.values()])
    if not sync_s:
        return ()
    timeout_s = settings.raft.election_timeout_s
    advised_s = float(f"{sync_s * ADVISED:.2g}")
    return (
        f"the disks of cluster {name!r} take {sync_s:.2g} s for a sync, which is too long for "
        f"elections with raft.election_timeout_s={timeout_s:g}: replacing a lost leader is slow. "
        f"Use faster disks; or stop({name!r}), and start it with raft=raycons.RaftSettings("
        f"election_timeout_s={advised_s:g}, disk_stall_s={advised_s * STALL:g})",
    )
