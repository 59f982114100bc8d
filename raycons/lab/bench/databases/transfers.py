"""Measures transfers between two PostgreSQL servers, with raycons and with plain two-phase commit.

Without raycons, nobody can finish what a lost program has prepared. Plain two-phase commit is
also measured with one put between its phases, which shows what a durable decision costs by itself.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

import psycopg

from raycons import aio
from raycons.aio import AsyncCluster
from raycons.features.transactions.listing import left_open
from raycons.lab.bench.databases.postgres import PostgresServer
from raycons.lab.bench.harness.workload import closed_loop
from raycons.lab.bench.keys.loads import WARM_UP_S
from raycons.lab.bench.runs import Figures, Progress, Report, run_cases
from raycons.lab.bench.suite.records import Result, spread

Connection = psycopg.AsyncConnection[Any]
Transfer = Callable[[Connection, Connection, int], Awaitable[None]]  # the servers, an account

CHANGE = "UPDATE accounts SET n = n + %s WHERE id = %s"
DECISION = "bench/transfers/decision"


async def transfer_report(
    cluster: AsyncCluster,
    servers: tuple[PostgresServer, PostgresServer],
    *,
    clients: Sequence[int],
    seconds: float,
    rounds: int,
    progress: Progress,
) -> Report:
    """Measure transfers with each number of clients. Each has an account on both servers.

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
    ways: dict[str, Transfer] = {"plain": by_hand, "with put": with_put, "raycons": by_raycons}
    found = []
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
            cases = {name: partial(_load, way, pairs, seconds) for name, way in ways.items()}
            found.append(_transfers(count, await run_cases(cases, rounds, progress)))
    await kv.delete(DECISION)
    await left_open(cluster.name)  # deletes the last decisions, while their servers can confirm
    status = await cluster.status()
    return {
        "transfers": found,
        "rounds": rounds,
        "seconds": seconds,  # of each measurement
        "replicas": len(status.voters),
        "storage": status.storage,
    }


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
) -> Figures:
    free: asyncio.LifoQueue[int] = asyncio.LifoQueue()
    for account in range(len(pairs)):
        free.put_nowait(account)

    async def one(_: int) -> None:
        account = free.get_nowait()
        left, right = pairs[account]
        await transfer(left, right, account + 1)
        free.put_nowait(account)

    load = await closed_loop(one, clients=len(pairs), seconds=seconds, warm_up_s=0)
    return {"p50_ms": load.percentile_ms(50), "per_second": load.operations_per_second}


def _transfers(clients: int, results: Mapping[str, Result]) -> Report:
    return {
        "clients": clients,
        "p50_ratio": results["raycons"].ratio(results["plain"], "p50_ms"),
        "with_put_ratio": results["with put"].ratio(results["plain"], "p50_ms"),
        **{
            f"{name}_{figure}": spread(results[name].values(figure), digits)
            for figure, digits in {"p50_ms": 3, "per_second": 0}.items()
            for name in ("raycons", "plain")
        },
    }
