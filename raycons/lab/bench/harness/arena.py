"""Where benchmarks run: in a temporary Ray and cluster, or in a running cluster."""

import asyncio
import contextlib
import os
import signal
import sys
import uuid
import warnings
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial

import msgspec

from raycons import aio
from raycons.aio import AsyncCluster
from raycons.config import RaftSettings, Roles
from raycons.consensus.quorum import QuorumSystem
from raycons.errors import ClusterError, ClusterNotFound
from raycons.features.api.arguments import parse_etcd_argument, settings_of_start
from raycons.features.api.lifecycle import start_cluster
from raycons.features.api.quorums import fit_members, parse_quorums
from raycons.lab.bench.harness.hosts import HostReservation, despite_dying_nodes, naming_hosts
from raycons.lab.bench.harness.reaper import remove_after_driver
from raycons.lab.bench.harness.store_folders import store_folder
from raycons.lab.bench.harness.unsupervised import start_members
from raycons.lab.chaos.restarts import with_held_restarts
from raycons.lab.variants.links import Links, RoundTrips, one_way_delays
from raycons.lab.variants.replicas import replica_factory
from raycons.lab.variants.rules import Rules
from raycons.lab.variants.runner import with_runner
from raycons.runtime.cluster.eligibility import Hosts
from raycons.runtime.cluster.lifecycle import with_raycons
from raycons.runtime.cluster.member_actors import MAKE_S
from raycons.runtime.cluster.ray_connection.connecting import join_or_start_ray, start_local_ray
from raycons.runtime.cluster.ray_connection.nodes import ray_nodes
from raycons.runtime.cluster.settings import ClusterSettings, Protocol, Storage, TransportKind
from raycons.runtime.cluster.supervision.slow_disks import slow_sync_s
from raycons.runtime.ray_internals import patches
from raycons.runtime.system.own import with_variables

START_TIMEOUT_S = MAKE_S + 30.0  # leaves the supervisor time to report a member that hangs
MEMBER_START_TIMEOUT_S = 15.0  # all members may share a few busy cores
READY_TIMEOUT_S = 900.0  # a slow node may have to install packages


class Shape(msgspec.Struct, frozen=True):
    """The arguments of `raycons.start` for a temporary cluster."""

    replicas: int = 3
    storage: Storage = "disk"
    protocol: Protocol = "raft"
    transport: TransportKind = "tcp"
    fault_injection: bool = False
    roles: Roles | None = None  # separate roles of MultiPaxos
    raft: RaftSettings | None = None
    quorums: QuorumSystem | None = None

    def with_quorums(self, quorums: QuorumSystem | str | None) -> Shape:
        """The same with these quorums, which replace a default number of replicas or acceptors.

        Raises BadArgument for an invalid text.
        """
        if quorums is None:
            return self
        asked = None if self.replicas == Shape().replicas else self.replicas
        system = parse_quorums(quorums, asked, self.roles) if isinstance(quorums, str) else quorums
        replicas, roles = fit_members(system, asked, self.roles)
        return msgspec.structs.replace(
            self, quorums=system, replicas=replicas or self.replicas, roles=roles
        )


def timing(least_ms: int) -> RaftSettings:
    """Election timeouts from `least_ms` to twice that, and heartbeats as in the Raft paper.

    >>> timing(150).heartbeat_interval_s
    0.075
    """
    return RaftSettings(election_timeout_s=least_ms / 1e3, heartbeat_interval_s=least_ms / 2e3)


@contextlib.contextmanager
def private_ray() -> Iterator[None]:
    """Start a local Ray for this process, besides any other; it ends with the context.

    RAY_ADDRESS, which may name the Ray of `raycons up`, is not set meanwhile.

    A Ray that already runs here may have other work. Also, Ray gives its workers a low priority, so
    the measuring client would take processor time from the members.
    """
    import ray

    os.environ.setdefault("RAY_USAGE_STATS_ENABLED", "0")
    groups: list[int] = []
    with with_variables({"RAY_ADDRESS": None}):
        try:
            with contextlib.ExitStack() as undo:
                # A SIGTERM to the group would kill Ray, for which the cleanup would wait a minute.
                patches.leave_process_group(undo, groups)
                start_local_ray()
            yield
        finally:
            ray.shutdown()
            for group in groups:  # Ray's agents can outlive their raylet by a minute
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(group, signal.SIGKILL)


def join_ray_and_await_nodes() -> None:
    """Join the Ray of RAY_ADDRESS, and wait until each of its nodes has this job's packages.

    Installing them can take minutes, which is longer than the start of a cluster waits.

    Raises ClusterError if a node does not become ready.
    """
    import ray
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    join_or_start_ray()
    nodes = [node["NodeID"] for node in ray_nodes() if node["Alive"]]
    task = ray.remote(num_cpus=0)(lambda: None)
    pinned = [NodeAffinitySchedulingStrategy(node, soft=False) for node in nodes]
    ready = [task.options(scheduling_strategy=each).remote() for each in pinned]
    try:
        ray.get(ready, timeout=READY_TIMEOUT_S)
    except ray.exceptions.RayError as error:
        if not {node["NodeID"] for node in ray_nodes() if node["Alive"]}.issuperset(nodes):
            return join_ray_and_await_nodes()  # without the one that has died
        why = " ".join(str(error).split())
        raise ClusterError(
            f"not all {len(nodes)} Ray nodes became ready to run raycons: {why} If they cannot "
            "install packages, install raycons on them; `ray list nodes` lists the nodes"
        ) from error


@contextlib.asynccontextmanager
async def throwaway_cluster(
    shape: Shape,
    purpose: str = "bench",
    *,
    etcd: int | None = None,
    variant: type[Rules] | None = None,
    pre_vote: bool = True,
    rtt_ms: RoundTrips = 0,
    jitter_ms: float = 0,
    sync_ms: float | None = None,
    hosts: Hosts | None = None,
    supervised: bool = True,
) -> AsyncIterator[AsyncCluster]:
    """A new cluster in the running Ray, destroyed at the end, or when this process dies.

    `etcd` is the port of a gateway. `variant` to `sync_ms` are as for an `Experiment`. `hosts`
    selects virtual hosts, which use their own data roots: nodes that share one count as one host.
    A cluster that is not `supervised` starts faster, but has no repairs, gateways or schedules.
    A failed start is retried once.
    """
    await asyncio.to_thread(join_or_start_ray)

    def customize(settings: ClusterSettings) -> ClusterSettings:
        links = Links(one_way_delays(rtt_ms, settings.size), jitter_s=jitter_ms / 1e3)
        make_replica = replica_factory(variant, settings, pre_vote=pre_vote)
        if make_replica or links.delays_s or jitter_ms or sync_ms:
            return with_runner(settings, make_replica, links, (sync_ms or 0.0) / 1e3)
        return settings

    async def start() -> AsyncCluster:
        async with naming_hosts():
            new = _new_cluster(shape, purpose, etcd, customize, hosts, supervised)
            return await stack.enter_async_context(new)

    async with contextlib.AsyncExitStack() as stack:
        try:
            cluster = await start()
        except ClusterError as error:
            sys.stderr.write(f"raycons: retrying the start of a temporary cluster: {error}\n")
            cluster = await start()
        yield cluster


@contextlib.asynccontextmanager
async def _new_cluster(
    shape: Shape,
    purpose: str,
    etcd: int | None,
    customize: Callable[[ClusterSettings], ClusterSettings],
    hosts: Hosts | None,
    supervised: bool,
) -> AsyncIterator[AsyncCluster]:
    name = f"{purpose}-{uuid.uuid4().hex[:8]}"
    async with contextlib.AsyncExitStack() as stack:
        reservation = stack.enter_context(HostReservation())
        root = await stack.enter_async_context(store_folder(purpose)) if hosts is None else None
        cancel_removal = await remove_after_driver(str(root or ""), name)
        try:
            with warnings.catch_warnings():
                warnings.simplefilter("ignore", UserWarning)  # its advice is for permanent clusters
                settings, _ = settings_of_start(
                    path=root, hosts=hosts, **msgspec.structs.asdict(shape)
                )
                if hosts is None:
                    await reservation.acquire(wanted=settings.size)
                    settings = msgspec.structs.replace(settings, hosts=reservation.selector)
                gateways = parse_etcd_argument(etcd, settings)
                settings = with_held_restarts(customize(settings))
                timeout_s = max(START_TIMEOUT_S, MEMBER_START_TIMEOUT_S * settings.size)
                start = partial(start_cluster, etcd=gateways) if supervised else _start_unsupervised
                cluster = await despite_dying_nodes(
                    lambda: start(name, settings, timeout_s=timeout_s)
                )
            async with cluster:
                await warn_of_slow_disks(cluster)
                yield cluster
        finally:  # also after an interrupted start
            with contextlib.suppress(ClusterNotFound):
                await despite_dying_nodes(lambda: aio.stop(name, destroy=True, path=root))
            cancel_removal()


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


async def _start_unsupervised(
    name: str, settings: ClusterSettings, *, timeout_s: float
) -> AsyncCluster:
    cluster_spec = await with_raycons(partial(start_members, name, settings, timeout_s))
    return await AsyncCluster.open(cluster_spec, None)


@contextlib.asynccontextmanager
async def running_cluster(name: str) -> AsyncIterator[AsyncCluster]:
    """Connect to a running cluster, which stays unchanged."""
    async with await aio.connect(name) as cluster:
        yield cluster
