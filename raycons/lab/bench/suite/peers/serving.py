"""Measures a suite's cases on other systems.

As with clusters, a peer starts with its first case and serves all of them.
"""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, NamedTuple

import numpy as np
import ray

from raycons.errors import ClusterError, RayconsError
from raycons.lab.bench.harness.placement import on_this_node, require_single_host
from raycons.lab.bench.harness.store_folders import store_folder
from raycons.lab.bench.harness.workload import ClosedLoopResult, closed_loop
from raycons.lab.bench.suite.latencies import closed_loop_measurement
from raycons.lab.bench.suite.loads.cases import SIMPLE_MIXES
from raycons.lab.bench.suite.loads.table import CONCURRENT_INSERTS, OPERATIONS_PER_ROUND, RECORDS
from raycons.lab.bench.suite.loads.ycsb import draw
from raycons.lab.bench.suite.peers.cases import CATALOGUE, PeerCase
from raycons.lab.bench.suite.peers.contract import Client, Peer
from raycons.lab.bench.suite.peers.processes import ProcessGroup
from raycons.lab.bench.suite.peers.watching import WATCHES
from raycons.lab.bench.suite.runner import Measurement

TIMEOUT_S = 15.0  # for the last answers of a round, and for writing the records beforehand

EXIT_GRACE_S = 0.2  # a process closes its connections shortly before it ends

Operation = Callable[[int], Awaitable[object]]


class RunningPeer(NamedTuple):
    """A running peer."""

    client: Client
    processes: ProcessGroup
    filled: set[int]  # the sizes of values for which the records exist


class PeerRunner(contextlib.AsyncExitStack):
    """The peers of a suite, which end with the context."""

    def __init__(self) -> None:
        super().__init__()
        self._served: dict[str, RunningPeer] = {}
        self._failures: dict[str, Exception] = {}

    async def measure(self, planned: PeerCase, number: int) -> Measurement:
        """Measure round `number` of a case.

        Raises NotInstalled if this host lacks the peer, and NotMeasurable if raycons also runs on
        others. Raises ClusterError, with the last output of the peer's processes, if the peer does
        not start or answer, or crashes.
        """
        peer = CATALOGUE[planned.peer]
        async with contextlib.AsyncExitStack() as this_round:
            until = this_round if peer.restless else self
            served = await self._serve(peer, planned.clients, until)
            load = await _load(served, planned, seed=number)
        each = WATCHES if planned.operation == "watch" else 1  # a change counts for every watch
        per_second = each * load.operations_per_second
        return closed_loop_measurement(load, operations_per_second=per_second)

    async def port(self, name: str) -> int:
        """The port of a peer that has one, for clients in other processes; raises as `measure`."""
        served = await self._serve(CATALOGUE[name], 1, self)
        served.processes.check()
        return served.client.port

    async def _serve(
        self, peer: Peer, clients: int, until: contextlib.AsyncExitStack
    ) -> RunningPeer:
        if peer.name in self._failures:  # each further attempt would take a minute to fail
            raise self._failures[peer.name]
        if peer.name in self._served:
            return self._served[peer.name]
        try:
            served = await until.enter_async_context(_start_peer(peer, clients))
        except Exception as error:
            self._failures[peer.name] = error
            raise
        if not peer.restless:
            self._served[peer.name] = served
        return served


@contextlib.asynccontextmanager
async def _start_peer(peer: Peer, clients: int) -> AsyncIterator[RunningPeer]:
    await require_single_host()
    async with store_folder(peer.name) as folder:
        with ProcessGroup(peer.subject, folder, niceness=await worker_niceness()) as processes:
            async with peer.serve(processes, clients) as client:
                yield RunningPeer(client, processes, set())


async def worker_niceness() -> int:
    """The niceness of Ray's workers, and so of raycons's members, relative to this process."""
    ask: Any = ray.remote(**on_this_node())(lambda: os.nice(0))
    return int(await ask.remote()) - os.nice(0)


async def _load(served: RunningPeer, planned: PeerCase, seed: int) -> ClosedLoopResult:
    served.processes.check()
    patience_s = planned.warm_up_s + planned.seconds + TIMEOUT_S
    if planned.operation == "page":
        patience_s += 4 * TIMEOUT_S  # for writing its keys
    try:
        async with asyncio.timeout(patience_s), _prepare_load(served, planned, seed) as operation:
            return await closed_loop(
                operation,
                clients=planned.clients,
                seconds=planned.seconds,
                warm_up_s=planned.warm_up_s,
            )
    except Exception as error:
        await asyncio.sleep(EXIT_GRACE_S)
        served.processes.check()  # a crash is the better explanation
        if isinstance(error, TimeoutError) and not isinstance(error, RayconsError):
            raise ClusterError.timed_out(
                f"some responses took longer than {patience_s:.0f} s; use fewer clients"
            ) from error
        raise


@contextlib.asynccontextmanager
async def _prepare_load(
    served: RunningPeer, planned: PeerCase, seed: int
) -> AsyncIterator[Operation]:
    if planned.operation == "watch":
        assert served.client.watched is not None
        value = os.urandom(planned.value_bytes)
        async with served.client.watched() as change:
            yield lambda _: change(value)
    elif planned.operation == "page":
        assert served.client.paged is not None
        read_all = await served.client.paged(planned.value_bytes)
        yield lambda _: read_all()
    else:
        await _fill(served, planned.value_bytes)
        yield _operations(served.client, planned, seed)


async def _fill(served: RunningPeer, value_bytes: int) -> None:
    """Write all records, unless they exist with this size of values."""
    if value_bytes in served.filled:
        return
    value = os.urandom(value_bytes)
    keys = [_key(number, value_bytes) for number in range(RECORDS)]
    for first in range(0, RECORDS, CONCURRENT_INSERTS):
        await asyncio.gather(
            *(served.client.put(key, value) for key in keys[first : first + CONCURRENT_INSERTS])
        )
    served.filled.add(value_bytes)


def _operations(client: Client, planned: PeerCase, seed: int) -> Operation:
    """A function that performs operation number n, on the same records as with raycons."""
    draws = draw(
        np.random.default_rng(seed),
        SIMPLE_MIXES[planned.operation],
        records=RECORDS,
        count=OPERATIONS_PER_ROUND,
    )
    keys = [_key(number, planned.value_bytes) for number in draws.records.tolist()]
    if planned.operation == "read":
        assert client.get is not None
        get = client.get
        return lambda number: get(keys[number % OPERATIONS_PER_ROUND])
    if planned.operation == "lock":
        assert client.lock is not None
        lock = client.lock
        return lambda number: lock(b"suite-%d" % (number % RECORDS))
    put, value = client.put, os.urandom(planned.value_bytes)
    return lambda number: put(keys[number % OPERATIONS_PER_ROUND], value)


def _key(number: int, value_bytes: int) -> bytes:
    return b"suite-%d-%012d" % (value_bytes, number)  # as long as the keys of raycons
