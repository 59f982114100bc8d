"""Measures how long a lock takes to pass to the next process after its holder is killed.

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
from typing import Any, NamedTuple

import ray

import raycons
from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.placement import on_this_node
from raycons.lab.chaos.proofs import Proof
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.ray_support.death_notices import claim_worker

LOCK = "handover"
KEY = "handover/holder"
HELD_S = 0.2  # before the kill
READY_TIMEOUT_S = 60.0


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
