"""Measures transfers between two PostgreSQL servers, with raycons and with plain two-phase commit.

Without raycons, nobody can finish what a lost program has prepared. Plain two-phase commit is
also measured with one put between its phases, which shows what a durable decision costs by itself.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

import msgspec
import psycopg

from raycons import aio
from raycons.aio import AsyncCluster
from raycons.features.transactions.listing import left_open
from raycons.lab.bench.databases.postgres import PostgresServer
from raycons.lab.bench.harness.workload import ClosedLoopResult, closed_loop
from raycons.lab.bench.keys.reading import WARM_UP_S
from raycons.lab.bench.runs import Progress, Spread, spread

Connection = psycopg.AsyncConnection[Any]
Transfer = Callable[[Connection, Connection, int], Awaitable[None]]  # the servers, an account

CHANGE = "UPDATE accounts SET n = n + %s WHERE id = %s"
DECISION = "bench/transfers/decision"


class TransferFigures(msgspec.Struct, frozen=True, kw_only=True):
    """Transfers by a number of clients, each with an account of its own on both servers."""

    clients: int
    p50_ratio: Spread  # the median latency with raycons divided by that without
    with_put_ratio: Spread  # the same for plain two-phase commit with one put between its phases
    raycons_p50_ms: Spread
    plain_p50_ms: Spread
    raycons_per_second: Spread
    plain_per_second: Spread


class TransferReport(msgspec.Struct, frozen=True, kw_only=True):
    """Two-phase commit with and without a decision that outlives its program, in turns."""

    transfers: tuple[TransferFigures, ...]
    rounds: int
    seconds: float  # of each measurement
    replicas: int
    storage: str


async def transfer_report(
    cluster: AsyncCluster,
    servers: tuple[PostgresServer, PostgresServer],
    *,
    clients: Sequence[int],
    seconds: float,
    rounds: int,
    progress: Progress,
) -> TransferReport:
    """Measure transfers with each number of clients.

    Short turns suit a host with other work, whose speed changes within seconds.
    """
    numbers, kv = itertools.count(), cluster.kv()

    async def by_raycons(left: Connection, right: Connection, account: int) -> None:
        async with aio.transaction(cluster, left=left, right=right):
            await left.execute(CHANGE, (-1, account))
            await right.execute(CHANGE, (+1, account))

    async def by_hand(
        left: Connection,
        right: Connection,
        account: int,
        between: Callable[[], Awaitable[object]] | None = None,
    ) -> None:
        id = f"bench {next(numbers)}"
        for connection, change in ((left, -1), (right, +1)):
            await connection.tpc_begin(id)
            await connection.execute(CHANGE, (change, account))
        for connection in (left, right):
            await connection.tpc_prepare()
        if between is not None:
            await between()
        for connection in (left, right):
            await connection.tpc_commit()

    with_put = partial(by_hand, between=lambda: kv.put(DECISION, b"commit"))
    ways: tuple[Transfer, ...] = by_hand, with_put, by_raycons
    found: list[TransferFigures] = []
    for count in clients:
        async with AsyncExitStack() as stack:
            pairs = [
                [
                    await stack.enter_async_context(await Connection.connect(server.dsn))
                    for server in servers
                ]
                for _ in range(count)
            ]
            await _create(pairs[0], count)
            for transfer in (by_hand, by_raycons):
                await _load(transfer, pairs, WARM_UP_S)
            taken = []
            for number in range(rounds):
                taken.append([await _load(way, pairs, seconds) for way in ways])
                progress(len(found) * rounds + number + 1)
        found.append(_transfers(count, taken))
    await kv.delete(DECISION)
    await left_open(cluster.name)  # deletes the last decisions, while their servers can confirm
    status = await cluster.status()
    return TransferReport(
        transfers=tuple(found),
        rounds=rounds,
        seconds=seconds,
        replicas=len(status.voters),
        storage=status.storage,
    )


async def _create(connections: Sequence[Connection], accounts: int) -> None:
    for connection in connections:
        await connection.execute("DROP TABLE IF EXISTS accounts")
        await connection.execute("CREATE TABLE accounts (id int PRIMARY KEY, n int)")
        await connection.execute(
            "INSERT INTO accounts SELECT id, 0 FROM generate_series(1, %s) AS id", (accounts,)
        )
        await connection.commit()


async def _load(
    transfer: Transfer, pairs: Sequence[Sequence[Connection]], seconds: float
) -> ClosedLoopResult:
    free: asyncio.LifoQueue[int] = asyncio.LifoQueue()
    for account in range(len(pairs)):
        free.put_nowait(account)

    async def one(_: int) -> None:
        account = free.get_nowait()
        left, right = pairs[account]
        await transfer(left, right, account + 1)
        free.put_nowait(account)

    return await closed_loop(one, clients=len(pairs), seconds=seconds, warm_up_s=0)


def _transfers(clients: int, taken: Sequence[Sequence[ClosedLoopResult]]) -> TransferFigures:
    plain, with_put, ours = zip(*taken, strict=True)

    def ratio(loads: Sequence[ClosedLoopResult]) -> Spread:
        turns = zip(loads, plain, strict=True)
        return spread([one.percentile_ms(50) / base.percentile_ms(50) for one, base in turns])

    return TransferFigures(
        clients=clients,
        p50_ratio=ratio(ours),
        with_put_ratio=ratio(with_put),
        raycons_p50_ms=spread([each.percentile_ms(50) for each in ours]),
        plain_p50_ms=spread([each.percentile_ms(50) for each in plain]),
        raycons_per_second=spread([each.operations_per_second for each in ours], 0),
        plain_per_second=spread([each.operations_per_second for each in plain], 0),
    )
