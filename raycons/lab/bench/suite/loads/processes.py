"""Runs clients in several processes: Ray actors, each with its own connections to the cluster.

One Python process has a limit of its own, so only several of them reach the limit of the cluster.
"""

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import NamedTuple, Self

import numpy as np
from msgspec.structs import replace

from raycons import aio
from raycons.aio import AsyncCluster
from raycons.config import MIB
from raycons.errors import ClusterError, RayconsError
from raycons.lab.bench.harness.connections import open_connections, open_located
from raycons.lab.bench.harness.hosts import wait_for_hosts
from raycons.lab.bench.harness.processes import ProcessPool
from raycons.lab.bench.harness.workload import (
    MAX_IN_FLIGHT,
    OVERLOAD_ERRORS,
    ClosedLoopResult,
    OpenLoopResult,
    Operation,
    closed_loop,
    in_background,
    open_loop,
)
from raycons.lab.bench.suite.elections.timeline import PAUSE_S
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.loads.placement import (
    MAX_PROCESSES,
    USUAL_MEMBERS,
    affordable_processes,
    client_nodes,
)
from raycons.lab.bench.suite.loads.table import OPERATIONS_PER_ROUND, RecordTable, drawn_reads
from raycons.lab.bench.suite.nodes import probe_all
from raycons.lab.bench.suite.probes import Probe
from raycons.lab.bench.suite.records import NO_LOCATION, OPERATION, Operations
from raycons.lab.bench.suite.survey import NodeSurvey
from raycons.lab.variants.links import Links
from raycons.lab.variants.places import share_connections

MAX_IN_FLIGHT_BYTES = 256 * MIB
BACKGROUND_LOOP_S = 60.0  # an open loop is repeated until the trials end
DRAIN_TIMEOUT_S = 60.0


class Measured[Loop: (ClosedLoopResult, OpenLoopResult)](NamedTuple):
    """The result of one process."""

    loop: Loop
    operations: Operations  # one for each latency
    members: set[int]  # those that its connections used at the end


def share_of(planned: LoadCase, number: int, count: int) -> LoadCase:
    """The part of a load for process `number` of `count`."""
    return replace(
        planned,
        clients=len(_clients_of(planned, number, count)),
        connections=len(range(number, planned.connections, count)),
        operations_per_second=planned.operations_per_second / _split(planned, number, count),
    )


def _clients_of(planned: LoadCase, number: int, count: int) -> Sequence[int]:
    """The numbers of a process's clients. One with a location needs a connection there."""
    if not planned.locations:
        return range(number, planned.clients, count)
    connections = share_connections(planned.client_locations, planned.connections)
    return [client for client, used in enumerate(connections) if used % count == number]


def _split(planned: LoadCase, number: int, count: int) -> float:
    """The whole rate as a multiple of a process's. Each location gets that of its clients."""
    if not planned.locations:
        return count
    return planned.clients / len(_clients_of(planned, number, count))


def _connect(
    cluster: AsyncCluster, planned: LoadCase, numbers: Sequence[int]
) -> contextlib.AbstractAsyncContextManager[list[AsyncCluster]]:
    """Open the connections of a load that have these numbers."""
    if not (places := planned.locations):
        return open_connections(cluster, len(numbers))
    links, turns = Links(planned.setup.places.delays_s), planned.client_locations
    return open_located(cluster, [places[turns[n]] for n in numbers], links)


class ClientProcess:
    """Runs a share of a load's clients, as an actor or in the measuring process."""

    def __init__(self, cluster: AsyncCluster | str) -> None:
        self._cluster = cluster
        self._opened = contextlib.AsyncExitStack()

    async def prepare(self, planned: LoadCase, number: int, count: int, seed: int) -> None:
        """Open the connections of process `number`, and draw operations on existing records."""
        if isinstance(self._cluster, str):
            self._cluster = await aio.connect(self._cluster)
        self._share = share = share_of(planned, number, count)
        self._handles = handles = await self._opened.enter_async_context(
            _connect(self._cluster, planned, range(number, planned.connections, count))
        )
        table = RecordTable(self._cluster.kv(), share.value_bytes, share.read_level)
        table.use_existing()
        self._is_read = drawn_reads(share.mix, seed)
        clients = dict(zip(_clients_of(planned, number, count), itertools.cycle(handles)))
        if planned.locations:
            used = share_connections(planned.client_locations, planned.connections)
            clients = {client: handles[used[client] // count] for client in clients}
        if (conflicts := planned.conflicts) is not None:
            self._operations = table.conflicting_operations(share.mix, seed, conflicts, clients)
        else:
            users = [*clients.values()] if planned.locations else handles
            self._operations = table.operations(share.mix, seed, users)
        self._locations = np.full(len(self._operations), NO_LOCATION)
        if planned.locations:
            self._locations = np.array(planned.client_locations)[[*clients]]
        self._split = _split(planned, number, count)
        self._max_in_flight = min(MAX_IN_FLIGHT, MAX_IN_FLIGHT_BYTES // max(share.value_bytes, 1))

    async def closed_loop(self) -> Measured[ClosedLoopResult]:
        loop = await closed_loop(
            *self._operations,
            clients=self._share.clients,
            seconds=self._share.seconds,
            warm_up_s=self._share.warm_up_s,
            tolerated=OVERLOAD_ERRORS,
        )
        return self._describe(loop)

    async def open_loop(
        self, total_rate: float, seconds: float, delay_s: float
    ) -> Measured[OpenLoopResult]:
        """Measure this process's share of a rate, after a delay."""
        await asyncio.sleep(delay_s)
        rate = total_rate / self._split
        loop = await open_loop(
            *self._operations,
            operations_per_second=rate,
            seconds=max(seconds, 1 / rate),
            warm_up_s=self._share.warm_up_s,
            max_in_flight=self._max_in_flight,
        )
        return self._describe(loop)

    def _describe[Loop: (ClosedLoopResult, OpenLoopResult)](self, loop: Loop) -> Measured[Loop]:
        assert loop.calls is not None
        operations = np.empty(len(loop.calls), OPERATION)
        operations["start_s"] = loop.calls["start_s"]
        operations["is_read"] = self._is_read[loop.calls["number"] % OPERATIONS_PER_ROUND]
        operations["location"] = self._locations[loop.calls["operation"]]
        members = {handle.client.leader for handle in self._handles}
        return Measured(replace(loop, calls=None), operations, members)

    async def drain(self) -> None:
        """Wait until each connection gets an answer. Raises ClusterError after a timeout."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + DRAIN_TIMEOUT_S

        async def retry(operation: Operation, number: int) -> object:
            while clock() < deadline:
                with contextlib.suppress(*OVERLOAD_ERRORS):
                    return await operation(number)
                await asyncio.sleep(PAUSE_S)
            raise ClusterError(
                f"the cluster did not answer for {DRAIN_TIMEOUT_S:g} s after the load had ended"
            )

        await asyncio.gather(*map(retry, self._operations, itertools.count()))

    async def run_in_background(self) -> None:
        """Keep the clients running until `close`, also when a fault fails their operations."""
        numbers, rate = itertools.count(), self._share.operations_per_second

        async def attempt(operation: Operation, number: int) -> None:
            try:
                await operation(number)
            except RayconsError:
                await asyncio.sleep(PAUSE_S)

        async def client(operation: Operation) -> None:
            for number in numbers:
                await operation(number)

        async def at_rate() -> None:
            while True:
                await open_loop(
                    *attempts,
                    operations_per_second=rate,
                    seconds=BACKGROUND_LOOP_S,
                    max_in_flight=self._max_in_flight,
                )

        attempts = [partial(attempt, each) for each in self._operations]
        clients = map(client, itertools.islice(itertools.cycle(attempts), self._share.clients))
        await self._opened.enter_async_context(in_background(*([at_rate()] if rate else clients)))

    async def close(self) -> None:
        await self._opened.aclose()


class ClientProcessPool:
    """Spreads the loads of one cluster over a `ProcessPool`."""

    def __init__(self, cluster: AsyncCluster, survey: NodeSurvey) -> None:
        self._cluster = cluster
        self._survey = survey
        self._local = ClientProcess(cluster)
        self._pool = ProcessPool(ClientProcess, cluster.name)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._pool.close()

    @contextlib.asynccontextmanager
    async def connected(self, planned: LoadCase, seed: int) -> AsyncIterator[None]:
        """Connect the clients of a load. The other methods work within this context."""
        if nodes := await self._nodes(planned):
            self._pool.use_actors(nodes)
        else:
            self._pool.use_this_process(self._local)
        count = len(self._pool.in_use)
        try:
            shares = [(planned, n, count, seed * count + n) for n in range(count)]
            await self._pool.call_each("prepare", shares)
            yield
            await self._pool.call("close")
        except BaseException:
            self._pool.close()  # one may be dead, and the others may still be sending
            await self._local.close()
            raise

    async def probe(self) -> list[Probe]:
        return await probe_all(self._cluster.name, self._pool.actors)

    async def closed_loop(self) -> list[Measured[ClosedLoopResult]]:
        """Run the clients in all processes at the same time; returns the result of each."""
        return await self._pool.call("closed_loop")

    async def open_loop(self, rate: float, seconds: float) -> list[Measured[OpenLoopResult]]:
        """Offer this rate in total. The schedules are staggered, or they would form bursts."""
        shares = [(rate, seconds, n / rate) for n in range(len(self._pool.in_use))]
        return await self._pool.call_each("open_loop", shares)

    async def drain(self) -> None:
        """Wait until the cluster has worked off its backlog. Raises if it is down instead."""
        await self._pool.call("drain")

    async def run_in_background(self) -> None:
        """Keep the clients running until the end of the context."""
        await self._pool.call("run_in_background")

    async def _nodes(self, planned: LoadCase) -> list[str]:
        """The node of each actor; empty if the clients run in this process."""
        if planned.processes == 0:
            return []
        *members, here = await probe_all(self._cluster.name)
        taken = {member.node for member in members}
        eligible, count = await wait_for_hosts(), planned.processes
        if count is None:
            sample = await self._survey.probes(eligible[: USUAL_MEMBERS + MAX_PROCESSES])
            count = min(affordable_processes(sample or [here]), planned.connections)
        eligible.sort(key=lambda id: (id in taken, id != here.node))
        nodes = await self._survey.probes(eligible[: planned.processes or MAX_PROCESSES]) or [here]
        chosen = [one.node for one in client_nodes(nodes, members, count)]
        return [] if planned.processes is None and chosen == [here.node] else chosen
