"""Measures failovers between virtual hosts, alternating between raycons and etcd.

Each of three hosts runs one member of each system. The client and Ray's head are on a fourth, so
no connection can take a same-host shortcut. All hosts share this computer's cores, disk and clock.
"""

import contextlib
from collections.abc import AsyncIterator

import msgspec
import ray
import uvloop

from raycons.aio import AsyncCluster
from raycons.errors import ClusterError
from raycons.lab.bench.availability.failover import Milliseconds, milliseconds, run_trials
from raycons.lab.bench.availability.faults import FaultKind, LeaderFaultInjector
from raycons.lab.bench.harness.arena import Shape, throwaway_cluster
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.runs import FailoverReport, Progress, summarize_trials, write_operation
from raycons.lab.bench.suite.elections.etcd import measure_trial
from raycons.lab.bench.suite.loads.cases import DEFAULT_VALUE_BYTES
from raycons.lab.bench.suite.peers.etcd import ETCD, MEMBERS
from raycons.lab.bench.suite.peers.serving import worker_niceness
from raycons.lab.bench.suite.setups import Setup
from raycons.lab.chaos.hosts import LocalHosts, host_of


class HostsReport(FailoverReport, frozen=True, kw_only=True):
    """The failovers of raycons, and those of etcd at the same election timeout."""

    etcd_failover_ms: Milliseconds
    etcd_version: str


def compare_between_hosts(
    shape: Shape, fault: FaultKind, count: int, progress: Progress
) -> HostsReport:
    """Run `count` trials with each system, in a process that has not joined Ray.

    Raises NotInstalled without etcd, and ClusterError if virtual hosts are not possible.
    """
    version = ETCD.find()
    with scratch_directory("hosts") as root, LocalHosts(root, 1 + len(MEMBERS)) as hosts:
        ours, theirs = uvloop.run(_alternate(hosts, shape, fault, count, progress))
    return HostsReport(
        **msgspec.structs.asdict(ours), etcd_failover_ms=theirs, etcd_version=version
    )


@contextlib.asynccontextmanager
async def remote_cluster(hosts: LocalHosts, shape: Shape) -> AsyncIterator[AsyncCluster]:
    """A temporary cluster on all hosts except that of this process."""
    elsewhere = {"ray.io/node-id": f"!{ray.get_runtime_context().get_node_id()}"}
    async with throwaway_cluster(shape, hosts=elsewhere) as cluster:
        homes = {host_of(member.address) for member in (await cluster.status()).members}
        if shape.transport == "tcp" and homes != hosts.remote():
            raise ClusterError(f"the members must run on three hosts, but run on {sorted(homes)}")
        yield cluster


async def _alternate(
    hosts: LocalHosts, shape: Shape, fault: FaultKind, count: int, progress: Progress
) -> tuple[FailoverReport, Milliseconds]:
    timeout_ms, niceness = Setup(shape).election_timeout_ms, await worker_niceness()
    ours, theirs_s = [], []
    async with remote_cluster(hosts, shape) as cluster:
        status = await cluster.status()
        faults = LeaderFaultInjector(cluster, fault, len(status.members))
        write = write_operation(cluster, DEFAULT_VALUE_BYTES)
        for trial in range(count):
            ours += await run_trials(write, faults, count=1)
            theirs_s.append(await measure_trial(fault, timeout_ms, niceness, hosts))
            progress(trial + 1)
    return summarize_trials(fault, ours, status), milliseconds(theirs_s)
