"""The object and the load of `large_object` on PySyncObj, which also forks for its snapshots.

    python -m benchmarks.studies.large_syncobj ENTRIES FOLDER ADDRESS ADDRESS ADDRESS

The caller is one of the three replicas, and no journal is synced. It prints its results as JSON.
"""

# ruff: noqa: T201 - the results are its output

import json
import multiprocessing
import os
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
from pysyncobj import SyncObj, SyncObjConf, replicated

FILL_STEP, PAUSE_S, SETTLE_S, TIMEOUT_S = 2000, 0.005, 3.0, 300
MIB = 2**20


@dataclass
class Order:
    """One entry."""

    owner: str
    amount: int
    tags: list[str]


class Orders(SyncObj):  # type: ignore[misc]  # it has no types
    """One replica."""

    def __init__(self, me: int, addresses: list[str], folder: Path) -> None:
        settings = SyncObjConf(
            journalFile=str(folder / f"{me}.journal"),
            fullDumpFile=str(folder / f"{me}.dump"),
            appendEntriesUseBatch=False,
            autoTickPeriod=0.005,
            connectionRetryTime=0.2,
        )
        super().__init__(addresses[me], addresses[:me] + addresses[me + 1 :], settings)
        self.orders: dict[str, Order] = {}

    @replicated  # type: ignore[untyped-decorator]
    def fill(self, first: int, end: int) -> None:
        """Add entries."""
        for number in range(first, end):
            self.orders[f"order-{number}"] = Order(f"user-{number % 997}", number, ["new"])

    @replicated  # type: ignore[untyped-decorator]
    def pay(self, number: int) -> None:
        """The cheap method."""
        self.orders[f"order-{number}"].amount += 1

    @replicated  # type: ignore[untyped-decorator]
    def save(self) -> None:
        """Have every replica take a snapshot."""
        self.forceLogCompaction()


def serve(*arguments: Any) -> None:
    """Be a replica until the parent ends."""
    if parent := multiprocessing.parent_process():
        _ = Orders(*arguments)
        parent.join()


def measure(entries: int, folder: Path, addresses: list[str]) -> dict[str, float]:
    """Call the cheap method until every replica has stored a snapshot."""
    others = [
        multiprocessing.Process(target=serve, args=(me, addresses, folder), daemon=True)
        for me in (1, 2)
    ]
    for each in others:
        each.start()
    orders, deadline = Orders(0, addresses, folder), time.monotonic() + TIMEOUT_S
    while orders._getLeader() is None and time.monotonic() < deadline:
        time.sleep(0.1)
    empty_bytes = psutil.Process(others[0].pid).memory_info().rss
    for first in range(0, entries, FILL_STEP):
        orders.fill(first, min(first + FILL_STEP, entries), sync=True, timeout=TIMEOUT_S)
    time.sleep(SETTLE_S)
    term, waits, member = orders.raftCurrentTerm, list[float](), psutil.Process(others[0].pid)
    dumps, began, end = [folder / f"{me}.dump" for me in range(3)], time.time(), deadline
    orders.save()
    while (sent := time.monotonic()) < end:
        orders.pay(len(waits) * 7919 % entries, sync=True, timeout=TIMEOUT_S)
        waits.append(time.monotonic() - sent)
        time.sleep(PAUSE_S)
        if end == deadline and all(it.exists() and it.stat().st_mtime > began for it in dumps):
            end = time.monotonic() + SETTLE_S
    return {
        "longest call, ms": 1e3 * max(waits),
        "elections": orders.raftCurrentTerm - term,
        "memory of a member, MiB": member.memory_info().rss / MIB,
        "of which for the entries, MiB": (member.memory_info().rss - empty_bytes) / MIB,
    }


if __name__ == "__main__":
    print(json.dumps(measure(int(sys.argv[1]), Path(sys.argv[2]), sys.argv[3:])), flush=True)
    os._exit(0)  # its threads would keep it alive
