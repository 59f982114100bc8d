"""A producer and the workers of a queue, and the proof that each item was finished once.

A worker finishes an item in a transaction that also writes a receipt, under a key of its own. So
the receipts count how often the queue let an item be finished.
"""

import asyncio
import itertools
import time

from raycons.errors import NotApplied, QueueEmpty, RayconsError
from raycons.lab.chaos.proofs import Proof, finished_once
from raycons.selftest.chaos.workloads.contract import FINISH_S, PAUSE_S, Handle, Stopped

WORKERS = 3
PACE_S = 0.05  # between two puts
WORK_S = 0.05  # for each item, so that faults find some that are taken
TAKE_S = 0.5


class QueueWorkload:
    """See `FeatureWorkload`."""

    def __init__(self, handle: Handle, prefix: str) -> None:
        self._handle = handle
        self._name = f"{prefix}queue"
        self._receipts = f"{prefix}receipts/"
        self._turns = itertools.count()
        self._acknowledged: set[int] = set()
        self._unknown: set[int] = set()

    async def run(self, stopped: Stopped) -> None:
        await asyncio.gather(self._produce(stopped), *(self._work(stopped) for _ in range(WORKERS)))

    async def proof(self) -> Proof:
        cluster, deadline = self._handle(), time.monotonic() + FINISH_S
        while (await cluster.queue(self._name).items(1)) and time.monotonic() < deadline:
            await self._finish_one()
        receipts = [int(each.value or b"") async for each in cluster.kv().scan(self._receipts)]
        return finished_once(receipts, self._acknowledged, self._unknown)

    async def clear(self) -> None:
        """An empty queue does not exist."""

    async def _produce(self, stopped: Stopped) -> None:
        for number in itertools.count():
            if stopped():
                return
            try:
                await self._handle().queue(self._name, keep=0).put(number)
                self._acknowledged.add(number)
            except NotApplied:
                pass
            except RayconsError:
                self._unknown.add(number)
            await asyncio.sleep(PACE_S)

    async def _work(self, stopped: Stopped) -> None:
        while not stopped():
            await self._finish_one()

    async def _finish_one(self) -> None:
        try:
            cluster = self._handle()
            kv, queue = cluster.kv(), cluster.queue(self._name, attempts=0)
            async with await queue.take(timeout=TAKE_S) as item:
                await asyncio.sleep(WORK_S)
                receipt = kv.op.put(f"{self._receipts}{next(self._turns)}", b"%d" % item.value)
                await kv.txn().then(receipt, queue.op.done(item)).commit()
        except QueueEmpty:
            pass
        except RayconsError:
            await asyncio.sleep(PAUSE_S)
