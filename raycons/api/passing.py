"""Handles that are passed to tasks and actors: `cluster`, `kv`, queues and tickets, of both faces.

sender     pickles the cluster's identity, and the newest revision that it has seen
receiver   makes a handle that finds the members by name at its first use, and whose session
           reads include that revision

A handle also arrives where it cannot serve, and its first use raises the reason: a pool's process
that fails to unpickle its arguments ends without one.
"""

from __future__ import annotations

from functools import cached_property
from typing import Any, TypeVar

from raycons.api.blocking import Cluster
from raycons.api.handle import AsyncCluster
from raycons.api.references import ClusterReference
from raycons.api.shared_clients import PooledClient, client_for
from raycons.client.settings import ClientSettings
from raycons.client.shell import AsyncClient
from raycons.cluster.runtime.connecting import join_ray
from raycons.errors import ClusterError
from raycons.forks import refuse_fork, without_ray
from raycons.kv.blocking import Kv
from raycons.kv.builder import OperationBuilder
from raycons.kv.handle import AsyncKv
from raycons.kv.transactions import Steps
from raycons.queues import AsyncQueue, AsyncTicket
from raycons.queues.blocking import Queue, Ticket
from raycons.queues.builder import QueueOperationBuilder
from raycons.queues.steps import QueueSteps
from raycons.serialization.codecs import ValueCodec
from raycons.steps.nesting import running_steps

V = TypeVar("V")


class UnpickledCluster(AsyncCluster):
    """A cluster's handle from another process.

    The first use raises ClusterNotFound if no Ray runs here, and ClusterLost if the cluster is
    gone.
    """

    owns_client = False

    def __init__(self, cluster_ref: ClusterReference) -> None:
        self._cluster_ref = cluster_ref
        self._refusal: ClusterError | None = None
        self._used: PooledClient | None = None
        if not without_ray():
            try:
                join_ray(cluster_ref.cluster_spec.name)
            except ClusterError as error:
                self._refusal = error
        self.outer_steps = cluster_ref.steps
        super().__init__(cluster_ref.cluster_spec, None)

    @cached_property
    def client(self) -> AsyncClient:  # type: ignore[override]  # nobody sets it
        """The client, on the loop that uses this handle first."""
        self.check_open()
        if self._refusal is not None:
            raise self._refusal
        refuse_fork("a handle from another process")
        self._used = client_for(self._cluster_ref)
        self._used.client.continue_session(self._cluster_ref.mark)
        return self._used.client

    @property
    def client_settings(self) -> ClientSettings:
        """See AsyncCluster."""
        return self._cluster_ref.settings

    def cluster_ref(self) -> ClusterReference:
        """See AsyncCluster."""
        unused = self._used is None and self.reopened is None
        cluster_ref = self._cluster_ref if unused else super().cluster_ref()
        return cluster_ref._replace(steps=(*self.outer_steps, *running_steps()))

    async def close(self) -> None:
        """Release the handle; the cluster continues."""
        self._closed = True
        if self._used is not None:
            self._cluster_ref = self.cluster_ref()  # a closed handle can still be passed on
            used, self._used = self._used, None
            used.release()

    def __del__(self) -> None:
        # A task cannot be expected to close its arguments, so there is no warning. The end of
        # the process closes everything, and the modules that `leave` needs may be gone by then.
        if not self._closed and self._used is not None and not self._is_ending():
            self._used.release()


class UnpickledKv(AsyncKv[V]):
    """A key-value handle for asyncio from another process."""

    def __init__(self, cluster_ref: ClusterReference, codec: ValueCodec[V]) -> None:
        self.holder: UnpickledCluster = UnpickledCluster(cluster_ref)
        self._builder = OperationBuilder(codec, cluster_ref.settings)
        self.op = Steps(self._builder)

    @cached_property
    def _client(self) -> AsyncClient:  # type: ignore[override]  # nobody sets it
        return self.holder.client


class UnpickledQueue(AsyncQueue[V]):
    """A queue for asyncio from another process."""

    def __init__(
        self,
        cluster_ref: ClusterReference,
        name: str,
        codec: ValueCodec[V],
        options: dict[str, Any],
    ) -> None:
        self._holder: UnpickledCluster = UnpickledCluster(cluster_ref)
        self._builder = QueueOperationBuilder(
            name, codec, cluster_ref.settings, cluster=cluster_ref.cluster_spec.uuid, **options
        )
        self.name = name
        self.op = QueueSteps(self._builder)

    @cached_property
    def _client(self) -> AsyncClient:  # type: ignore[override]  # nobody sets it
        return self._holder.client


def unpickle_cluster(cluster_ref: ClusterReference) -> Cluster:
    """A blocking handle from another process."""
    return Cluster(UnpickledCluster(cluster_ref))


def unpickle_kv(cluster_ref: ClusterReference, codec: Any) -> Kv[Any]:
    """A blocking key-value handle from another process."""
    return unpickle_cluster(cluster_ref).kv(codec)


def unpickle_queue(
    cluster_ref: ClusterReference, name: str, codec: Any, options: dict[str, Any]
) -> Queue[Any]:
    """A blocking queue from another process."""
    return unpickle_cluster(cluster_ref).queue(name, codec, **options)


def unpickle_ticket(cluster_ref: ClusterReference, queue: str, id: int, codec: Any) -> Ticket:
    """A blocking ticket from another process."""
    return unpickle_cluster(cluster_ref).queue(queue, codec).ticket(id)


def unpickle_async_ticket(
    cluster_ref: ClusterReference, queue: str, id: int, codec: Any
) -> AsyncTicket:
    """A ticket for asyncio from another process."""
    cluster = UnpickledCluster(cluster_ref)
    return AsyncTicket(lambda: cluster.client, queue, id, codec, cluster)
