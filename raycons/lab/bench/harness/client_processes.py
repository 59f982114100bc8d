"""Runs many clients in separate processes, which wait for locks, hold leases or watch keys.

The processes are forks of one that has imported raycons, and connect without Ray. A hundred of them
start within seconds; Ray's workers would take minutes.

    start --> each process begins its share of the work --> all ready --> end --> results
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from multiprocessing import get_context
from multiprocessing.connection import Connection
from typing import Any, NamedTuple

import uvloop

from raycons.aio import AsyncCluster
from raycons.errors import BadArgument, ClusterError
from raycons.lab.bench.harness.collector import collector_paused
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.cluster.connection import reopen_client
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.system.python import safe_spawning
from raycons.runtime.transport.contract import Address, PeerId

# The work of one process with the given number of clients. The context yields a list, and fills it
# with the results before it ends. Processes get the function by name, so define it in a module.
Workload = Callable[[AsyncCluster, int], AbstractAsyncContextManager[list[Any]]]

MAX_CONCURRENT_STARTS = (
    5  # processes at a time: with more, a busy host misses the deadline for authentication
)
EXIT_TIMEOUT_S = 10.0  # for a process to end


class _ConnectionInfo(NamedTuple):
    """The data with which a process connects to the cluster without Ray."""

    cluster_spec: ClusterSpec
    members: Mapping[PeerId, Address]
    settings: ClientSettings


@asynccontextmanager
async def client_processes(
    cluster: AsyncCluster, part: Workload, *, clients: int, processes: int
) -> AsyncIterator[list[Any]]:
    """Run `part` in each process during the context; then the list holds the results of all.

    Raises BadArgument for a cluster without ports, and ClusterError if a process ends early.
    """
    if cluster.cluster_spec.settings.transport != "tcp":
        raise BadArgument("processes without Ray connect over TCP: leave out --transport actor")
    way = _ConnectionInfo(cluster.cluster_spec, cluster.client.members, cluster.client.settings)
    context = get_context("forkserver")
    context.set_forkserver_preload([__name__])
    pipes, running = [], []
    results: list[Any] = []
    try:
        for number in range(processes):
            share = clients // processes + (number < clients % processes)
            ours, theirs = context.Pipe()
            process = context.Process(
                target=_process_main, args=(theirs, way, part, share), daemon=True
            )
            with safe_spawning():
                process.start()
            theirs.close()
            pipes.append(ours)
            running.append(process)
            if number >= MAX_CONCURRENT_STARTS:
                await _receive(pipes[number - MAX_CONCURRENT_STARTS])
        for pipe in pipes[-MAX_CONCURRENT_STARTS:]:
            await _receive(pipe)
        yield results
        for pipe in pipes:
            pipe.send(None)
        for pipe in pipes:
            results += await _receive(pipe)
    finally:
        for process in running:
            process.kill()
        for process in running:
            await asyncio.to_thread(process.join, EXIT_TIMEOUT_S)


async def _receive(pipe: Connection) -> Any:
    try:
        return await asyncio.to_thread(pipe.recv)
    except EOFError:
        raise ClusterError(
            "a client process exited: see its output above, or use fewer processes if the host "
            "lacks memory"
        ) from None


@collector_paused()
def _process_main(pipe: Connection, way: _ConnectionInfo, part: Workload, clients: int) -> None:
    uvloop.run(_run_workload(pipe, way, part, clients))


async def _run_workload(
    pipe: Connection, way: _ConnectionInfo, part: Workload, clients: int
) -> None:
    async with AsyncCluster(way.cluster_spec, await reopen_client(*way)) as cluster:
        async with part(cluster, clients) as results:
            pipe.send(None)
            await asyncio.to_thread(pipe.recv)
        pipe.send(results)
