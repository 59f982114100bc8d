"""Starting, finding and stopping clusters, in blocking code.

Each function does the same as in `raycons.aio`, on the background loop of the process.
"""

import asyncio
import contextlib
import os
from collections.abc import Callable, Coroutine
from functools import partial
from types import TracebackType
from typing import Any, Literal, Self, overload

from raycons.arguments import check_seconds
from raycons.config import MemberSettings, RaftSettings, Roles
from raycons.consensus.quorum import QuorumSystem
from raycons.errors import Closed, RayconsError
from raycons.features.api.arguments import check_start
from raycons.features.api.blocking_features import Coordination
from raycons.features.api.file_batches import FileBatches
from raycons.features.api.handle import AsyncCluster, connect_cluster, open_handles
from raycons.features.api.lifecycle import (
    prepare_restore,
    prepare_start,
    stop_cluster,
    stop_without_ray,
)
from raycons.features.api.references import unpickler_for
from raycons.features.archive.settings import ArchiveSettings, archive_to_destroy
from raycons.features.backups.saving import Backup, Progress  # noqa: F401 - see `forward`
from raycons.features.etcd.settings import EtcdSettings
from raycons.features.kv.blocking import Kv
from raycons.features.kv.handle import Level
from raycons.features.queues.stats import QueuePage, Which  # noqa: F401 - see `forward`
from raycons.features.rate_limits.handles import Limiters
from raycons.features.rate_limits.stats import LimitPage  # noqa: F401 - see `forward`
from raycons.features.state_machine.handles import StateMachine, handle_options
from raycons.runtime.client.background import background
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.forwarding import forward
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.client.syncing import sync
from raycons.runtime.cluster.connection import reopen_client
from raycons.runtime.cluster.eligibility import Hosts
from raycons.runtime.cluster.joining import Connection
from raycons.runtime.cluster.listing import ClusterSummary, list_with_timeout, try_join_ray
from raycons.runtime.cluster.naming import check_name
from raycons.runtime.cluster.ray_connection.connecting import (
    check_not_in_worker,
    join_or_start_ray,
    join_ray,
)
from raycons.runtime.cluster.settings import Protocol, Reads, Storage, TransportKind
from raycons.runtime.cluster.start_notice import StartNotice
from raycons.runtime.cluster.status import ClusterStatus  # noqa: F401 - see `forward`
from raycons.runtime.cluster.task_clients import task_connections
from raycons.runtime.forks import forked, refuse_fork, without_ray
from raycons.runtime.serialization.codecs import ValueCodec
from raycons.runtime.serialization.unreadable import TolerantCodec
from raycons.runtime.store.host import absolute_root
from raycons.runtime.transport.contract import PeerId  # noqa: F401 - see `forward`


class Cluster(Coordination, FileBatches, Limiters):
    """A thread-safe handle to a cluster, returned by `raycons.start` or `raycons.connect`."""

    def __init__(self, cluster: AsyncCluster) -> None:
        self._cluster = cluster
        # Not a method: the client would then reference this object, and keep it from being
        # garbage-collected.
        connect = partial(_client_of_this_process, cluster, os.getpid())
        owns = cluster.owns_client or without_ray()
        self._client = BlockingClient(connect, cluster.client_settings, cluster, owns=owns)

    def __reduce__(self) -> tuple[Any, ...]:
        return unpickler_for("unpickle_cluster"), (self._cluster.cluster_ref(),)

    @property
    def name(self) -> str:
        """The cluster's name."""
        return self._cluster.name

    @property
    def uuid(self) -> str:
        """A unique ID that distinguishes this cluster from others with the same name."""
        return self._cluster.uuid

    @overload
    def kv(self) -> Kv[bytes]: ...
    @overload
    def kv[V](self, codec: ValueCodec[V]) -> Kv[V]: ...
    @overload
    def kv(self, codec: str | ValueCodec[Any], *, strict: bool = ...) -> Kv[Any]: ...
    def kv(self, codec: Any = "bytes", *, strict: bool = True) -> Kv[Any]:
        """Return the key-value store. With a codec, it stores Python objects instead of bytes.

        Args:
            codec: "bytes", "msgpack", "json", "cloudpickle", or a custom codec. "cloudpickle" can
                run code when decoding, so use it only if you trust everyone with write access.
            strict: raise BadArgument for a value that the codec cannot decode. Otherwise the value
                is returned as a `raycons.Unreadable`.
        """
        self._cluster.check_open()
        return Kv(self._client, codec if strict else TolerantCodec(codec))

    @overload
    def state_machine[Replicated](
        self,
        cls: type[Replicated],
        *,
        level: Level = "linearizable",
        max_lag: float | None = None,
        timeout: float | None = None,
    ) -> Replicated: ...

    @overload
    def state_machine(
        self,
        *,
        level: Level = "linearizable",
        max_lag: float | None = None,
        timeout: float | None = None,
    ) -> StateMachine: ...

    def state_machine(
        self,
        cls: type | None = None,
        *,
        level: Level = "linearizable",
        max_lag: float | None = None,
        timeout: float | None = None,
    ) -> Any:
        """Return a handle to the object of a cluster that was started with `state_machine=`.

        The handle has the object's public methods and properties, and does not need its class.

        Args:
            cls: the replicated class, so that editors and type checkers know the methods.
            level: the consistency of queries, as for `Kv.get`.
            max_lag: for queries, as for `Kv.get`.
            timeout: how many seconds each call waits.

        Raises:
            Unsupported: the cluster has no state machine.
            BadArgument: its class has another name than `cls`.
        """
        self._cluster.check_open()
        options = handle_options(self._cluster.cluster_spec, cls, level, max_lag, timeout)
        return StateMachine(self, self._client, options, cls)

    status = forward(AsyncCluster.status)
    queue_stats = forward(AsyncCluster.queue_stats)
    limit_stats = forward(AsyncCluster.limit_stats)
    digest = forward(AsyncCluster.digest)
    transfer_leader = forward(AsyncCluster.transfer_leader)
    members = forward(AsyncCluster.members)
    backup = forward(AsyncCluster.backup)
    add_member = forward(AsyncCluster.add_member)
    remove_member = forward(AsyncCluster.remove_member)
    fault = forward(AsyncCluster.fault)
    kill_member = forward(AsyncCluster.kill_member)

    def sync(self, *, timeout: float | None = 60.0) -> None:
        """Wait until the archive contains every write acknowledged before this call.

        Those writes then survive the loss of all disks. Without an archive, this returns
        immediately.

        Raises ArchiveError with the cause after `timeout` seconds or, if `timeout` is None, once
        the lag exceeds `max_lag`. The writes remain on disk. Raises ClusterLost if the cluster has
        since resumed without those disks.
        """
        self._cluster.check_open()
        timeout_s = None if timeout is None else check_seconds("timeout", timeout)
        self._client.run(lambda client: sync(client, timeout_s))  # also in a forked child

    def close(self) -> None:
        """Close the handle and fail its in-flight operations. The cluster keeps running."""
        if self._cluster.is_shared:
            return
        self._client.count_pages()
        with contextlib.suppress(Closed):  # the interpreter is exiting
            background().run(self._cluster.close())
        self._client.close()

    def _check_open(self) -> None:
        self._cluster.check_open()

    def _wait[T](self, call: Callable[[AsyncCluster], Coroutine[Any, Any, T]]) -> T:
        return background().run(call(self._cluster))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await asyncio.to_thread(self.close)

    def _repr_html_(self) -> str | None:
        """Its members for a notebook, which shows the `repr` if the cluster does not answer."""
        with contextlib.suppress(RayconsError):
            return self._wait(AsyncCluster._html_table)
        return None

    def __repr__(self) -> str:
        return f"Cluster({self.name!r}, uuid={self.uuid!r})"


async def _client_of_this_process(cluster: AsyncCluster, process: int) -> AsyncClient:
    # A forked child does not have its parent's event loop, and must not use its parent's session.
    if os.getpid() == process and not without_ray():
        return cluster.client
    # A handle that was sent, as to the processes of a pool, lacks the secret, but the child has
    # inherited the handles of its parent.
    inherited: list[AsyncCluster | Connection] = [*open_handles(cluster.name), *task_connections()]
    same = (
        each for each in (cluster, *inherited) if each.cluster_spec.cluster_uuid == cluster.uuid
    )
    known = next((each for each in same if each.cluster_spec.secret), None)
    if known is None:
        raise forked("a handle that came from another process")
    reopened = await reopen_client(
        known.cluster_spec, known.client.members, cluster.client_settings
    )
    reopened.continue_session(cluster.cluster_ref().mark)
    cluster.reopened = reopened
    return reopened


def start(
    name: str,
    *,
    state_machine: object = None,
    version: int | None = None,
    replicas: int | None = None,
    storage: Storage | None = None,
    protocol: Protocol | None = None,
    quorums: QuorumSystem | None = None,
    roles: Roles | None = None,
    transport: TransportKind | None = None,
    reads: Reads | None = None,
    path: str | os.PathLike[str] | None = None,
    port_range: tuple[int, int] | None = None,
    fault_injection: bool | None = None,
    repair_grace: float | None = None,
    raft: RaftSettings | None = None,
    member: MemberSettings | None = None,
    hosts: Hosts | None = None,
    etcd: int | EtcdSettings | None = None,
    archive: str | os.PathLike[str] | ArchiveSettings | Literal[False] | None = None,
    client: ClientSettings | None = None,
    machines: int = 1,
    timeout: float = 60.0,
) -> Cluster:
    """Create the cluster `name`, resume it from disk, or connect to it if it is running.

    An existing cluster keeps any setting that you omit. Where an argument lists several choices,
    the first is the default for a new cluster.

    Uses the Ray cluster that this process is connected to, the one at RAY_ADDRESS, or one on this
    host. On this host, that is either the Ray instance running `name`, even if another program
    started it for its own use, or a long-running instance. If there is none, starts Ray locally.

    Args:
        name: up to 64 letters, digits, '.', '_' or '-'.
        state_machine: a plain class, or an instance of one, of which every member holds a copy; see
            `Cluster.state_machine`. The cluster stores its code. An existing cluster keeps its
            object, and must have been created with this argument.
        version: the version of that class; default: 0. Increase it whenever the code changes. All
            members then switch at the same call, and first run the optional method
            `__upgrade__(self, version)` with the old version. If it raises, nothing changes.
            If the code has changed but the version has not, `start` raises BadArgument;
            `connect` attaches without comparing.
        replicas: the number of members that hold the data. The default of 3 tolerates one failure,
            and 5 tolerates two.
        storage: with "disk", a write is acknowledged once a majority has it on disk. With "memory",
            a majority has it in memory, so it is lost if that majority or the Ray cluster fails.
        protocol: "raft", "multipaxos", or "caspaxos" (single keys only, without a leader). Part of
            the data format.
        quorums: which sets of replicas form a quorum, or with `roles`, which sets of acceptors. It
            numbers them 1 to n. Defaults to a majority. "multipaxos" and "caspaxos" also accept
            Flexible, Grid and Weighted. Part of the data format.
        roles: for "multipaxos", the number of dedicated actors per role. By default, every member
            plays all roles. Fixed for the lifetime of the cluster.
        transport: "tcp" uses sockets between the members. "actor" uses Ray actor calls, which are
            slower but need only Ray's own ports.
        reads: "read-index" does not rely on clocks. With "lease", the leader serves reads
            immediately, but a failed leader is replaced only after its lease expires. Leases
            require clocks that keep running: a leader in a paused or migrated virtual machine may
            briefly return stale values.
        path: the data root on each host. Defaults to the cluster's existing location. A new cluster
            uses RAYCONS_HOME if it is set, and the user's data directory otherwise.
        port_range: (first, last) for the members' ports; default: any free port.
        fault_injection: allow `Cluster.fault`, for tests.
        repair_grace: how many seconds a member can be down before it is replaced; default: 30.
        raft: the protocol's timing and limits.
        member: the members' limits. Part of the data format, like `replicas` and `storage`.
        hosts: the labels that a Ray node must have to hold replicas, as in Ray's `label_selector`.
            "default" excludes spot instances and nodes that an autoscaler may terminate. {} allows
            any host.
        etcd: serve the etcd API on every host that has a member. Pass a loopback port, an
            `EtcdSettings`, or False to disable it. This also applies to a running cluster, and
            replaces all previous etcd settings.
        archive: keep a copy of all data at this address (`s3://bucket/path`, `gs://`, `az://`, or a
            shared folder), and recover from it if a majority of the disks is lost. Default:
            RAYCONS_ARCHIVE; False ignores that variable. A cluster that already has an archive
            keeps it.
        client: this handle's limits and timing.
        machines: the number of eligible hosts to wait for before creating a new cluster. With fewer
            hosts than `replicas`, some members share a host, and move when more hosts join Ray.
        timeout: how many seconds to wait for a leader after connecting to Ray. Time spent reading
            or writing an archive does not count.

    Raises:
        BadArgument: an argument is invalid.
        ClusterExists: a cluster with this name has different settings or a different location.
        MembersMissing: the cluster exists, but too few of its members started in time, or too many
            of their stores are lost. Nothing was created. The subclass ClusterHeld means that it is
            running in another Ray instance.
        ArchiveError: the archive cannot be used. The subclass ArchiveHeld means that another
            running cluster owns it.
        InsideRayWorker: called in a task or actor.
        Unsupported: `etcd` or `archive` was used with CASPaxos.
        ProtocolMismatch: the cluster is running on a release before 0.10.0.
        ClusterError: Ray or a host rejected the request, or the cluster is running but a host
            cannot serve the etcd API.
    """
    settings, open_cluster = prepare_start("raycons.start", **locals())
    with StartNotice(name):
        join_or_start_ray(name, settings.path)
        return Cluster(background().run(open_cluster()))


def restore(
    file: str | os.PathLike[str],
    name: str | None = None,
    *,
    replicas: int | None = None,
    storage: Storage | None = None,
    path: str | os.PathLike[str] | None = None,
    machines: int = 1,
    timeout: float = 60.0,
    progress: Progress | None = None,
) -> Cluster:
    """Create a cluster from a backup, or as a copy of an archived cluster.

    Revisions, fencing tokens and IDs start above those of the old cluster. Its locks are released,
    and items that its workers had taken return to their queues. If you restore under a different
    name, jobs and schedules are paused, and durable actors start on first use. etcd gateways are
    not restored.

    Args:
        file: a file written by `Cluster.backup` or `raycons backup`, in this or an older version,
            or the address of an archive. Copying an archive requires a different `name`, and does
            not affect the cluster that owns it.
        name: the new cluster's name, which must not be in use. Defaults to the old cluster's name.
        replicas: defaults to the old cluster's replica count.
        storage: defaults to the old cluster's storage.
        path: the data root on each host, with the same default as for any new cluster.
        machines: the number of hosts to wait for before creating the cluster.
        timeout: how many seconds to wait for the hosts, and for a leader once the data is loaded.
        progress: called with the number of bytes restored so far and the total.

    Raises:
        BadArgument, StoreCorrupt, StoreFormatMismatch: the file cannot be restored.
        ClusterExists: a cluster with this name already exists.
        MembersMissing, InsideRayWorker, ClusterError: see `start`.
    """
    open_cluster = prepare_restore("raycons.restore", **locals())
    join_or_start_ray()
    return Cluster(background().run(open_cluster()))


def connect(name: str, *, client: ClientSettings | None = None, timeout: float = 60.0) -> Cluster:
    """Connect to the running cluster `name`, from any driver, task or actor.

    If there is no such cluster, immediately raises ClusterNotFound, which lists the known names.
    Raises Unavailable if no member responds within `timeout` seconds of connecting to Ray.
    """
    refuse_fork("raycons.connect")
    check_name(name)
    timeout, client = check_start(timeout, client)
    join_ray(name)
    return Cluster(background().run(connect_cluster(name, client, timeout_s=timeout)))


def stop(
    name: str,
    *,
    destroy: bool = False,
    path: str | os.PathLike[str] | None = None,
    archive: str | os.PathLike[str] | ArchiveSettings | None = None,
    timeout: float = 600.0,
) -> None:
    """Stop the cluster's members. Their data is kept, so `start` can resume the cluster.

    A cluster with a replicated class first takes a snapshot, from which a new Python can resume.

    Args:
        name: the cluster's name.
        destroy: also delete the data on all live hosts, and the archive, unless another cluster has
            resumed from it.
        path: the data root of a cluster that is not running. Defaults to the root recorded on the
            hosts, falling back to the default root.
        archive: the archive to delete with `destroy`, if the cluster has no disks here.
        timeout: how many seconds to wait before raising ClusterError, in which case the cluster may
            still be running. Deleting data on hosts that have only Ray installed can take minutes.

    Members whose files were deleted lose their data when they stop. If too few stores would be left
    to resume the cluster, this raises ClusterError: make a backup, and then destroy it.

    Before it destroys a running cluster, this finishes its open database transactions. If some
    cannot be finished, a warning lists them with their decisions.

    If Ray is not running, this acts on the local host, provided that no other host has any of the
    cluster's data.

    Raises ClusterNotFound if there is no such cluster, ClusterHeld if it is running in another Ray
    instance, and InsideRayWorker in a task or actor. Raises ArchiveError if the cluster stopped but
    its archive is missing the latest writes.
    """
    refuse_fork("raycons.stop")
    check_not_in_worker("raycons.stop")
    check_name(name)
    root, timeout = absolute_root(path), check_seconds("timeout", timeout)
    url = archive_to_destroy(archive, destroy=destroy)
    if stop_without_ray(name, destroy=destroy, path=root, archive=url):
        return
    background().run(stop_cluster(name, destroy=destroy, path=root, timeout_s=timeout, archive=url))


def clusters(*, timeout: float = 600.0) -> tuple[ClusterSummary, ...]:
    """List the clusters that are running in the current Ray cluster or have data on its hosts.

    If Ray is not running, lists the clusters with data on this host. Each summary includes the
    name, state, replica count, size on disk, location, and time of the last state change. Hosts
    that do not respond are skipped. Raises Unavailable after `timeout` seconds.
    """
    refuse_fork("raycons.clusters")
    return background().run(list_with_timeout(timeout, with_ray=try_join_ray()))
