"""Measures failovers between virtual hosts, alternating between raycons and etcd.

Each of three hosts runs one member of each system. The client and Ray's head are on a fourth, so
no connection can take a same-host shortcut. All hosts share this computer's cores, disk and clock.
"""

import contextlib
from collections.abc import AsyncIterator

import ray
import uvloop

from raycons.aio import AsyncCluster
from raycons.errors import ClusterError
from raycons.lab.bench.availability.failover import failover_report
from raycons.lab.bench.availability.faults import FaultKind
from raycons.lab.bench.harness.arena import Shape, throwaway_cluster
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.runs import Figures, Progress, Report
from raycons.lab.bench.suite.elections.etcd import measure_trial
from raycons.lab.bench.suite.peers.etcd import ETCD, MEMBERS
from raycons.lab.bench.suite.peers.serving import worker_niceness
from raycons.lab.bench.suite.setups import Setup
from raycons.lab.chaos.hosts import LocalHosts, host_of


def compare_between_hosts(shape: Shape, fault: FaultKind, count: int, progress: Progress) -> Report:
    """Run `count` trials with each system, in a process that has not joined Ray.

    Raises NotInstalled without etcd, and ClusterError if virtual hosts are not possible.
    """
    version = ETCD.find()

    async def alternate() -> Report:
        timeout_ms, niceness = Setup(shape).election_timeout_ms, await worker_niceness()

        async def etcd() -> Figures:
            return {"p50_ms": 1e3 * await measure_trial(fault, timeout_ms, niceness, hosts)}

        async with remote_cluster(hosts, shape) as cluster:
            return await failover_report(
                cluster, fault=fault, trials=count, progress=progress, peers={"etcd": etcd}
            )

    with scratch_directory("hosts") as root, LocalHosts(root, 1 + len(MEMBERS)) as hosts:
        return uvloop.run(alternate()) | {"etcd_version": version}


@contextlib.asynccontextmanager
async def remote_cluster(hosts: LocalHosts, shape: Shape) -> AsyncIterator[AsyncCluster]:
    """A temporary cluster on all hosts except that of this process."""
    elsewhere = {"ray.io/node-id": f"!{ray.get_runtime_context().get_node_id()}"}
    async with throwaway_cluster(shape, hosts=elsewhere) as cluster:
        homes = {host_of(member.address) for member in (await cluster.status()).members}
        if shape.transport == "tcp" and homes != hosts.remote():
            raise ClusterError(f"the members must run on three hosts, but run on {sorted(homes)}")
        yield cluster
