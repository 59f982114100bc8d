"""A job over files among the losses, and a reader that checks its output all the time.

Each call gives its rows a random value, so a row that was written a second time is noticed. Some
rows fail until the end, when the job retries them. It needs pyarrow.
"""

import secrets
import threading
import time
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from raycons.features.api.blocking import Cluster
from raycons.features.jobs.map_batches.core.contract import Overtaken
from raycons.features.jobs.map_batches.core.format import PART_SUFFIX, PARTS, SUCCESS
from raycons.features.jobs.map_batches.output import open_output
from raycons.lab.chaos.proofs import Proof
from raycons.util import thread_locks

BATCH_SIZE = 10
CALL_S = 0.1
# The rows of the files, in turns. The long one takes 12 s, so its worker saves a part of it.
FILE_ROWS = (50, 50, 1200, 50)
ROWS_PER_LOSS = 5_000  # more than are done between two losses
BAD_EVERY, FIRST_BAD = 401, 13
LOOK_S = 0.1

Row = tuple[int, str]  # its id, and the value of its call


class FileOrder(NamedTuple):
    """Where the job reads and writes."""

    inputs: Path
    output: str
    hurry: Path  # once it exists, the calls take no time

    @property
    def mended(self) -> Path:
        """Once it exists, no row fails."""
        return self.hurry.with_suffix(".mended")


def write_inputs(folder: Path, losses: int) -> int:
    """Write enough rows for so many losses; returns their number."""
    folder.mkdir()
    rows = number = 0
    while rows < ROWS_PER_LOSS * (losses + 1):
        end = rows + FILE_ROWS[number % len(FILE_ROWS)]
        pq.write_table(pa.table({"id": range(rows, end)}), folder / f"{number:05}.parquet")
        rows, number = end, number + 1
    return rows


def _tag(batch: dict[str, Any], order: FileOrder) -> dict[str, Any]:
    if not order.hurry.exists():
        time.sleep(CALL_S)
    if any(batch["id"] % BAD_EVERY == FIRST_BAD) and not order.mended.exists():
        raise ValueError("a bad row")
    return {"id": batch["id"], "value": [secrets.token_hex(8)] * len(batch["id"])}


def run_job(cluster: Cluster, order: FileOrder) -> list[int]:
    """Bring the job to its end, and retry its bad rows; returns the ids of these."""
    job = cluster.map_batches(
        "files",
        _tag,
        order.inputs,
        output=order.output,
        batch_size=BATCH_SIZE,
        fn_args=[order],
        num_cpus=0,
        parallel=1,
        errors="return",
    )
    job.watch()
    failed = [pq.read_table(row.file)["id"][row.number].as_py() for row in job.failed()]
    order.mended.touch()
    job.retry()
    job.watch()
    return failed


class OutputReader:
    """Reads the output again and again, and keeps the first thing that is wrong with it."""

    def __init__(self, output: str, rows: int) -> None:
        self._store, self._rows = open_output(output).store, rows
        self._store.make()
        self._files: dict[str, tuple[str, list[Row]]] = {}  # by name, with their tags
        self._seen: set[Row] = set()
        self._finding = ""
        self._looks = 0
        self._is_complete = False
        self.saved: set[str] = set()  # the names of all files and parts so far
        self._stopping = thread_locks.Event()
        self._thread = threading.Thread(target=self._keep_looking, daemon=True)

    def start(self) -> None:
        """Look in a thread, until `stop`."""
        self._thread.start()

    def stop(self) -> None:
        """End that thread."""
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join()

    def _keep_looking(self) -> None:
        while not self._stopping.wait(LOOK_S):
            self.look()

    def look(self) -> None:
        """Read what is new, and compare the whole with the last look."""
        try:
            finding = self._compare()
        except Overtaken:  # a retry has replaced a file in the middle of its reading
            return
        except Exception as error:  # noqa: BLE001 - such as Arrow's for a partial file
            finding = f"the output cannot be read: {error}"
        self._finding = self._finding or finding
        self._looks += 1

    def _compare(self) -> str:
        self._is_complete = SUCCESS in self._store.list()  # first: it speaks of the next listing
        listed = {name: tag for name, tag in self._store.list().items() if name[0] not in "_."}
        self._files = {name: self._read(name, tag) for name, tag in listed.items()}
        parts = (name for name in self._store.walk(PARTS) if name.endswith(PART_SUFFIX))
        self.saved = self.saved | {*listed, *parts}
        rows = [row for _, rows in self._files.values() for row in rows]
        before, self._seen = self._seen, {*rows}
        ids = {id for id, _ in rows}
        if len(ids) < len(rows):
            return f"row {Counter(id for id, _ in rows).most_common(1)[0][0]} was there twice"
        if gone := before - self._seen:
            return f"row {min(gone)[0]} has changed, or is gone"
        if self._is_complete and ids != {*range(self._rows)}:
            return f"{SUCCESS} was there with {len(ids):,} of {self._rows:,} rows"
        return ""

    def _read(self, name: str, tag: str) -> tuple[str, list[Row]]:
        if name in self._files and self._files[name][0] == tag:
            return self._files[name]
        with self._store.open(name) as (stream, tag):
            table = pq.read_table(pa.BufferReader(stream.read()))
        return tag, [*zip(table["id"].to_pylist(), table["value"].to_pylist(), strict=True)]

    def proofs(self, failed: Iterable[int]) -> list[Proof]:
        """After the job's end; `failed` are the ids that it had listed before its retry."""
        self.stop()
        self.look()
        ids, bad = sorted(id for id, _ in self._seen), [*range(FIRST_BAD, self._rows, BAD_EVERY)]
        listed, parts = sorted(failed), sum(name.endswith(PART_SUFFIX) for name in self.saved)
        return [
            Proof(
                "a reader never saw a partial file, or a row that was repeated or changed",
                not self._finding,
                self._finding or f"{self._looks:,} readings of {self._store.url}",
            ),
            Proof(
                "each row of the job over files is in its output once",
                self._is_complete and ids == [*range(self._rows)],
                f"{len(ids):,} of {self._rows:,} rows in {len(self._files):,} files, "
                f"{'with' if self._is_complete else 'without'} {SUCCESS}; {parts:,} parts before",
            ),
            Proof(
                "only its bad rows failed",
                listed == bad,
                f"{len(listed):,} rows were listed as failed; expected {len(bad):,}",
            ),
        ]
