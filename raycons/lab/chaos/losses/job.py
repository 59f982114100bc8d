"""The program that loses everything: it starts a Ray and a cluster with an archive, and works.

It uses only what any user's program has, and is the same program each time that it runs.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import threading
import time
import traceback
import warnings
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from raycons.errors import QueueEmpty
from raycons.features.api.blocking import Cluster, start
from raycons.lab.chaos.losses.journal import Journal, Kind, Note, Outcome, append
from raycons.lab.chaos.transactions.children import parent_connection
from raycons.runtime.cluster.ray_connection.connecting import start_local_ray
from raycons.util import thread_locks

if TYPE_CHECKING:
    from raycons.lab.chaos.losses.files import FileOrder

CLUSTER = "chaos"
START_S = 120.0
WORKERS = 2  # of the map
UNIT_S = 0.1
PACE_S = 0.05
SYNC_S = 0.5  # between two calls of `sync`, so that a loss finds answers without one
TAKE_S = 0.5


class Order(NamedTuple):
    """What the job does."""

    settings: Mapping[str, Any]  # of `raycons.start`, with the archive
    journal: Path
    units: int
    parts: tuple[str, ...]  # those of `Job.PARTS` that run beside the map
    files: FileOrder | None = None  # a job over files, beside these


def _unit(number: int, journal: Path) -> tuple[int, str]:
    """Each call has another result, so one that was replaced is noticed."""
    append(journal, Note(Kind.CALL, number))
    if not hurry_file(journal).exists():
        time.sleep(UNIT_S)
    return number, secrets.token_hex(8)


def hurry_file(journal: Path) -> Path:
    """Once it exists, the work takes no time."""
    return journal.with_suffix(".hurry")


class Job:
    """Each part of the work runs in a thread of its own, until `finish`."""

    PARTS = ("put", "take", "write", "lock", "sync")

    def __init__(self, cluster: Cluster, order: Order) -> None:
        self._cluster = cluster
        self._order = order
        self._journal = Journal(order.journal)
        self._kv = cluster.kv()
        self._queue = cluster.queue("queue", attempts=0, keep=0)
        self._results: list[tuple[int, str]] = []
        self.failed_rows: list[int] = []  # of the job over files, after `finish`
        self._finishing = thread_locks.Event()
        self._threads = [_begin(self._map)]
        self._threads += [_begin(self._repeat, getattr(self, f"_{part}")) for part in order.parts]
        if order.files is not None:
            self._threads.append(_begin(self._map_files, order.files))

    def finish(self) -> Outcome:
        """Finish the map and the queue, and read what the cluster holds."""
        hurry_file(self._order.journal).touch()
        self._finishing.set()
        for thread in self._threads:
            thread.join()
        while self._queue.items(1):
            self._take()
        receipts = {each.name: int(each.value or b"") for each in self._kv.scan("receipts/")}
        writes = {int(each.value or b""): each.mod_revision for each in self._kv.scan("writes/")}
        return Outcome(self._results, receipts, writes)

    def _repeat(self, step: Callable[[], None]) -> None:
        while not self._finishing.wait(PACE_S):
            step()

    def _map(self) -> None:
        import ray

        journal = self._order.journal
        task: Any = ray.remote(num_cpus=0)(lambda number: _unit(number, journal))
        units = range(self._order.units)
        for result in self._cluster.map("map", task, units, parallel=WORKERS, bar=False):
            self._results.append(result)
            if not self._finishing.is_set():
                self._journal.note(Kind.RESULT, *result)

    def _map_files(self, order: FileOrder) -> None:
        from raycons.lab.chaos.losses.files import run_job  # needs pyarrow

        self.failed_rows = run_job(self._cluster, order)

    def _put(self) -> None:
        item = secrets.randbits(62)
        append(self._order.journal, Note(Kind.PUT, item))
        self._journal.note(Kind.TICKET, item, self._queue.put(item).id)

    def _take(self) -> None:
        with contextlib.suppress(QueueEmpty), self._queue.take(timeout=TAKE_S) as item:
            key = f"receipts/{secrets.token_hex(8)}"
            receipt = self._kv.op.put(key, b"%d" % item.value)
            self._kv.txn().then(receipt, self._queue.op.done(item)).commit()
            self._journal.note(Kind.RECEIPT, item.value, key)

    def _write(self) -> None:
        key = secrets.randbits(62)
        self._journal.note(Kind.WRITE, key, self._kv.put(f"writes/{key}", b"%d" % key))

    def _lock(self) -> None:
        with self._cluster.lock("lock") as lock:
            self._journal.note(Kind.TOKEN, 0, lock.token)
            time.sleep(PACE_S)  # so that losses find it held

    def _sync(self) -> None:
        self._journal.confirm(self._cluster.sync)
        self._finishing.wait(SYNC_S)


def _begin(work: Callable[..., None], *arguments: object) -> threading.Thread:
    def run() -> None:
        try:
            work(*arguments)
        except Exception:  # noqa: BLE001  no fault of a run justifies one
            traceback.print_exc()
            os._exit(1)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread


def main() -> None:
    """Work, and answer the run's questions; those about transfers as their keeper does."""
    run = parent_connection()
    order: Order = run.recv()
    warnings.simplefilter("ignore", UserWarning)  # its advice is for permanent clusters
    start_local_ray()
    with start(CLUSTER, timeout=START_S, **order.settings) as cluster:
        job = Job(cluster, order)
        with contextlib.suppress(EOFError):
            while True:
                question = run.recv()
                if question == "finish":
                    run.send(job.finish())
                elif question == "failed rows":
                    run.send(job.failed_rows)
                elif question == "uuid":
                    run.send(cluster.uuid)
                else:  # this needs psycopg
                    from raycons.lab.chaos.transactions.cluster_process import answer

                    run.send(answer(question, cluster))


if __name__ == "__main__":
    main()
