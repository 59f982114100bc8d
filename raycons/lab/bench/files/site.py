"""The files of a job, and its program as the bench sees it: from outside, where it can kill all."""

import contextlib
import json
import os
import secrets
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.fs
import pyarrow.parquet as pq

from raycons.errors import ClusterError
from raycons.lab.bench.archive.minio import BUCKET, S3Server
from raycons.lab.bench.files.program import WORKERS, Outcome, Place, Run, System
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.chaos.transactions.children import SHORT_ROOT, ChildProcess, private_environment
from raycons.runtime.system import processes

# Ray Data reads, filters and writes in tasks of their own, which need CPUs beside the workers'.
SPARE_CPUS = 2


@contextlib.contextmanager
def new_place(server: S3Server | None = None) -> Iterator[Place]:
    """Empty folders, on this host or in the server's bucket, which are deleted at the end."""
    with scratch_directory("files") as scratch:
        root = f"{scratch if server is None else BUCKET}/job-{secrets.token_hex(4)}"
        place = Place(root, server, str(scratch / "journal"))
        Path(place.journal).touch()
        place.filesystem().create_dir(f"{root}/in")
        try:
            yield place
        finally:
            place.filesystem().delete_dir(root)


def write_input(place: Place, number: int, ids: Any, texts: Any) -> None:
    """Write or replace an input file, with Arrow's defaults."""
    table = pa.table({"id": ids, "text": texts})
    pq.write_table(table, f"{place.root}/in/{number:04}.parquet", filesystem=place.filesystem())


def read_output(place: Place, *columns: str) -> Any:
    """These columns of integers in the output, as any reader of Parquet finds them."""
    folder, files = f"{place.root}/out", place.filesystem()
    schema = pa.schema(dict.fromkeys(columns, pa.int64()))
    if files.get_file_info(folder).type == pyarrow.fs.FileType.NotFound:  # nothing was written
        return schema.empty_table()
    return pq.read_table(folder, schema=schema, filesystem=files)


def check_each_row_once(place: Place, system: System, rows: int) -> None:
    """Raises ClusterError unless the output has each id below `rows` once, and no other."""
    ids = read_output(place, "id")["id"].to_numpy()
    if not np.array_equal(np.sort(ids), np.arange(rows)):
        raise ClusterError(
            f"the output of {system} should have each of {rows:,} rows once, but has "
            f"{len(ids):,} rows with {len(np.unique(ids)):,} different ids"
        )


def rows_computed(place: Place) -> int:
    """The rows of all calls so far, also of those that did not return."""
    return sum(map(int, Path(place.journal).read_text().split()))


class Program:
    """A program with its Ray, and for `map_batches` a cluster of three members."""

    def __init__(self, child: ChildProcess) -> None:
        self._child = child
        self._pid: int = child.start_with_ray("pid")
        self.peak_bytes = 0
        self.worker_peak_bytes = 0  # of the largest process that runs tasks or an actor

    def run(self, place: Place, run: Run) -> Outcome:
        self._child.ask((place, run))
        while (outcome := self._poll()) is None:
            pass
        return outcome

    def run_until(self, place: Place, run: Run, rows: int) -> None:
        """Start a job, and return as soon as its function has got so many rows."""
        self._child.ask((place, run))
        while rows_computed(place) < rows:
            if (outcome := self._poll()) and outcome.error:
                raise ClusterError(f"a job failed before the loss: {outcome.error}")

    def stored_bytes(self) -> int:
        """The size of the keys and values of all jobs in the cluster."""
        size: int = self._child.ask("stored")
        return size

    def _poll(self) -> Outcome | None:
        outcome: Outcome | None = self._child.ask("outcome")  # it waits for a moment
        self.peak_bytes = max(self.peak_bytes, processes.peak_bytes(self._pid))
        for pid in processes.session(os.getsid(self._pid)):
            if "".join(processes.arguments(pid)).startswith("ray::"):
                self.worker_peak_bytes = max(self.worker_peak_bytes, processes.peak_bytes(pid))
        return outcome


@contextlib.contextmanager
def new_program(
    system: System, server: S3Server | None = None, workers: int = WORKERS
) -> Iterator[Program]:
    """A program that ends with the loss of everything: all are killed, and the disks deleted."""
    with scratch_directory("program") as disks:
        of_ray = tempfile.mkdtemp(prefix="raycons-", dir=SHORT_ROOT)
        inherited = private_environment(disks).items()
        environment = {name: value for name, value in inherited if not name.startswith("AWS_")}
        resources = {"CPU": workers + SPARE_CPUS}
        environment |= {"RAY_TMPDIR": of_ray, "RAY_OVERRIDE_RESOURCES": json.dumps(resources)}
        environment |= server.environment if server else {}
        child = ChildProcess(__package__, system, disks / "program.log", environment)
        try:
            yield Program(child)
        finally:
            child.kill()
            shutil.rmtree(of_ray, ignore_errors=True)
