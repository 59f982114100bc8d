"""Handles that are passed to tasks and actors: `cluster`, `kv`, locks, queues and tickets.

sender     pickles the cluster's identity, and the newest revision that it has seen
receiver   makes a handle that finds the members by name at its first use, and whose session
           reads include that revision

A handle also arrives where it cannot serve, and its first use raises the reason: a pool's process
that fails to unpickle its arguments ends without one.
"""

import asyncio
from functools import partial
from typing import Any, Self, cast

from raycons.errors import ClusterError
from raycons.features.api.blocking import Cluster
from raycons.features.api.handle import AsyncCluster
from raycons.features.api.references import ClusterReference
from raycons.features.api.shared_clients import PooledClient, client_for
from raycons.features.kv.blocking import Kv
from raycons.features.kv.builder import OperationBuilder
from raycons.features.kv.handle import AsyncKv
from raycons.features.kv.transactions import Steps
from raycons.features.locks.any_loop import AnyLoopLock
from raycons.features.locks.blocking import Lock
from raycons.features.locks.handles import AsyncElection, AsyncLock, label_of, lock_claim_request
from raycons.features.once.nesting import running_steps
from raycons.features.queues import AsyncQueue, AsyncTicket
from raycons.features.queues.blocking import Queue, Ticket
from raycons.features.queues.builder import QueueOperationBuilder
from raycons.features.queues.steps import QueueSteps
from raycons.features.rate_limits.loans import PermitPools
from raycons.runtime.client.claims.acquiring import OnLost
from raycons.runtime.client.claims.claim_request import ClaimRequest
from raycons.runtime.client.long_waits import in_batch_worker
from raycons.runtime.client.requests.follower_reads import SessionPosition
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.ray_connection.connecting import join_ray
from raycons.runtime.forks import refuse_fork, without_ray
from raycons.runtime.serialization.codecs import ValueCodec, codec_named
from raycons.runtime.serialization.unreadable import TolerantCodec


class UnpickledCluster(AsyncCluster):
    """A cluster's handle from another process, with a client for each event loop that uses it.

    The first use raises ClusterNotFound if no Ray runs here, and ClusterLost if the cluster is
    gone.
    """

    owns_client = False

    def __init__(self, cluster_ref: ClusterReference) -> None:
        self._cluster_ref = cluster_ref
        self._refusal: ClusterError | None = None
        self._used: dict[asyncio.AbstractEventLoop | None, PooledClient] = {}
        self._limits: PermitPools | None = None
        if not without_ray():
            try:
                join_ray(cluster_ref.cluster_spec.name, uuid=cluster_ref.cluster_spec.uuid)
            except ClusterError as error:
                self._refusal = error
        self.outer_steps = cluster_ref.steps
        self.is_shared = in_batch_worker() and _is_part_of_function()
        super().__init__(cluster_ref.cluster_spec, None)

    @property
    def client(self) -> AsyncClient:  # type: ignore[override]  # nobody sets it
        """The client for the running loop."""
        if (used := self._used.get(asyncio._get_running_loop())) is not None:
            return used.client
        self.check_open()
        if self._refusal is not None:
            raise self._refusal
        refuse_fork("a handle from another process")
        self._cluster_ref = self._cluster_ref._replace(mark=self._position())
        for loop in [each for each in [*self._used] if each and each.is_closed()]:
            self._used.pop(loop, None)
        used = self._used[asyncio.get_running_loop()] = client_for(self._cluster_ref)
        used.client.continue_session(self._cluster_ref.mark)
        return used.client

    @property
    def client_settings(self) -> ClientSettings:
        return self._cluster_ref.settings

    def cluster_ref(self) -> ClusterReference:
        steps = (*self.outer_steps, *running_steps())
        return self._cluster_ref._replace(mark=self._position(), steps=steps)

    def _position(self) -> SessionPosition:
        """How far the session is, on all loops."""
        clients = [self.reopened, *(each.client for each in [*self._used.values()])]
        marks = [each.session_position for each in clients if each] or [self._cluster_ref.mark]
        return SessionPosition(*map(max, zip(*marks, strict=True)))

    def kv(self, codec: Any = "bytes", *, strict: bool = True) -> AsyncKv[Any]:
        self.check_open()
        return UnpickledKv(self, codec_named(codec) if strict else TolerantCodec(codec))

    def queue(self, name: str, codec: Any = "cloudpickle", **options: Any) -> AsyncQueue[Any]:
        self.check_open()
        return UnpickledQueue(self, name, codec_named(codec), options)

    def election(self, name: str, *, on_lost: OnLost | None = None) -> AsyncElection:
        if _has_own_loop():
            return super().election(name, on_lost=on_lost)
        return self._any_loop_lock(name, lock_claim_request("election", name, 1, 1, None), on_lost)

    def _lock(self, name: str, wants: ClaimRequest, on_lost: OnLost | None) -> AsyncLock:
        if _has_own_loop():
            return super()._lock(name, wants, on_lost)
        return self._any_loop_lock(name, wants, on_lost)

    def _any_loop_lock(
        self, name: str, wants: ClaimRequest, on_lost: OnLost | None
    ) -> AsyncElection:
        make = partial(_blocking_lock, Cluster(self), name, wants)
        return cast(AsyncElection, AnyLoopLock(make, on_lost))

    def _pools(self) -> PermitPools:
        return super()._pools() if _has_own_loop() else self._process_pools()

    def _process_pools(self) -> PermitPools:
        self.check_open()
        if self._limits is None or self._limits.inherited:
            self._limits = Cluster(self)._process_pools()
        return self._limits

    async def close(self) -> None:
        """Release the handle; the cluster continues."""
        self.__exit__()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        if not self.is_shared:
            self._closed = True
            self._cluster_ref = self.cluster_ref()  # a closed handle can still be passed on
            self._release()

    def _release(self) -> None:
        used, self._used = self._used, {}
        for each in used.values():
            each.release()

    def __del__(self) -> None:
        # A task cannot be expected to close its arguments, so there is no warning. The end of
        # the process closes everything, and the modules that `leave` needs may be gone by then.
        if not self._closed and not self._is_ending():
            self._release()


def _has_own_loop() -> bool:
    """Whether the caller's event loop can look after what it holds; see `locks.any_loop`."""
    return not in_batch_worker() and asyncio._get_running_loop() is not None


def _is_part_of_function() -> bool:
    from raycons.features.jobs.maps.code.functions import is_loading

    return is_loading()


def _holder(cluster: ClusterReference | UnpickledCluster) -> UnpickledCluster:
    return cluster if isinstance(cluster, UnpickledCluster) else UnpickledCluster(cluster)


class UnpickledKv[V](AsyncKv[V]):
    """A key-value handle for asyncio from another process."""

    def __init__(self, cluster: ClusterReference | UnpickledCluster, codec: ValueCodec[V]) -> None:
        self.holder: UnpickledCluster = _holder(cluster)
        self._builder = OperationBuilder(codec, self.holder.client_settings)
        self.op = Steps(self._builder)

    @property
    def _client(self) -> AsyncClient:  # type: ignore[override]  # nobody sets it
        return self.holder.client


class UnpickledQueue[V](AsyncQueue[V]):
    """A queue for asyncio from another process."""

    def __init__(
        self,
        cluster: ClusterReference | UnpickledCluster,
        name: str,
        codec: ValueCodec[V],
        options: dict[str, Any],
    ) -> None:
        self._holder: UnpickledCluster = _holder(cluster)
        self._builder = QueueOperationBuilder(
            name, codec, self._holder.client_settings, cluster=self._holder.uuid, **options
        )
        self.name = name
        self.op = QueueSteps(self._builder)

    @property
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


def unpickle_lock(
    cluster_ref: ClusterReference, name: str, claim: tuple[Any, ...], on_lost: OnLost | None
) -> Lock:
    """A blocking lock from another process."""
    return _blocking_lock(unpickle_cluster(cluster_ref), name, ClaimRequest(*claim), on_lost)


def unpickle_async_lock(
    cluster_ref: ClusterReference, name: str, claim: tuple[Any, ...], on_lost: OnLost | None
) -> AsyncLock:
    """A lock for asyncio from another process."""
    return UnpickledCluster(cluster_ref)._any_loop_lock(name, ClaimRequest(*claim), on_lost)


def _blocking_lock(
    cluster: Cluster, name: str, wants: ClaimRequest, on_lost: OnLost | None
) -> Lock:
    if wants.name == label_of("election", name):
        return cluster.election(name, on_lost=on_lost)
    return cluster._lock(name, wants, on_lost)


def unpickle_ticket(cluster_ref: ClusterReference, queue: str, id: int, codec: Any) -> Ticket:
    """A blocking ticket from another process."""
    return unpickle_cluster(cluster_ref).queue(queue, codec).ticket(id)


def unpickle_async_ticket(
    cluster_ref: ClusterReference, queue: str, id: int, codec: Any
) -> AsyncTicket:
    """A ticket for asyncio from another process."""
    cluster = UnpickledCluster(cluster_ref)
    return AsyncTicket(lambda: cluster.client, queue, id, codec, cluster)
