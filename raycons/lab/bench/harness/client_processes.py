"""Runs many clients in forks, which wait for locks, hold leases, or watch or read keys.

start --> each process begins its share of the work --> all ready --> end --> results
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any

from raycons.aio import AsyncCluster
from raycons.errors import BadArgument
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.processes import ProcessPool
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.cluster.connection import reopen_client
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.transport.contract import Address, PeerId

# The work of one process with the given number of clients. The context yields a list, and fills it
# with the results before it ends. Processes get the function by name, so define it in a module.
Workload = Callable[[AsyncCluster, int], AbstractAsyncContextManager[list[Any]]]


@asynccontextmanager
async def client_processes(
    cluster: AsyncCluster, part: Workload, *, clients: int, processes: int
) -> AsyncIterator[list[Any]]:
    """Run `part` in each process during the context; then the list holds the results of all.

    Raises BadArgument for a cluster without ports, and ClusterError if a process fails.
    """
    if cluster.cluster_spec.settings.transport != "tcp":
        raise BadArgument("processes without Ray connect over TCP: leave out --transport actor")
    way = cluster.cluster_spec, cluster.client.members, cluster.client.settings
    shares = [(part, len(range(number, clients, processes))) for number in range(processes)]
    results: list[Any] = []
    with ProcessPool(_Clients, *way) as pool:
        pool.use_forks(processes)
        await pool.connect("begin", shares)
        yield results
        for own in await pool.call("end"):
            results += own


class _Clients:
    """The clients of one process. A workload may hold a task group, so one task runs all of it."""

    def __init__(
        self, spec: ClusterSpec, members: Mapping[PeerId, Address], settings: ClientSettings
    ) -> None:
        self._spec, self._members, self._settings = spec, members, settings
        self._ended = asyncio.Event()

    async def begin(self, part: Workload, clients: int) -> None:
        ready: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

        async def run() -> list[Any]:
            with collector_paused():
                client = await reopen_client(self._spec, self._members, self._settings)
                async with AsyncCluster(self._spec, client) as it, part(it, clients) as results:
                    ready.set_result(None)
                    await self._ended.wait()
            return results

        self._running = asyncio.create_task(run())
        await next(asyncio.as_completed((ready, self._running)))

    async def end(self) -> list[Any]:
        self._ended.set()
        return await self._running
