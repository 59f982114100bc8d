"""The protocols and etcd between virtual hosts: `python -m benchmarks.studies.protocols [ROUNDS]`.

It needs Linux, root, etcd and grpcio, and prints the samples of each system as JSON. The host's
speed drifts, so the systems alternate: Raft and etcd run in every round, and the others in every
third. Each gets a new cluster and the host to itself, because the idle members of all the others
would take much of two cores.
"""

import asyncio
import json
import os
import sys
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, closing
from functools import partial
from typing import Any

import grpc
import psutil
import ray
import uvloop

from raycons.aio import AsyncCluster
from raycons.config import Roles
from raycons.features.etcd.schema import message_class
from raycons.lab.bench.availability.failover import failover_report
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.harness.connections import open_connections
from raycons.lab.bench.harness.costs import costs_per_commit, read_usage
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.harness.workload import Operation, closed_loop
from raycons.lab.bench.keys.loads import KEYS, write_operation
from raycons.lab.bench.suite.elections.cases import COMPARED_FAULTS
from raycons.lab.bench.suite.elections.etcd import measure_trial
from raycons.lab.bench.suite.elections.hosts import remote_cluster
from raycons.lab.bench.suite.peers import etcd
from raycons.lab.bench.suite.peers.grpc_client import dial
from raycons.lab.bench.suite.peers.processes import ProcessGroup
from raycons.lab.bench.suite.peers.serving import worker_niceness
from raycons.lab.bench.suite.setups import Setup
from raycons.lab.chaos.hosts import LocalHosts
from raycons.runtime.transport.contract import Address

SHAPES = {
    "Raft": Shape(),
    "MultiPaxos": Shape(protocol="multipaxos"),
    "MultiPaxos, separate roles": Shape(protocol="multipaxos", roles=Roles()),
    "CASPaxos": Shape(protocol="caspaxos"),
    "Raft over actor calls": Shape(transport="actor"),
}
ETCD, GRPCIO, BARE = "etcd", "etcd with grpcio", "bare actor calls"
CLIENTS = 64
VALUE = b"x" * 64
ROUNDS = 15
OTHERS_EVERY = 3  # odd, so that their order alternates too
SECONDS = 1.5
WARM_UP_S = 0.5
SETTLE_S = 2.0  # after an actor has started, Ray starts spare workers
TIMEOUT_S = 10.0  # of a call with grpcio, as in raycons

Figures = dict[str, float]
Rows = dict[str, Figures]  # by system
Turn = Callable[[], Awaitable[Rows]]


def cpu_s(pid: int) -> float:
    """The CPU time of a process, on any virtual host."""
    return float(sum(psutil.Process(pid).cpu_times()[:2]))


async def independent(writes: Sequence[Operation], members: Sequence[int]) -> Figures:
    """One client per connection. `members` are process ids, the leader's first."""
    before = {pid: cpu_s(pid) for pid in (os.getpid(), *members)}
    done = await closed_loop(*writes, clients=CLIENTS, seconds=SECONDS, warm_up_s=WARM_UP_S)
    if not done.operations:
        raise RuntimeError("no write finished: the host is too busy")
    own, leader, *others = (
        1e6 * (cpu_s(pid) - s) / done.total_answers for pid, s in before.items()
    )
    return {
        "independent": done.operations_per_second,
        "writes": done.total_answers,
        "cpu": leader + sum(others),
        "clients cpu": own,
        "leader cpu": leader,
        "follower cpu": sum(others) / len(others),
    }


async def rate(name: str, operation: Operation) -> Figures:
    """All clients on one connection."""
    done = await closed_loop(operation, clients=CLIENTS, seconds=SECONDS, warm_up_s=WARM_UP_S)
    return {name: done.operations_per_second}


async def raycons_loads(cluster: AsyncCluster) -> Figures:
    """Independent and batching clients with the full library."""
    async with open_connections(cluster, CLIENTS) as handles:
        writes = [write_operation(each, len(VALUE)) for each in handles]
        for write in writes:
            await write(0)  # opens its session
        await asyncio.sleep(SETTLE_S)
        before = await read_usage(cluster)
        members = sorted(before, key=lambda member: member[0] != cluster.client.leader)
        figures = await independent(writes, [pid for _, pid in members])
        figures |= costs_per_commit(before, await read_usage(cluster), int(figures["writes"]))
        return figures | await rate("batching", writes[0])


async def raycons_round(hosts: LocalHosts, name: str) -> Rows:
    """The loads, and then one trial of each fault."""
    async with remote_cluster(hosts, SHAPES[name]) as cluster:
        figures = await raycons_loads(cluster)
        for fault in COMPARED_FAULTS:
            report = await failover_report(cluster, fault=fault, trials=1)
            figures[fault] = report["failover_ms"].p50
    return {name: figures}


async def minimal_put(stack: AsyncExitStack, leader: Address) -> Operation:
    """A put on a new connection, without retries, deadlines, or decoding of the answer."""
    connection = stack.enter_context(closing(await dial(leader.port, etcd.PUT, leader.host)))
    return lambda number: connection.call(etcd.put_request(b"bench/%d" % (number % KEYS), VALUE))


async def grpcio_put(stack: AsyncExitStack, leader: Address) -> Operation:
    """A put on a new channel of grpcio, on which Python's etcd clients are built."""
    options = ("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)
    channel = await stack.enter_async_context(grpc.aio.insecure_channel(str(leader), options))
    request, response = map(message_class, ("PutRequest", "PutResponse"))
    call = channel.unary_unary(etcd.PUT, request.SerializeToString, response.FromString)

    def put(number: int) -> Any:
        return call(request(key=b"bench/%d" % (number % KEYS), value=VALUE), timeout=TIMEOUT_S)

    await put(0)  # connects
    return put


async def start_etcd(stack: AsyncExitStack, hosts: LocalHosts) -> tuple[Address, list[int]]:
    """The leader of a new etcd cluster, and the members' process ids, the leader's first."""
    folder = stack.enter_context(scratch_directory("etcd"))
    processes = stack.enter_context(ProcessGroup("etcd", folder, await worker_niceness()))
    members = etcd.start_members(processes, hosts=hosts)
    leader = await processes.wait_until_ready(lambda: etcd.find_leader(members))
    pids = [*map(processes.pid, etcd.MEMBERS)]
    pids.insert(0, pids.pop(members.index(leader)))
    return leader, pids


async def etcd_loads(stack: AsyncExitStack, hosts: LocalHosts) -> Rows:
    """The same writes with both clients, sent to the leader of a new etcd cluster."""
    leader, pids = await start_etcd(stack, hosts)
    rows = {}
    for name, connect in (ETCD, minimal_put), (GRPCIO, grpcio_put):
        puts = [await connect(stack, leader) for _ in range(CLIENTS)]
        await asyncio.sleep(SETTLE_S)
        rows[name] = await independent(puts, pids) | await rate("batching", puts[0])
    return rows


async def etcd_round(hosts: LocalHosts) -> Rows:
    """The loads, and then one trial of each fault, with Raft's election timeout."""
    async with AsyncExitStack() as stack:
        rows = await etcd_loads(stack, hosts)
    timeout_ms, niceness = Setup(SHAPES["Raft"]).election_timeout_ms, await worker_niceness()
    for fault in COMPARED_FAULTS:
        rows[ETCD][fault] = 1e3 * await measure_trial(fault, timeout_ms, niceness, hosts)
    return rows


async def bare_round() -> Rows:
    """Calls of an actor on another host, which only returns its argument."""

    class Echo:
        async def echo(self, value: bytes) -> bytes:
            return value

    elsewhere = {"ray.io/node-id": f"!{ray.get_runtime_context().get_node_id()}"}
    remote: Any = ray.remote(Echo)
    actor = remote.options(num_cpus=0, label_selector=elsewhere, enable_task_events=False).remote()
    try:
        await actor.echo.remote(VALUE)
        await asyncio.sleep(SETTLE_S)
        return {BARE: await rate("independent", lambda _: actor.echo.remote(VALUE))}
    finally:
        ray.kill(actor)


async def main(hosts: LocalHosts, rounds: int = ROUNDS) -> None:
    """Measure the systems, in reverse order in every other round."""
    samples: dict[str, defaultdict[str, list[float]]] = {
        name: defaultdict(list) for name in (*SHAPES, BARE, ETCD, GRPCIO)
    }
    raft, *others = (partial(raycons_round, hosts, name) for name in SHAPES)
    for number in range(rounds):
        sys.stderr.write(f"round {number + 1} of {rounds}\n")
        turns: list[Turn] = [raft, partial(etcd_round, hosts)]
        if number % OTHERS_EVERY == 0:
            turns += [*others, bare_round]
        for turn in reversed(turns) if number % 2 else turns:
            for name, figures in (await turn()).items():
                for figure, value in (figures | {"round": number}).items():
                    samples[name][figure].append(value)
    sys.stdout.write(f"{json.dumps(samples)}\n")


if __name__ == "__main__":
    etcd.ETCD.find()
    with scratch_directory("hosts") as root, LocalHosts(root, 1 + len(etcd.MEMBERS)) as virtual:
        uvloop.run(main(virtual, *map(int, sys.argv[1:])))
