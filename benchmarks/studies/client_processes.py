"""Raft, MultiPaxos and etcd with 64 independent clients in one process, and in eight.

    python -m benchmarks.studies.client_processes [ROUNDS]

It needs Linux, root and etcd. The hosts, the load and etcd's minimal client are those of the study
`protocols`. It prints each system's rate, its ratio to etcd, and the CPU time per write.
"""

import asyncio
import statistics
import sys
from collections import defaultdict
from collections.abc import Sequence
from contextlib import AsyncExitStack
from typing import Any

import uvloop

from benchmarks.studies import protocols
from benchmarks.studies.protocols import CLIENTS, SECONDS, SETTLE_S, VALUE, WARM_UP_S, Figures
from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.connections import open_connections
from raycons.lab.bench.harness.costs import read_usage
from raycons.lab.bench.harness.processes import ProcessPool
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.harness.workload import Operation, closed_loop
from raycons.lab.bench.keys.loads import write_operation
from raycons.lab.bench.suite.elections.hosts import remote_cluster
from raycons.lab.bench.suite.peers import etcd
from raycons.lab.chaos.hosts import LocalHosts
from raycons.runtime.cluster.connection import reopen_client
from raycons.runtime.transport.contract import Address

PROCESSES = 8
SYSTEMS = "Raft", "MultiPaxos", protocols.ETCD


class Clients:
    """The clients of one of the processes."""

    def __init__(self) -> None:
        self._stack = AsyncExitStack()
        self._writes: list[Operation] = []

    async def connect_to_raycons(self, spec: Any, *known: Any) -> None:
        """Open this process's share of the connections, each with its session."""
        for _ in range(CLIENTS // PROCESSES):
            handle = AsyncCluster(spec, await reopen_client(spec, *known))
            self._writes += [
                write_operation(await self._stack.enter_async_context(handle), len(VALUE))
            ]
            await self._writes[-1](0)

    async def connect_to_etcd(self, leader: Address) -> None:
        """The same with the minimal client."""
        for _ in range(CLIENTS // PROCESSES):
            self._writes.append(await protocols.minimal_put(self._stack, leader))

    async def measure(self) -> float:
        """The writes per second."""
        clients = len(self._writes)
        load = await closed_loop(
            *self._writes, clients=clients, seconds=SECONDS, warm_up_s=WARM_UP_S
        )
        return load.operations_per_second

    async def close(self) -> None:
        """End the connections."""
        self._writes = []
        await self._stack.aclose()


async def loads(writes: Sequence[Operation], members: Sequence[int], pool: ProcessPool) -> Figures:
    """The load of this process, and then that of the pool, whose clients are connected."""
    await asyncio.sleep(SETTLE_S)
    figures = await protocols.independent(writes, members)
    figures["processes"] = sum(await pool.call("measure"))
    await pool.call("close")
    return figures


async def raycons_round(hosts: LocalHosts, name: str, pool: ProcessPool) -> Figures:
    """Both loads on a new cluster."""
    async with (
        remote_cluster(hosts, protocols.SHAPES[name]) as cluster,
        open_connections(cluster, CLIENTS) as handles,
    ):
        client = cluster.client
        known = cluster.cluster_spec, client.members, client.settings
        await pool.connect("connect_to_raycons", [known] * PROCESSES)
        members = sorted(await read_usage(cluster), key=lambda member: member[0] != client.leader)
        writes = [write_operation(each, len(VALUE)) for each in handles]
        return await loads(writes, [pid for _, pid in members], pool)


async def etcd_round(hosts: LocalHosts, pool: ProcessPool) -> Figures:
    """The same with etcd."""
    async with AsyncExitStack() as stack:
        leader, pids = await protocols.start_etcd(stack, hosts)
        await pool.connect("connect_to_etcd", [(leader,)] * PROCESSES)
        puts = [await protocols.minimal_put(stack, leader) for _ in range(CLIENTS)]
        return await loads(puts, pids, pool)


def ranged(values: Sequence[float], digits: int = 0) -> str:
    """The median and the range."""
    numbers = statistics.median(values), min(values), max(values)
    return "{} ({} to {})".format(*(f"{each:,.{digits}f}" for each in numbers))


async def main(hosts: LocalHosts, rounds: int = protocols.ROUNDS) -> None:
    """Measure the systems, in reverse order in every other round."""
    samples: defaultdict[tuple[str, str], list[float]] = defaultdict(list)
    with ProcessPool(Clients) as pool:
        pool.use_forks(PROCESSES)
        for number in range(rounds):
            for name in reversed(SYSTEMS) if number % 2 else SYSTEMS:
                is_etcd = name == protocols.ETCD
                turn = etcd_round(hosts, pool) if is_etcd else raycons_round(hosts, name, pool)
                figures = await turn
                for figure, value in figures.items():
                    samples[name, figure].append(value)
                both = f"{figures['independent']:,.0f} and {figures['processes']:,.0f} writes/s"
                sys.stderr.write(f"round {number + 1} of {rounds}, {name}: {both}\n")
    for name in SYSTEMS:
        lines = [name]
        for figure, label in ("independent", "one process"), ("processes", "eight processes"):
            rates, theirs = samples[name, figure], samples[protocols.ETCD, figure]
            ratios = [one / other for one, other in zip(rates, theirs, strict=True)]
            lines.append(f"{label}: {ranged(rates)} writes/s, {ranged(ratios, 2)} times etcd")
        shares = "clients cpu", "leader cpu", "follower cpu"
        lines += [f"{it}, with one process: {ranged(samples[name, it])} µs" for it in shares]
        sys.stdout.write("\n  ".join(lines) + "\n")


if __name__ == "__main__":
    etcd.ETCD.find()
    with scratch_directory("hosts") as root, LocalHosts(root, 1 + len(etcd.MEMBERS)) as virtual:
        uvloop.run(main(virtual, *map(int, sys.argv[1:])))
