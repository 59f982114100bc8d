"""What all parts of an `AsyncCluster` share: its cluster, its client, and whether it is open."""

from raycons.errors import Closed
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.forks import refuse_fork


class AsyncHandleBase:
    """The base of the parts of `AsyncCluster`."""

    cluster_spec: ClusterSpec
    client: AsyncClient
    _closed = True  # until the constructor has finished

    @property
    def name(self) -> str:
        """The cluster's name."""
        return self.cluster_spec.name

    @property
    def uuid(self) -> str:
        """A unique ID that distinguishes this cluster from others with the same name."""
        return self.cluster_spec.cluster_uuid

    def check_open(self) -> None:
        """Raise Closed after `close`, and after a `stop` from this process."""
        if self._closed:
            raise Closed(
                f"this handle on cluster {self.name!r} is closed, or the cluster was stopped; "
                f"call raycons.connect({self.name!r}) to get a new one"
            )

    def _check_usable(self, method: str) -> None:
        """Raise InsideForkedProcess, or Closed, if `method` cannot run."""
        refuse_fork(f"{method}()")
        self.check_open()
