"""The dashboard's handle on its cluster, and the cluster's health.

After a stop, also of all of Ray, each look tries to connect again.
"""

import time

from msgspec.structs import replace

from raycons import aio
from raycons.aio import AsyncCluster
from raycons.config import WITH_A_LOG
from raycons.dashboard.attention import class_trouble
from raycons.dashboard.documents import Health, State
from raycons.errors import ClusterNotFound, RayconsError, Unavailable
from raycons.runtime.cluster.status import ClusterStatus
from raycons.runtime.cluster.troubles import CUT_OFF

STATUS_S = 5.0
ELECTION_S = 3.0  # a cluster that has had no leader for longer has no quorum


class Connection:
    """Finds the cluster `name`, and follows its status."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.health = Health(name=name, state="unreachable", reason="Connecting…")
        self.status: ClusterStatus | None = None  # the last one, also of a cluster that has stopped
        self._cluster: AsyncCluster | None = None
        self._leaderless_since: float | None = None

    @property
    def is_open(self) -> bool:
        """Whether it has a handle, and has read the status with it."""
        return self.health.state not in ("stopped", "unreachable")

    @property
    def cluster(self) -> AsyncCluster:
        """The handle; raises Unavailable while there is none."""
        if self._cluster is None:
            raise Unavailable(f"cluster {self.name!r} is {self.health.state}")
        return self._cluster

    async def look(self) -> ClusterStatus:
        """Update `health` and `status`; raises what keeps it from reading the status."""
        try:
            if self._cluster is None:
                self._cluster = await aio.connect(self.name, timeout=STATUS_S)
            self.status = await self._cluster.status(timeout=STATUS_S)
            if all(each.state in ("unreachable", "gone") for each in self.status.replicas):
                raise Unavailable("no member is responding")
        except RayconsError as error:
            self._lost(error)
            # The next handle also finds a new Ray, or a cluster of the same name.
            await self.close()
            raise
        self.health = self._health_of(self.status)
        return self.status

    async def close(self) -> None:
        cluster, self._cluster = self._cluster, None
        if cluster is not None:
            await cluster.close()

    def _lost(self, error: RayconsError) -> None:
        if isinstance(error, ClusterNotFound):
            resume = f"raycons.start({self.name!r}) or `raycons up --name {self.name}`"
            self.health = replace(self.health, state="stopped", reason=f"Resume it with {resume}.")
        else:
            self.health = replace(self.health, state="unreachable", reason=str(error))

    def _health_of(self, status: ClusterStatus) -> Health:
        now = time.monotonic()
        has_log = status.protocol in WITH_A_LOG
        has_leader = bool(status.leader) or not has_log
        self._leaderless_since = None if has_leader else self._leaderless_since or now
        state: State = "serving" if has_leader else "electing"
        if status.tolerates >= 0 and now - (self._leaderless_since or now) < ELECTION_S:
            reason = class_trouble(status)
            return Health(name=self.name, state=state, reason=reason, has_log=has_log)
        usable = sum(each.state == "serving" and each.trouble != CUT_OFF for each in status.members)
        reason = (
            f"{'There is no leader, and' if has_log else 'Only'} {usable} of its "
            f"{len(status.members)} members can vote. "
            "Writes wait until enough members are back. This page shows the last known state."
        )
        return Health(name=self.name, state="no quorum", reason=reason, has_log=has_log)
