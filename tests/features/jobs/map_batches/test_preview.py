"""`preview` gives what a job would store for the first rows."""

import asyncio
import threading
from collections.abc import AsyncIterator
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from raycons import BadArgument, FileUnreachable, aio, preview
from raycons.features.jobs.input_files import listing
from tests.features.jobs.map_batches.files import write_ids
from tests.features.jobs.map_batches.jobs import Batch, Job


def test_it_calls_this_thread_with_the_first_rows(tmp_path: Path) -> None:
    def note(batch: Batch) -> Batch:
        assert lock.acquire(blocking=False)  # which also cannot be pickled
        calls.append(batch["id"].tolist())
        return batch

    calls: list[list[int]] = []
    write_ids(tmp_path / "a.parquet", range(3))
    write_ids(tmp_path / "b.parquet", range(3, 9))
    (tmp_path / "c.parquet").write_text("never read")
    with (lock := threading.RLock()):
        assert preview(note, tmp_path, 4, batch_size=2)["id"].to_pylist() == [0, 1, 2, 3]
    assert calls == [[0, 1], [2], [3]]


def test_a_listing_that_hangs_times_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    released = threading.Event()
    monkeypatch.setattr(listing, "_list_all", lambda paths: released.wait(10))
    with pytest.raises(FileUnreachable, match="timeout="):
        asyncio.run(aio.preview(lambda batch: batch, tmp_path, timeout=0.01))
    released.set()


def test_it_can_be_awaited(tmp_path: Path) -> None:
    write_ids(tmp_path / "a.parquet", range(3))
    table = asyncio.run(aio.preview(lambda batch: batch, tmp_path, 2, columns=["id"]))
    assert table.to_pydict() == {"id": [0, 1]}


class Scale:
    def __init__(self, factor: float) -> None:
        self.factor = factor

    async def __call__(self, batch: Batch, name: str) -> AsyncIterator[Batch]:
        yield batch
        yield {name: batch["id"] * self.factor}


@pytest.mark.slow
def test_it_equals_the_output_of_a_job(job: Job) -> None:
    assert not job.run(Scale, fn_constructor_args=[0.5], fn_args=["half"])
    found = preview(Scale, job.source, fn_constructor_args=[0.5], fn_args=["half"])
    assert len(found) == 16 and found == pq.read_table(job.out)


def test_problems_reach_the_caller(tmp_path: Path) -> None:
    (tmp_path / "a.jsonl").write_text('{"id": 1}\n{\n{"id": 3}\n')
    with pytest.warns(RuntimeWarning, match=r"a\.jsonl, line 2: .*invalid JSON"):
        assert preview(dict, tmp_path)["id"].to_pylist() == [1, 3]
    with pytest.raises(KeyError, match="text"):
        preview(lambda batch: batch["text"], tmp_path, 1)
    with pytest.raises(BadArgument, match="rows"):
        preview(dict, tmp_path, 0)
