"""The clients of raycons's own Ray tasks, which a worker keeps from one task to the next."""

from collections.abc import Callable

from raycons.errors import ClusterLost
from raycons.runtime.client.background import background
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.joining import Connection, open_connection
from raycons.runtime.cluster.ray_connection.connecting import join_ray
from raycons.util import thread_locks

_lock = thread_locks.Lock()
_connected: dict[str, tuple[Connection, BlockingClient]] = {}  # by the cluster's name


def with_client[T](cluster: str, call: Callable[[BlockingClient], T]) -> T:
    """The result of `call` with this process's client. Raises as `open_connection` does, too."""
    while True:
        with _lock:
            is_new = cluster not in _connected
            if is_new:
                _connected[cluster] = _connect(cluster)
            _, client = _connected[cluster]
        try:
            return call(client)
        except ClusterLost:
            forget_client(cluster)
            if is_new:  # else another cluster may have the name now
                raise


def forget_client(cluster: str) -> None:
    """Let the next task connect anew."""
    with _lock:
        _connected.pop(cluster, None)


def task_connections() -> list[Connection]:
    """The connections of this process, or of the one that it was forked from."""
    return [connection for connection, _ in [*_connected.values()]]


def _connect(cluster: str) -> tuple[Connection, BlockingClient]:
    join_ray(cluster)
    connection = background().run(open_connection(cluster))

    async def client() -> AsyncClient:
        return connection.client

    return connection, BlockingClient(client, connection.client.settings)
