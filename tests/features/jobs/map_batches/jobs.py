"""A job in memory, and functions for it that log their calls."""

from pathlib import Path
from typing import Any

import numpy as np

from raycons import FileJob
from tests.features.jobs.map_batches.files import write_ids
from tests.features.jobs.map_batches.in_memory import MemoryCluster
from tests.waiting import eventually

Batch = dict[str, Any]

calls: list[list[int]] = []  # the ids of each
bad: set[int] = set()


class Job:
    """Runs functions over the folder `source`, which has the ids 0 to 7."""

    def __init__(self, cluster: MemoryCluster, root: Path) -> None:
        self.cluster, self.source, self.out = cluster, root / "in", root / "out"
        write_ids(self.source / "a.parquet", range(8))

    def start(self, function: Any, **options: Any) -> FileJob:
        calls.clear()
        options = {"output": self.out, "errors": "return", "inputs": self.source} | options
        return self.cluster.map_batches(options.pop("name", "job"), function, **options)

    def run(self, function: Any, **options: Any) -> dict[int | None, str]:
        """The errors of the failed rows, by number."""
        job = self.start(function, **options)
        end, failed = job.watch(timeout=60), job.failed()
        has_lost_file = any(each.number is None for each in failed)
        assert end.failed >= len(failed) if has_lost_file else end.failed == len(failed)
        assert (self.out / "_SUCCESS").exists() == (not failed)
        return {each.number: each.error for each in failed}


def note(batch: Any) -> list[int]:
    """Log a call. What a function changes is no part of its version, so neither is `calls`."""
    calls.append(ids := np.asarray(batch["id"]).tolist())
    return ids  # type: ignore[no-any-return]


def copy(batch: Batch) -> Batch:
    return {"id": note(batch)}


def is_bad(batch: Batch) -> bool:
    bad.update()  # see `note`
    return not bad.isdisjoint(note(batch))


def picky(batch: Batch) -> Batch:
    if is_bad(batch):
        raise ValueError("no good")
    return batch


def slow_after_failures(folder: Path, batch: Batch) -> Batch:
    if 2 in batch["id"]:
        eventually((folder / "_go").exists)
    return picky(batch)
