"""Clients that use locks and a watch during faults, and the proofs of their results.

Clients record when they acquired and released locks, and `raycons.verify` checks this history.
Failed attempts are omitted, because a client without a lock excludes nobody. A release without a
confirmation may have happened at any time since the lock was acquired, because the lock may have
been lost.
"""

import asyncio
import itertools
import random
import time
from collections.abc import Sequence
from typing import NamedTuple

from raycons.errors import Compacted, LockLost, RayconsError
from raycons.lab.chaos.proofs import Proof
from raycons.selftest.chaos.workloads.contract import PAUSE_S, Handle, Stopped
from raycons.verify import Operation, check
from raycons.verify.explanation import explain
from raycons.verify.models import FencedLock, Semaphore

HOLDERS = 6
SEMAPHORE_CAPACITY = 2  # the capacity of the semaphore
TIMEOUT_S = 10.0  # how long a client waits for a lock
HELD_S = 0.02
CHECK_TIMEOUT_S = 60.0  # the timeout of the check
CATCH_UP_S = 30.0  # how long the watch may need for the last changes


class WatchEvent(NamedTuple):
    """A change that the watch returned."""

    revision: int
    key: bytes
    number: int
    last: bool


class LockWorkload:
    """The clients and their records.

    Args:
        handle: returns the current handle of the cluster.
        prefix: the prefix of their locks and keys.
        seed: determines their actions.
    """

    def __init__(self, handle: Handle, prefix: str, seed: int) -> None:
        self._handle = handle
        self._prefix = f"{prefix}coordination/"
        self._seed = seed
        self._turns = itertools.count(1)
        self._locks: list[Operation] = []
        self._seats: list[Operation] = []
        self._acknowledged: dict[int, int] = {}  # number -> revision
        self._seen: list[WatchEvent] = []
        self._watching = asyncio.Event()
        self._all_written = False  # the last write may take a while after the end
        self._compacted = False

    @property
    def keys(self) -> tuple[str, ...]:
        return f"{self._prefix}a", f"{self._prefix}b"

    # --- clients ----------------------------------------------------------------------------------

    async def run(self, stopped: Stopped) -> None:
        """Run all clients until `stopped`, and the watch until it has caught up."""
        async with asyncio.TaskGroup() as group:
            for client in range(HOLDERS):
                group.create_task(self.hold(client, stopped))
            group.create_task(self.write(stopped))
            group.create_task(self.watch())

    async def hold(self, client: int, stopped: Stopped) -> None:
        """Repeatedly acquire the lock or the semaphore, until `stopped`."""
        rng = random.Random(self._seed + client)
        while not stopped():
            try:
                await self._acquire_once(rng.random() < 0.5)
            except RayconsError:
                await asyncio.sleep(PAUSE_S)

    async def _acquire_once(self, seat: bool) -> None:
        turn = next(self._turns)  # the history treats each turn as a separate client
        cluster, name = self._handle(), f"{self._prefix}held"
        lock = cluster.semaphore(name, SEMAPHORE_CAPACITY) if seat else cluster.lock(name)
        history, capacity = (self._seats, SEMAPHORE_CAPACITY) if seat else (self._locks, None)
        called = time.monotonic_ns()
        if not await lock.acquire(timeout=TIMEOUT_S):
            return
        taken, token = time.monotonic_ns(), lock.token
        history.append(
            Operation(turn, "acquire", "held", called, taken, turn, old=capacity, out=token)
        )
        released, returned = taken + 1, None
        try:
            await asyncio.sleep(HELD_S)
            released = time.monotonic_ns()
            await lock.release()
            returned = time.monotonic_ns()
        except LockLost:
            released = taken + 1
        finally:
            history.append(Operation(turn, "release", "held", released, returned, turn))

    async def write(self, stopped: Stopped) -> None:
        """Repeatedly set both keys to the next number, in one transaction, until `stopped`."""
        await self._watching.wait()
        for number in itertools.count(1):
            if stopped():
                self._all_written = True
                return
            try:
                kv = self._handle().kv()
                value = str(number).encode()
                done = await kv.txn().then(*(kv.op.put(key, value) for key in self.keys)).commit()
                self._acknowledged[number] = done.revision
            except RayconsError:
                await asyncio.sleep(PAUSE_S)
            await asyncio.sleep(HELD_S)

    async def watch(self) -> None:
        """Watch both keys until `write` has ended, and all its changes were returned."""
        deadline = None
        after: int | None = None
        while deadline is None or time.monotonic() < deadline:
            if self._all_written:
                deadline = deadline or time.monotonic() + CATCH_UP_S
                if (after or 0) >= max(self._acknowledged.values(), default=0):
                    return
            watch = None
            try:
                begun = self._handle().kv().watch(self._prefix, after=after, timeout=1.0)
                await begun.begin()
                watch = begun
                self._watching.set()
                async for change in watch:
                    number = int(change.value or b"0")
                    self._seen.append(WatchEvent(change.revision, change.key, number, change.last))
            except Compacted:
                self._compacted = True
                return
            except RayconsError:
                await asyncio.sleep(PAUSE_S)
            if watch is not None:
                after = watch.revision  # perhaps 0, in an empty store
                while self._seen and self._seen[-1].revision > after:
                    self._seen.pop()  # part of a transaction, which the next watch will return

    # --- proofs -----------------------------------------------------------------------------------

    def proofs(self) -> list[Proof]:
        """Check the records; call this after all clients have ended."""
        seats = f"a semaphore never had more than {SEMAPHORE_CAPACITY} holders"
        return [
            _check_history("a lock never had two holders", self._locks, FencedLock()),
            _check_history(seats, self._seats, Semaphore()),
            check_watch(self._seen, self._acknowledged, compacted=self._compacted),
        ]


def _check_history(
    claim: str, history: Sequence[Operation], model: FencedLock | Semaphore
) -> Proof:
    verdict = check(history, model, timeout=CHECK_TIMEOUT_S)
    if verdict.answer == "linearizable":
        return Proof(claim, True, f"{len(history) // 2:,} times")
    found = "undecided" if verdict.violation is None else explain(verdict.violation)[0]
    return Proof(claim, False, found)


def check_watch(
    seen: Sequence[WatchEvent], acknowledged: dict[int, int], *, compacted: bool
) -> Proof:
    """Whether the watch returned every change once and in order, with complete transactions.

    >>> pair = [WatchEvent(5, b"a", 1, False), WatchEvent(5, b"b", 1, True)]
    >>> [check_watch(seen, {1: 5}, compacted=False).holds for seen in (pair, pair[1:], [])]
    [True, False, False]
    """
    claim = "a watch delivered every change once, in order"
    if compacted:
        return Proof(claim, False, "the changes were compacted")
    pairs = [seen[place : place + 2] for place in range(0, len(seen), 2)]
    for pair in pairs:
        whole = [(one.revision, one.number, one.last) for one in pair]
        revision, number, _ = whole[0]
        if whole != [(revision, number, False), (revision, number, True)]:
            return Proof(claim, False, f"a transaction was split or repeated: {pair}")
    revisions = [pair[0].revision for pair in pairs]
    if any(later <= before for before, later in itertools.pairwise(revisions)):
        return Proof(claim, False, "the revisions do not increase")
    given = {pair[0].revision: pair[0].number for pair in pairs}
    missing = [number for number, revision in acknowledged.items() if given.get(revision) != number]
    if missing:
        return Proof(
            claim,
            False,
            f"{len(missing)} changes were not delivered, starting with number {missing[0]}",
        )
    return Proof(claim, True, f"{len(pairs):,} transactions")
