"""A handle for a running cluster, for asyncio: its keys, its backups, its pickling and its end."""

from __future__ import annotations

import os
import sys
import warnings
import weakref
from collections.abc import Mapping
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, overload

from raycons.arguments import check_seconds
from raycons.features.api.features import AsyncCoordination
from raycons.features.api.file_batches import AsyncFileBatches
from raycons.features.api.members import AsyncMembership
from raycons.features.api.monitoring import AsyncMonitoring
from raycons.features.api.references import (
    ClusterReference,
    HandleUnpickler,
    Reduced,
    unpickler_for,
)
from raycons.features.kv.handle import AsyncKv, Level
from raycons.features.rate_limits.handles import AsyncLimiters
from raycons.features.state_machine.handles import AsyncStateMachine, handle_options
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.client.syncing import sync
from raycons.runtime.cluster.joining import Connection, open_connection
from raycons.runtime.cluster.member_actors import ClusterSpec, MemberActors
from raycons.runtime.member.ray_support.rediscovery import FoundMember
from raycons.runtime.serialization.codecs import ValueCodec
from raycons.runtime.serialization.unreadable import TolerantCodec
from raycons.runtime.transport.contract import PeerId

if TYPE_CHECKING:
    from raycons.features.backups.saving import Backup, Progress


_open: weakref.WeakSet[AsyncCluster] = weakref.WeakSet()


def open_handles(name: str) -> list[AsyncCluster]:
    """The open handles of this process for cluster `name`."""
    return [handle for handle in list(_open) if handle.name == name]


class AsyncCluster(
    AsyncMonitoring, AsyncMembership, AsyncFileBatches, AsyncCoordination, AsyncLimiters
):
    """A handle to a cluster, returned by `raycons.aio.start` or `raycons.aio.connect`.

    A handle that is garbage-collected without `close` closes its connections and emits a
    ResourceWarning.
    """

    owns_client = True  # no other handle uses it
    is_shared = False  # by all units of a worker, so that none of them closes it

    def __init__(self, cluster_spec: ClusterSpec, client: AsyncClient | None) -> None:
        """`client`: None if a subclass creates it later."""
        self.cluster_spec = cluster_spec  # what all members share, including the secret
        if client is not None:
            self.client = client
        self.reopened: AsyncClient | None = None  # the client of a forked child
        self._actors = MemberActors(cluster_spec)
        self._closed = False
        _open.add(self)

    @classmethod
    async def open(
        cls,
        cluster_spec: ClusterSpec,
        settings: ClientSettings | None,
        found: Mapping[PeerId, FoundMember] | None = None,
    ) -> AsyncCluster:
        """Connect to the cluster that `cluster_spec` describes.

        `found` are the members that answered just now; None: look for them.
        """
        return cls._of(await Connection.open(cluster_spec, settings, found))

    @classmethod
    def _of(cls, connection: Connection) -> AsyncCluster:
        cluster = cls(connection.cluster_spec, connection.client)
        cluster._actors.add(connection.found)
        return cluster

    @property
    def client_settings(self) -> ClientSettings:
        """This handle's limits and timing."""
        return self.client.settings

    def cluster_ref(self) -> ClusterReference:
        """What a handle in another process needs to continue this one's session."""
        client = self.reopened or self.client
        return ClusterReference.of(self.cluster_spec, self.client_settings, client.session_position)

    def __reduce__(self) -> tuple[Any, ...]:
        return unpickler_for("UnpickledCluster"), (self.cluster_ref(),)

    def reduce_kv(self, codec: Any, *, blocking: bool) -> Reduced:
        unpickler = unpickler_for("unpickle_kv" if blocking else "UnpickledKv")
        return unpickler, (self.cluster_ref(), codec)

    def reduce_queue(
        self, name: str, codec: Any, options: dict[str, Any], *, blocking: bool
    ) -> Reduced:
        unpickler = unpickler_for("unpickle_queue" if blocking else "UnpickledQueue")
        return unpickler, (self.cluster_ref(), name, codec, options)

    def reduce_ticket(self, queue: str, id: int, codec: Any, *, blocking: bool) -> Reduced:
        name: HandleUnpickler = "unpickle_ticket" if blocking else "unpickle_async_ticket"
        return unpickler_for(name), (self.cluster_ref(), queue, id, codec)

    def reduce_lock(
        self, name: str, claim: tuple[Any, ...], on_lost: object, *, blocking: bool
    ) -> Reduced:
        unpickler = unpickler_for("unpickle_lock" if blocking else "unpickle_async_lock")
        return unpickler, (self.cluster_ref(), name, claim, on_lost)

    @overload
    def kv(self) -> AsyncKv[bytes]: ...
    @overload
    def kv[V](self, codec: ValueCodec[V]) -> AsyncKv[V]: ...
    @overload
    def kv(self, codec: str | ValueCodec[Any], *, strict: bool = ...) -> AsyncKv[Any]: ...
    def kv(self, codec: Any = "bytes", *, strict: bool = True) -> AsyncKv[Any]:
        """Return the key-value store. With a codec, it stores Python objects instead of bytes.

        Args:
            codec: "bytes", "msgpack", "json", "cloudpickle", or a custom codec. "cloudpickle" can
                run code when decoding, so use it only if you trust everyone with write access.
            strict: raise BadArgument for a value that the codec cannot decode. Otherwise the value
                is returned as a `raycons.Unreadable`.
        """
        self.check_open()
        kv: AsyncKv[Any] = AsyncKv(self.client, codec if strict else TolerantCodec(codec))
        kv.holder = self
        return kv

    def state_machine(
        self,
        cls: type | None = None,
        *,
        level: Level = "linearizable",
        max_lag: float | None = None,
        timeout: float | None = None,
    ) -> AsyncStateMachine:
        """Return a handle to the cluster's object; see `raycons.Cluster.state_machine`.

        The handle is not typed, and checks the name of `cls` at its first call.
        """
        self.check_open()
        options = handle_options(self.cluster_spec, cls, level, max_lag, timeout)
        return AsyncStateMachine(self, options, cls)

    async def sync(self, *, timeout: float | None = 60.0) -> None:
        """Wait until the archive contains every write acknowledged before this call.

        Those writes then survive the loss of all disks. Without an archive, this returns
        immediately.

        Raises ArchiveError with the cause after `timeout` seconds or, if `timeout` is None, once
        the lag exceeds `max_lag`. The writes remain on disk. Raises ClusterLost if the cluster has
        since resumed without those disks.
        """
        self.check_open()
        await sync(self.client, None if timeout is None else check_seconds("timeout", timeout))

    async def backup(
        self, file: str | os.PathLike[str], *, progress: Progress | None = None
    ) -> Backup:
        """Write a point-in-time backup of the cluster to `file`; see `raycons.restore`.

        The cluster keeps serving requests, and `file` is replaced only once the backup is complete.
        The backup contains all keys, queues, steps and durable actors, but not the key history.
        `progress` is called with the number of bytes copied so far and the estimated total, which
        is 0 until it is known.

        Raises Unsupported for clusters without a log. Can also raise Unavailable or OSError. If too
        many stores are known to be lost, it raises Unavailable at once, and says how to recover.
        """
        from raycons.features.backups.saving import save

        self._check_usable("backup")
        return await save(self.cluster_spec, self.client, Path(file), progress)

    async def close(self) -> None:
        """Close the handle and fail its in-flight operations. The cluster keeps running."""
        self._closed = True
        _open.discard(self)
        await self.client.close()

    _is_ending = staticmethod(sys.is_finalizing)  # the name `sys` may be gone by then

    def __del__(self) -> None:
        # A program that exits closes everything: no reason to warn.
        if not self._closed and not self._is_ending():
            warnings.warn(
                f"a handle on cluster {self.name!r} was dropped without close(); use it in a with "
                "statement, or close it",
                ResourceWarning,
                source=self,
                stacklevel=2,
            )
            self.client.drop()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"AsyncCluster({self.name!r}, uuid={self.uuid!r})"


async def connect_cluster(
    name: str, client: ClientSettings | None = None, *, timeout_s: float = 60.0
) -> AsyncCluster:
    """A handle on the running cluster `name`; raises as `open_connection` does."""
    return AsyncCluster._of(await open_connection(name, client, timeout_s=timeout_s))
