"""Measures a suite's loads on real clusters.

A shared cluster starts with its first case and runs until the suite ends. A dedicated cluster runs
only for its cases of one round, so a large grid needs no more memory than its largest cluster.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Self

from msgspec.structs import replace

from raycons.aio import AsyncCluster
from raycons.config import KIB, WITH_A_LOG
from raycons.errors import ClusterError
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.suite.failures import failure_reason
from raycons.lab.bench.suite.leaders import current_leader, place_leader
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.loads.lost_places import check_quorum, lose_place
from raycons.lab.bench.suite.loads.measuring import measure_load, pool_closed_loops
from raycons.lab.bench.suite.loads.processes import ClientProcessPool
from raycons.lab.bench.suite.loads.search import search_rates
from raycons.lab.bench.suite.loads.table import RecordTable
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.bench.suite.setups import ClusterCase, Setup
from raycons.lab.bench.suite.survey import NodeSurvey
from raycons.runtime.cluster.ray_connection.connecting import join_or_start_ray
from raycons.runtime.cluster.ray_connection.ray_client import uses_ray_client

# From this size of values on, old revisions are dropped after each round: a cluster keeps the last
# 100,000 by default, which would be gigabytes.
LARGE_VALUE_BYTES = 4 * KIB


class _Target:
    """A running cluster, with its records and client processes."""

    def __init__(self, cluster: AsyncCluster, processes: ClientProcessPool) -> None:
        self.cluster = cluster
        self.processes = processes
        self.former_leaders: list[int | None] = []  # one, after the loss of a place
        self._tables: dict[int, RecordTable] = {}

    async def table(self, value_bytes: int) -> RecordTable:
        if value_bytes not in self._tables:
            self._tables[value_bytes] = RecordTable(self.cluster.kv(), value_bytes)
        await self._tables[value_bytes].fill()
        return self._tables[value_bytes]


class LoadRunner(contextlib.AsyncExitStack):
    """The clusters of a suite, in the Ray that this process joins; they end with the context."""

    def __init__(self) -> None:
        super().__init__()
        self.survey = NodeSurvey()
        self._shared: dict[Shape, _Target] = {}
        self._dedicated: dict[Setup, _Target] = {}
        self._until_release = contextlib.AsyncExitStack()
        self.push_async_exit(self._until_release)
        self._failures: dict[Setup, str] = {}

    async def __aenter__(self) -> Self:
        """Join Ray. Raises ClusterError if Ray does not answer or refuses this process."""
        await asyncio.get_running_loop().run_in_executor(None, join_or_start_ray)
        return self

    async def measure(self, planned: LoadCase, number: int) -> Measurement:
        """Measure round `number` of a case.

        Raises the errors of a cluster's start and of operations, and ClusterError if no operation
        completed in time.
        """
        check_quorum(planned)
        target = await self._target(planned)
        cluster, setup = target.cluster, planned.setup
        if setup.down and not target.former_leaders:
            target.former_leaders.append(await place_leader(cluster, setup))
            await lose_place(cluster, setup)
        table = await target.table(planned.value_bytes)
        settle = current_leader if setup.down else place_leader
        leaders = [await settle(cluster, setup)]  # before the clients connect to it

        async def measure_at(rate: float, seconds: float) -> Measurement:
            if leaders[-1] != leaders[0]:  # an overload has deposed it
                await settle(cluster, setup)
            load = replace(planned, seconds=seconds)
            measured = await measure_load(cluster, target.processes, load, rate)
            leaders.append(await current_leader(cluster, setup))
            if planned.value_bytes >= LARGE_VALUE_BYTES and planned.shape.protocol in WITH_A_LOG:
                await table.compact()
            return measured

        # The seed is equal for all cases.
        async with target.processes.connected(_inside_ray(planned), seed=number):
            if planned.searches_rate:
                measured = await search_rates(measure_at, planned.seconds, planned.max_p99_ms)
            else:
                measured = await measure_at(planned.operations_per_second, planned.seconds)
        return replace(
            measured,
            leader=[*target.former_leaders, *leaders][0],
            new_leader=leaders[0] if "down" in planned.case.parameters else None,
            leader_changed=len({*leaders} - {None}) > 1,
        )

    @contextlib.asynccontextmanager
    async def connected(
        self, planned: LoadCase
    ) -> AsyncIterator[Callable[[], Awaitable[Measurement]]]:
        """Keep a load's clients connected; yields a function that measures them once.

        This is for closed loops that take less time than connecting. The leader is not placed, and
        the members are not probed for their costs, which would disturb such a short measurement.
        """
        target = await self._target(planned)
        await target.table(planned.value_bytes)
        cluster = target.cluster

        def known_leader() -> int | None:
            # With separate roles, a client knows only its replica.
            return None if planned.shape.roles else cluster.client.leader or None

        async def measure() -> Measurement:
            leader = known_leader()
            measured, _ = pool_closed_loops([part.loop for part in await clients.closed_loop()])
            return replace(measured, leader=leader, leader_changed=known_leader() != leader)

        with ClientProcessPool(cluster, self.survey) as clients:
            async with clients.connected(_inside_ray(planned), seed=0):
                yield measure

    @contextlib.asynccontextmanager
    async def in_background(self, planned: LoadCase) -> AsyncIterator[ClientProcessPool]:
        """Keep a load running on its cluster, without measuring it."""
        target = await self._target(planned)
        await target.table(planned.value_bytes)
        async with target.processes.connected(_inside_ray(planned), seed=0):
            await target.processes.run_in_background()
            yield target.processes

    async def cluster(self, shape: Shape) -> AsyncCluster:
        """The shared cluster with this shape. Raises ClusterError if it does not start."""
        return (await self._shared_target(shape)).cluster

    async def cluster_of(self, planned: ClusterCase) -> AsyncCluster:
        """The dedicated or shared cluster of a case. Raises ClusterError if it does not start."""
        return (await self._target(planned)).cluster

    async def release(self) -> None:
        """Stop the dedicated cluster."""
        self._dedicated.clear()
        await self._until_release.aclose()

    async def _target(self, planned: ClusterCase) -> _Target:
        setup = planned.dedicated
        if setup is None:
            return await self._shared_target(planned.shape)
        if setup not in self._dedicated:
            # Within a round, only a killed member without a disk needs a replacement.
            supervised = setup.shape.storage == "memory" and not setup.down
            self._dedicated[setup] = await self._start(setup, self._until_release, supervised)
        return self._dedicated[setup]

    async def _shared_target(self, shape: Shape) -> _Target:
        if shape not in self._shared:
            self._shared[shape] = await self._start(Setup(shape), self)
        return self._shared[shape]

    async def _start(
        self, setup: Setup, until: contextlib.AsyncExitStack, supervised: bool = True
    ) -> _Target:
        if setup in self._failures:  # each further attempt would take a minute to fail
            raise ClusterError(self._failures[setup])
        try:
            cluster = await until.enter_async_context(setup.start(supervised=supervised))
        except Exception as error:
            self._failures[setup] = f"its cluster did not start: {failure_reason(error)}"
            raise ClusterError(self._failures[setup]) from error
        return _Target(cluster, until.enter_context(ClientProcessPool(cluster, self.survey)))


def _inside_ray(planned: LoadCase) -> LoadCase:
    """Move the clients to an actor if they would otherwise measure the link to Ray Client."""
    return replace(planned, processes=planned.processes or 1) if uses_ray_client() else planned
