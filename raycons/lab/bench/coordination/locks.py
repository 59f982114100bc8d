"""Measures how long it takes to acquire and release a lock, and to get that of a killed holder.

Each contender is a process. The first holds the lock, and the others wait in its queue. A handover
begins just before `kill -9` of the holder, and ends when the next process knows that it holds the
lock. All processes run on this host, so both times come from one clock.

A process that holds the lock repeatedly writes its token to one key. The history of that key shows
whether there ever were two holders: their tokens would alternate.
"""

import asyncio
import itertools
import os
import signal
import threading
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from time import perf_counter
from typing import Any, NamedTuple

import ray

import raycons
from raycons.aio import AsyncCluster
from raycons.lab.bench.availability.failover import milliseconds
from raycons.lab.bench.harness.placement import on_this_node
from raycons.lab.bench.harness.workload import closed_loop
from raycons.lab.bench.keys.loads import KEYS, WARM_UP_S, write_operation
from raycons.lab.bench.measures import percentile_ms
from raycons.lab.bench.runs import Figures, Progress, Report, conditions, run_case
from raycons.lab.chaos.proofs import Proof
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.ray_support.death_notices import claim_worker

LOCK = "handover"
KEY = "handover/holder"
HELD_S = 0.2  # before the kill
READY_TIMEOUT_S = 60.0


async def lock_report(
    cluster: AsyncCluster,
    *,
    clients: int,
    seconds: float,
    value_bytes: int,
    rounds: int,
    kills: int,
    progress: Progress,
) -> Report:
    """Compare uncontended locks with writes, then kill holders one by one."""
    one_round = partial(_round, cluster, clients, value_bytes)
    await one_round(WARM_UP_S)
    result = await run_case(partial(one_round, seconds), rounds, progress)
    took_s = await measure_handovers(cluster, kills) if kills else []
    return {
        **result.spreads(lock_p50_ms=3, lock_p99_ms=3, write_p50_ms=3, write_p99_ms=3, p50_ratio=3),
        # From the kill until the next process has the lock.
        "handover_ms": milliseconds(took_s) if took_s else None,
        "kills": kills,
        "clients": clients,
        "rounds": rounds,
        "seconds": seconds,
        "value_bytes": value_bytes,
        **conditions(await cluster.status()),
    }


async def _round(cluster: AsyncCluster, clients: int, value_bytes: int, seconds: float) -> Figures:
    """In turns, each client writes, and acquires and releases a lock of its own.

    The two alternate because the host's speed changes within seconds.
    """
    writes_s, locks_s = [], []
    write = write_operation(cluster, value_bytes)

    async def both(number: int) -> None:
        begun = perf_counter()
        await write(number)
        written = perf_counter()
        async with cluster.lock(f"bench/{number % max(KEYS, clients)}"):
            pass
        writes_s.append(written - begun)
        locks_s.append(perf_counter() - written)

    await closed_loop(both, clients=clients, seconds=seconds, warm_up_s=0)
    return {
        **{f"lock_p{at}_ms": percentile_ms(locks_s, at) for at in (50, 99)},
        **{f"write_p{at}_ms": percentile_ms(writes_s, at) for at in (50, 99)},
        "p50_ratio": percentile_ms(locks_s, 50) / percentile_ms(writes_s, 50),
    }


class AcquireReport(NamedTuple):
    """The report of a process that has acquired the lock."""

    process: int
    at: float  # by `boottime`


class LockWaiter:
    """A process that waits for the lock, and then writes its token until it is killed."""

    def __init__(self, name: str) -> None:
        claim_worker()
        cluster = raycons.connect(name)
        self._kv = cluster.kv()
        self._lock = cluster.lock(LOCK)

    def hold(self) -> AcquireReport:
        """Wait for the lock."""
        self._lock.acquire()
        at = boottime()
        token = str(self._lock.token).encode()
        threading.Thread(target=self._write_token_forever, args=(token,), daemon=True).start()
        return AcquireReport(os.getpid(), at)

    def _write_token_forever(self, token: bytes) -> None:
        while True:
            self._kv.put(KEY, token)


async def measure_handovers(cluster: AsyncCluster, kills: int) -> list[float]:
    """Kill this many holders, one by one; returns the duration of each handover in seconds."""
    async with _start_waiters(cluster, kills + 1) as waiting:
        holder = await waiting[0]
        took = []
        for following in waiting[1:]:
            await asyncio.sleep(HELD_S)
            killed_at = boottime()
            os.kill(holder.process, signal.SIGKILL)
            holder = await following
            took.append(holder.at - killed_at)
        return took


@asynccontextmanager
async def _start_waiters(cluster: AsyncCluster, number: int) -> AsyncIterator[list[Any]]:
    """The waiting calls, in the order in which they will get the lock."""
    kind: Any = ray.remote(max_restarts=0, **on_this_node())(LockWaiter)
    actors = [kind.remote(cluster.name) for _ in range(number)]
    calls: list[Any] = []
    try:
        for actor in actors:
            calls.append(actor.hold.remote())
            async with asyncio.timeout(READY_TIMEOUT_S):
                while len(await cluster.lock(LOCK).claimants()) < len(calls):  # noqa: ASYNC110
                    await asyncio.sleep(0.02)
        yield calls
    finally:
        for actor in actors:
            ray.kill(actor)


async def check_mutual_exclusion(cluster: AsyncCluster, after: int) -> Proof:
    """Prove that since revision `after`, no holder wrote after the next one had begun to write."""
    last = await cluster.kv().get_entry(KEY)
    tokens = []
    async for change in cluster.kv().watch(key=KEY, after=after, timeout=1.0):
        tokens.append(int(change.value or b"0"))
        if last is None or change.revision >= last.mod_revision:
            break  # a holder that Ray has not ended yet may continue to write
    return check_tokens(tokens)


def check_tokens(tokens: Sequence[int]) -> Proof:
    """Check the tokens, in the order in which they were written.

    >>> check_tokens([7, 7, 9, 9]).holds, check_tokens([7, 9, 7]).holds
    (True, False)
    """
    claim = "a lock never had two holders"
    mixed = [later for before, later in itertools.pairwise(tokens) if later < before]
    if mixed:
        detail = f"the holder with token {mixed[0]} wrote after the next one had begun"
        return Proof(claim, False, detail)
    return Proof(claim, True, f"{len(tokens):,} writes by {len(set(tokens)):,} holders in turn")
