"""Starting, finding and stopping clusters, in blocking code.

Each function does the same as in `raycons.aio`, on the background loop of the process.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable, Coroutine
from functools import partial
from types import TracebackType
from typing import Any, Literal, Self, TypeVar, overload

from raycons.api.arguments import (
    absolute_root,
    check_start,
    parse_etcd_argument,
    restore_overrides,
    settings_of_start,
)
from raycons.api.blocking_features import Coordination
from raycons.api.file_batches import FileBatches
from raycons.api.handle import AsyncCluster, connect_cluster, open_handles
from raycons.api.lifecycle import restore_backup, start_cluster, stop_cluster, stop_without_ray
from raycons.api.references import unpickler_for
from raycons.archive.settings import ArchiveSettings, archive_to_destroy, check_archive
from raycons.backups.saving import Backup, Progress  # noqa: F401 - see `forward`
from raycons.client.background import background
from raycons.client.blocking import BlockingClient
from raycons.client.forwarding import forward
from raycons.client.settings import ClientSettings
from raycons.client.shell import AsyncClient
from raycons.client.syncing import sync
from raycons.cluster.connection import reopen_client
from raycons.cluster.eligibility import Hosts
from raycons.cluster.host_count import check_machines
from raycons.cluster.joining import Connection
from raycons.cluster.listing import ClusterSummary, list_with_timeout, try_join_ray
from raycons.cluster.naming import check_name
from raycons.cluster.runtime.connecting import check_not_in_worker, join_or_start_ray, join_ray
from raycons.cluster.settings import Protocol, Reads, Storage, TransportKind, check_seconds
from raycons.cluster.start_notice import StartNotice
from raycons.cluster.status import ClusterStatus  # noqa: F401 - see `forward`
from raycons.cluster.task_clients import task_connections
from raycons.config import MemberSettings, RaftSettings, Roles
from raycons.consensus.quorum import QuorumSystem
from raycons.errors import Closed
from raycons.etcd.settings import EtcdSettings
from raycons.forks import forked, refuse_fork, without_ray
from raycons.kv.blocking import Kv
from raycons.limiters.handles import Limiters
from raycons.limiters.stats import LimitPage  # noqa: F401 - see `forward`
from raycons.queues.stats import QueuePage, Which  # noqa: F401 - see `forward`
from raycons.serialization.codecs import ValueCodec
from raycons.serialization.unreadable import TolerantCodec
from raycons.transport.contract import PeerId  # noqa: F401 - see `forward`

T = TypeVar("T")
V = TypeVar("V")


class Cluster(Coordination, FileBatches, Limiters):
    """A running cluster, made by `raycons.start` or `raycons.connect`. Threads can share it."""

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
        """The cluster's identity, which differs from that of any other cluster of the same name."""
        return self._cluster.uuid

    @overload
    def kv(self) -> Kv[bytes]: ...
    @overload
    def kv(self, codec: ValueCodec[V]) -> Kv[V]: ...
    @overload
    def kv(self, codec: str | ValueCodec[Any], *, strict: bool = ...) -> Kv[Any]: ...
    def kv(self, codec: Any = "bytes", *, strict: bool = True) -> Kv[Any]:
        """The cluster's key-value store; with a codec, it stores Python objects instead of bytes.

        Args:
            codec: "bytes", "msgpack", "json", "cloudpickle", or a codec of your own. "cloudpickle"
                runs code when it reads: use it only if you trust everyone who can write.
            strict: raise BadArgument for a value that the codec cannot read. Otherwise it comes
                back as a `raycons.Unreadable`.
        """
        self._cluster.check_open()
        return Kv(self._client, codec if strict else TolerantCodec(codec))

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
        """Wait until the cluster's archive has all writes that were answered before this call.

        They then survive the loss of all disks. Without an archive, this returns at once.

        Raises ArchiveError after `timeout` seconds (None: when the lag exceeds `max_lag`), with the
        cause; the writes stay on the disks. Raises ClusterLost if the cluster has continued without
        those disks.
        """
        self._cluster.check_open()
        timeout_s = None if timeout is None else check_seconds("timeout", timeout)
        self._client.run(lambda client: sync(client, timeout_s))  # also in a forked child

    def close(self) -> None:
        """Release the handle; the cluster continues. Operations in progress end with an error."""
        if self._cluster.is_shared:
            return
        self._client.count_pages()
        with contextlib.suppress(Closed):  # the interpreter is exiting
            background().run(self._cluster.close())
        self._client.close()

    def _check_open(self) -> None:
        self._cluster.check_open()

    def _wait(self, call: Callable[[AsyncCluster], Coroutine[Any, Any, T]]) -> T:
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
        return self._wait(AsyncCluster._html_table)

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
    """Create the cluster `name`, resume it from its stores, or find it running.

    An existing cluster keeps every setting that is not given here. For arguments with several
    values, the first is the default of a new cluster.

    Joins the Ray cluster that this process is connected to, the one that RAY_ADDRESS names, or one
    on this host: the one that runs `name`, also if another program started it for itself, or a
    lasting one. If there is none, it starts a local one.

    Args:
        name: letters, digits, '.', '_', '-'; up to 64.
        replicas: how many members hold the data. 3, the default, survive the loss of one, 5 of two.
        storage: "disk": an acknowledged write is on the disks of a majority. "memory": in the
            memory of a majority, and lost with it, or with the Ray cluster.
        protocol: "raft", "multipaxos", or "caspaxos" (single keys only, without a leader). Part of
            the data's format.
        quorums: which of replicas 1 to n decide; by default more than half. "multipaxos" and
            "caspaxos" also take Flexible, Grid and Weighted. Part of the data's format.
        roles: with "multipaxos", how many actors play each role. Each actor then plays only one; by
            default, each member plays all. Fixed for the life of the cluster.
        transport: "tcp": sockets between the members. "actor": Ray actor calls, which are slower,
            and need only Ray's own ports.
        reads: "read-index": reads trust no clock. "lease": the leader answers at once, but a dead
            leader is replaced only after its lease expires. Leases need clocks that keep running: a
            leader in a virtual machine that its host paused, or migrated, may return old values for
            a moment.
        path: the data root on each host. Default: where the cluster's data is, or, for a new
            cluster, RAYCONS_HOME, or else the user's data directory.
        port_range: (first, last) for the members' ports; default: any free port.
        fault_injection: allow `Cluster.fault`, for tests.
        repair_grace: seconds that a member may be away before it is replaced; default: 30.
        raft: timing and limits of the protocol.
        member: limits of the members; part of the data's format, like `replicas` and `storage`.
        hosts: the labels that a Ray node must have to hold replicas, as in Ray's `label_selector`.
            "default": all but spot hosts and those that an autoscaler may end. {}: any host.
        etcd: every host with a member answers etcd's protocol: on this port of its loopback
            address, or as these settings say. False: none does. This also changes a running
            cluster, and replaces all earlier settings for the protocol.
        archive: keep a copy of everything at this address (`s3://bucket/path`, `gs://`, `az://`, or
            a shared folder), and continue from it if a majority of the disks is gone. Default:
            RAYCONS_ARCHIVE; False ignores that variable. A cluster keeps an archive that it has.
        client: limits and timing of this handle.
        machines: how many such hosts Ray must have before a new cluster is created. With fewer
            than `replicas`, some members share a host, and move when others join Ray.
        timeout: seconds until the cluster must have a leader, from when this process has a Ray.
            The time for reading and writing an archive does not count.

    Raises:
        BadArgument: an argument is invalid.
        ClusterExists: the name belongs to a cluster with other settings, or in another place.
        MembersMissing: the cluster exists, but too few of its members started in time. Nothing was
            created. Its subclass ClusterHeld: the cluster runs in another Ray.
        ArchiveError: the archive cannot be used. Its subclass ArchiveHeld: another cluster lives,
            and owns it.
        InsideRayWorker: called in a task or actor.
        Unsupported: `etcd` or `archive` with CASPaxos, or with members of an earlier release.
        ClusterError: Ray or the hosts refuse; or the cluster runs, but a host cannot answer etcd's
            protocol.
    """
    refuse_fork("raycons.start")
    check_not_in_worker("raycons.start")
    settings, asked = settings_of_start(
        replicas=replicas,
        storage=storage,
        protocol=protocol,
        quorums=quorums,
        roles=roles,
        transport=transport,
        reads=reads,
        path=path,
        port_range=port_range,
        fault_injection=fault_injection,
        repair_grace=repair_grace,
        raft=raft,
        member=member,
        hosts=hosts,
    )
    wish = parse_etcd_argument(etcd, settings)
    kept_in = check_archive(archive, settings.protocol)
    timeout, client = check_start(timeout, client)
    machines = check_machines(machines)
    check_name(name)
    with StartNotice(name):
        join_or_start_ray(name, settings.path)
        opening = start_cluster(
            name,
            settings,
            timeout_s=timeout,
            asked=asked,
            client=client,
            machines=machines,
            etcd=wish,
            archive=kept_in,
        )
        return Cluster(background().run(opening))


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
    """Create a cluster with everything that is in a backup, or a copy of an archived one.

    Revisions, fencing tokens and ids continue above those of the old cluster. Its locks end, and
    the items that its workers had taken return to their queues. Under another name, batches and
    schedules are paused, and durable actors start at their first use. etcd gateways are not
    restored.

    Args:
        file: what `Cluster.backup` or `raycons backup` wrote, also with an earlier version; or the
            address of an archive, whose owner is not disturbed. That copy needs another `name`.
        name: the new cluster's name, which must not exist; default: that of the old one.
        replicas: default: as many as before.
        storage: default: as before.
        path: the data root on each host; default: the one for new clusters.
        machines: how many hosts Ray must have before the cluster is created.
        timeout: seconds for the hosts, and for a leader once the data is loaded.
        progress: called with the bytes that were restored, and how many there are.

    Raises:
        BadArgument, StoreCorrupt, StoreFormatMismatch: the file cannot be restored.
        ClusterExists: there is a cluster of this name.
        MembersMissing, InsideRayWorker, ClusterError: as for `start`.
    """
    refuse_fork("raycons.restore")
    check_not_in_worker("raycons.restore")
    chosen = restore_overrides(name, replicas, storage, path)
    timeout, _ = check_start(timeout, None)
    machines = check_machines(machines)
    join_or_start_ray()
    restoring = restore_backup(
        file, name, chosen, machines=machines, timeout_s=timeout, progress=progress
    )
    return Cluster(background().run(restoring))


def connect(name: str, *, client: ClientSettings | None = None, timeout: float = 60.0) -> Cluster:
    """Connect to the running cluster `name`, from any driver, task or actor.

    Raises ClusterNotFound at once, with the known names; Unavailable if no member answers within
    `timeout` seconds, from when this process has joined Ray.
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
    """Stop the cluster's members; their data stays, and `start` resumes it.

    Args:
        name: the cluster's name.
        destroy: also delete the data on all living hosts, and its archive, unless another cluster
            has continued from that.
        path: the data root of a cluster that is not running. Default: the one that the hosts have
            recorded, or else the default root.
        archive: with `destroy`, the address of the archive, for a cluster without disks here.
        timeout: seconds, after which ClusterError says that the cluster may still be running.
            Deleting data on hosts that have only Ray may take minutes.

    Without a running Ray it works on this host, if no other host has data of the cluster.

    Raises ClusterNotFound if there is no such cluster, ClusterHeld if another Ray runs it,
    InsideRayWorker; ArchiveError if it has stopped, but its archive lacks the last writes.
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
    """The clusters that run in the present Ray, or whose data is on its hosts.

    Without a running Ray, those whose data is on this host. Each summary has the name, the
    state, the number of replicas, their size on disk, the place, and when the state began. Hosts
    that do not answer are left out. Raises Unavailable after `timeout` seconds.
    """
    refuse_fork("raycons.clusters")
    return background().run(list_with_timeout(timeout, with_ray=try_join_ray()))
