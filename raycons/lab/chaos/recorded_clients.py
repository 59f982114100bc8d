"""Recorded clients next to the load, and the check that their history is linearizable.

Each key of the ledger has a single writer, so its audit does not cover interactions of clients. The
recorded clients share a few keys, and use all operations that a history supports: they put, read,
swap, append and delete. Their history (`raycons.verify`) covers the whole run, and ends with a read
of every key. It must be linearizable.

The load itself is not recorded: histories do not support transactions, which the ledger uses, and
recording costs about 6 us for each operation, a fifth of a core at 33,000 a second.
"""

import asyncio
import os
import random
import shutil
import tempfile
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Self

import msgspec

from raycons.errors import NotApplied, OutcomeUnknown
from raycons.lab.chaos.proofs import Proof
from raycons.verify import Operation, Recorder, Verdict, check, read_history
from raycons.verify.explanation import explain

RECORDED_CLIENTS = 8
NAMES = "abcd"
OPERATIONS_PER_KEY = 250  # the approximate number of operations on a key, by all clients
# The percentages of the operations; a value has about two appends before it is replaced.
SHARES = {"get": 35, "cas": 25, "append": 15, "put": 17, "delete": 8}
PAUSE_S = 0.05  # after an operation that was not acknowledged
CHECK_TIMEOUT_S = 30.0  # the timeout of the check
SEED = 2026
CLAIM = "the recorded client history is linearizable"


IsStopped = Callable[[], bool]


class HistoryResult(msgspec.Struct, frozen=True):
    """The result of checking the history."""

    proof: Proof
    operations: int
    history: str | None  # its file, or None if the proof succeeded


class RecordedClients:
    """The recorded clients, and their history.

    Args:
        path: the file for the history.
        keep_in: a directory to keep it in if the proof fails.
        prefix: the prefix of their keys, different for each history in a cluster.
        pace_s: the pause between two operations of a client.
        operations_per_key: after about this many, the clients move on to new keys.
        seed: determines their operations.
    """

    def __init__(
        self,
        path: Path,
        *,
        keep_in: Path,
        prefix: str = "",
        pace_s: float = 0.0,
        operations_per_key: int = OPERATIONS_PER_KEY,
        seed: int = SEED,
    ) -> None:
        self._path = path
        self._keep_in = keep_in
        self._pace_s = pace_s
        self._operations_per_key = operations_per_key
        self._seed = seed
        self._recorder = Recorder(path)
        self._prefix = prefix
        self._turns = 0
        self._latest: dict[str, bytes | None] = {}  # the last known value of each key

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._recorder.close()

    async def run(self, handle: Callable[[], Any], client: int, stopped: IsStopped) -> None:
        """Run one client until `stopped`; `handle` returns the current asynchronous store."""
        rng = random.Random(self._seed + client)
        number = 0
        while not stopped():
            number += 1
            try:
                kv = self._recorder.wrap(handle())
                await self._run_operation(kv, rng, b"%d/%d" % (client, number))
            except NotApplied, OutcomeUnknown:
                await asyncio.sleep(PAUSE_S)
            if self._pace_s:
                await asyncio.sleep(self._pace_s)

    async def _run_operation(self, kv: Any, rng: random.Random, value: bytes) -> None:
        key = self._key(rng)
        match rng.choices(tuple(SHARES), tuple(SHARES.values()))[0]:
            case "get":
                self._latest[key] = await kv.get(key)
            case "cas":
                if await kv.compare_and_swap(key, expect=self._latest[key], value=value):
                    self._latest[key] = value
            case "append":
                await kv.append(key, b"+" + value)
            case "put":
                await kv.put(key, value)
                self._latest[key] = value
            case "delete":
                await kv.delete(key)
                self._latest[key] = None

    def _key(self, rng: random.Random) -> str:
        batch = self._turns // (self._operations_per_key * len(NAMES))
        self._turns += 1
        key = f"{self._prefix}witness/{batch}{rng.choice(NAMES)}"
        self._latest.setdefault(key, None)
        return key

    @property
    def keys(self) -> tuple[str, ...]:
        return tuple(self._latest)

    async def final_reads(self, kv: Any) -> None:
        """Read every key that was used, and record it."""
        kv = self._recorder.wrap(kv)
        for key in self._latest:
            await kv.get(key)

    async def check_history(self, timeout_s: float = CHECK_TIMEOUT_S) -> HistoryResult:
        """End the history and check it; keep it if the proof fails."""
        self._recorder.close()
        # Use a thread, so that the connections of this process stay alive.
        history, verdict = await asyncio.to_thread(_read_and_check, self._path, timeout_s)
        if verdict.answer == "linearizable":
            operations = _count_operations(history)
            detail = f"{operations} of {RECORDED_CLIENTS} clients on {verdict.objects} keys"
            return HistoryResult(Proof(CLAIM, True, detail), verdict.operations, None)
        kept = _save_history(self._path, self._keep_in)
        finding = _describe_verdict(verdict, kept, timeout_s)
        return HistoryResult(Proof(CLAIM, False, finding), verdict.operations, kept)


def _read_and_check(path: Path, timeout_s: float) -> tuple[Sequence[Operation], Verdict]:
    history = read_history(path)
    return history, check(history, timeout=timeout_s)


def _count_operations(history: Sequence[Operation]) -> str:
    """The number of operations, in total and by kind.

    >>> _count_operations([Operation(0, "get", "x", 1, 2), Operation(0, "put", "x", 3, None, "1")])
    '2 operations (1 get, 1 put)'
    """
    kinds = Counter(one.op for one in history)
    shown = ", ".join(f"{count:,} {kind}" for kind, count in kinds.most_common())
    return f"{len(history):,} operations ({shown})"


def _save_history(path: Path, directory: Path) -> str:
    handle, kept = tempfile.mkstemp(prefix="raycons-history-", suffix=".jsonl", dir=directory)
    os.close(handle)
    shutil.copyfile(path, kept)
    return kept


def _describe_verdict(verdict: Verdict, kept: str, timeout_s: float) -> str:
    if verdict.violation is None:
        what = f"undecided after {timeout_s:g} s, on {verdict.undecided} of {verdict.objects} keys"
    else:
        what = explain(verdict.violation)[0]
    return f"{what}; to see it: raycons check {kept}"
