"""What a job downloads, holds in memory and waits for."""

import gc
import os
import threading
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raycons import BadArgument, File
from raycons.features.jobs.input_files import buckets, ranges
from raycons.features.jobs.input_files.tables import parquet, reading, text
from raycons.features.jobs.input_files.tables.parquet import Bookmark
from raycons.features.jobs.input_files.tables.records import line_index
from raycons.features.jobs.input_files.tables.shards import ReadPlan, Rows, Shard
from raycons.features.jobs.map_batches.core.output import Output
from raycons.features.jobs.map_batches.output import row_encoding, spilling
from raycons.features.jobs.map_batches.running import worker
from raycons.features.jobs.map_batches.running.conversion import from_batch, to_batch
from raycons.features.jobs.maps.progress import RateMeter
from tests.features.jobs.map_batches.files import column, write_ids
from tests.features.jobs.map_batches.jobs import Batch, Job, bad, copy, picky
from tests.waiting import eventually

BUCKET = "s3://bucket"


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The sizes of the reads from a bucket, which has the local files."""
    sizes: list[int] = []

    def read(reader: buckets.Reader, offset: int, size: int) -> bytes:
        if size > 1:  # otherwise it only checks the version
            sizes.append(size)
        with open(reader._file.path.removeprefix(BUCKET), "rb") as file:
            return os.pread(file.fileno(), size, offset)

    monkeypatch.setattr(buckets.Reader, "read", read)
    return sizes


def read_from_bucket(path: Path, shards: int, columns: list[str] | None) -> pa.Table:
    file, bookmark = File(f"{BUCKET}{path}", path.stat().st_size, "1"), Bookmark()
    return pa.concat_tables(
        piece.table
        for at in range(shards)
        for piece in reading.read_shard(Shard(file, at, shards), ReadPlan(1), columns, 0, bookmark)
        if isinstance(piece, Rows)
    )


@pytest.mark.slow
@pytest.mark.parametrize("shards", [1, 7, 50])
def test_only_the_selected_columns_are_downloaded(
    tmp_path: Path, requests: list[int], shards: int
) -> None:
    table = pa.table({"id": range(2000), "id2": [os.urandom(2000) for _ in range(2000)]})
    pq.write_table(
        table, path := tmp_path / "a.parquet", row_group_size=100, write_statistics=False
    )
    assert read_from_bucket(path, shards, ["id"]) == table.select(["id"])
    assert sum(requests) < ranges.TAIL_BYTES + 2 * table["id"].nbytes
    assert len(requests) == 1 + 20


@pytest.mark.slow
@pytest.mark.parametrize(("prefetched", "most"), [(16 << 20, 3), (200_000, 400)])
def test_neighboring_columns_share_a_request_and_a_long_footer_is_read_once(
    tmp_path: Path, requests: list[int], monkeypatch: pytest.MonkeyPatch, prefetched: int, most: int
) -> None:
    monkeypatch.setattr(parquet, "PREFETCH_BYTES", prefetched)
    table = pa.table({f"c{at}": [[at + row] for row in range(200)] for at in range(400)})
    pq.write_table(table, path := tmp_path / "a.parquet")
    assert read_from_bucket(path, 3, table.column_names) == table
    assert len(requests) <= most
    assert sum(requests) < 1.5 * path.stat().st_size


@pytest.mark.sampled(1)
@pytest.mark.slow
@pytest.mark.parametrize(
    ("suffix", "header", "row"),
    [("jsonl", "\n", '{"id":%d,"text":"%s"}\n\n'), ("csv", "id,text\n", '%d,"\n%s"\n')],
)
@pytest.mark.parametrize("is_large", [False, True])
def test_text_with_a_failed_row_in_each_shard_is_downloaded_three_times_at_most(
    job: Job,
    requests: list[int],
    monkeypatch: pytest.MonkeyPatch,
    suffix: str,
    header: str,
    row: str,
    is_large: bool,
) -> None:
    open_with, begin = reading.open_with, worker.ShardWorker._begin

    def begin_in_new_process(*arguments: Any) -> Any:
        line_index.cache_clear()
        ranges._block.cache_clear()
        return begin(*arguments)

    monkeypatch.setattr(worker.ShardWorker, "_begin", begin_in_new_process)
    monkeypatch.setattr(
        "raycons.features.jobs.map_batches.core.slots.CallSlots.has_room_for",
        lambda it, _: not it._open,
    )
    monkeypatch.setattr(
        reading, "open_with", lambda it, kind: open_with(replace(it, path=BUCKET + it.path), kind)
    )
    monkeypatch.setattr(reading, "SAMPLE_BYTES", 32 << 12)
    monkeypatch.setattr(ranges, "BLOCK_BYTES", 1 << 12)
    for module in (text, reading):
        monkeypatch.setattr(module, "CHUNK_BYTES", 1 << 12)
    if is_large:  # too large to count, and shared by five workers
        monkeypatch.setattr("raycons.features.jobs.map_batches.core.cutting.COUNTED_BYTES", 1 << 14)
        monkeypatch.setattr(
            "raycons.features.jobs.map_batches.starting._workers", lambda _: (5, False)
        )
    path = job.source / f"a.{suffix}"
    size = path.write_text(header + "".join(row % (id, "x" * 400) for id in range(1000)))
    bad.update(range(50, 1000, 100))
    failed = job.run(picky, inputs=path, batch_size=50 if is_large else 100, parallel=1)
    assert [*failed] == [2 + 2 * id for id in sorted(bad)]
    assert len([*job.out.glob("*.parquet")]) == 10
    assert sum(requests) <= 3 * size


def test_a_call_looks_up_the_names_of_a_wide_table_only_a_few_times() -> None:
    """Each `column_names` builds a list of all names, so one per column would be quadratic."""
    table = pa.table({f"c{at}": [1, 2] for at in range(50)})
    given = mock.Mock(wraps=table, schema=table.schema)
    names = type(given).column_names = mock.PropertyMock(return_value=table.column_names)
    assert from_batch(to_batch(table, "numpy"), given) == table
    assert names.call_count <= 3


@pytest.mark.slow
def test_small_batches_share_the_encoding_for_their_digests(job: Job) -> None:
    with mock.patch.object(row_encoding, "_record", wraps=row_encoding._record) as encode:
        job.run(copy, batch_size=1, parallel=1)
    assert encode.call_count == 1


def frames(batch: Batch) -> Iterator[Batch]:
    before = pa.total_allocated_bytes()
    for id in batch["id"]:
        for number in range(20):
            held, late = pa.total_allocated_bytes() - before, number if number > 9 else None
            yield {
                "id": [20 * id + number],
                "frame": [bytes(100_000)],
                "held": [held],
                "late": [late],
            }
        if id == 7:
            raise ValueError("after its frames")


async def async_frames(batch: Batch) -> AsyncIterator[Batch]:
    for each in frames(batch):
        yield each


@pytest.mark.parametrize("function", [frames, async_frames])
@pytest.mark.slow
def test_a_generator_is_spilled_and_a_failed_call_leaves_no_rows(
    job: Job, monkeypatch: pytest.MonkeyPatch, function: Any
) -> None:
    monkeypatch.setattr(spilling, "BUFFER_BYTES", 1 << 20)
    assert [*job.run(function, parallel=1)] == [7]
    assert pq.read_table(job.out)["id"].to_pylist() == [*range(140)]
    assert max(column(job.out, "held")) < 2 << 20


def test_an_async_generator_takes_no_thread_for_each_call(job: Job) -> None:
    def threads() -> set[threading.Thread]:
        return {each for each in threading.enumerate() if each.name.startswith("raycons-unit")}

    async def count(_: Batch) -> AsyncIterator[Batch]:
        yield {"threads": [len(threads())]}

    before = len(threads())
    assert not job.run(count, batch_size=1, concurrency=8, parallel=1)
    assert max(column(job.out, "threads")) <= before


@pytest.mark.slow
def test_a_finished_shard_frees_its_results_without_the_collector(job: Job) -> None:
    before = pa.total_allocated_bytes()
    gc.disable()
    try:
        job.run(lambda _: {"frame": [bytes(8 << 20)]}, parallel=1)
        assert pa.total_allocated_bytes() - before < 4 << 20
    finally:
        gc.enable()


@pytest.mark.slow
def test_files_are_rewritten_in_parallel(job: Job, monkeypatch: pytest.MonkeyPatch) -> None:
    def late(batch: Batch) -> Batch:
        return {"note": ["late" if id == 10 else None for id in batch["id"]]}

    together, publish = threading.Barrier(3, timeout=20), Output.publish

    def publish_together(*arguments: Any, **named: Any) -> None:
        if named["before"] is not None:
            together.wait()
        publish(*arguments, **named)

    monkeypatch.setattr(Output, "publish", publish_together)
    for ids in ((8, 9), (10,)):
        for id in ids:
            write_ids(job.source / f"{id}.parquet", [id])
        assert not job.run(late, parallel=1)
    assert [pq.read_schema(it).types for it in job.out.glob("*.parquet")] == [[pa.string()]] * 4


loaded_at: list[float] = []


class SlowStart:
    def __init__(self, go: Path) -> None:
        self._go = go
        time.sleep(0.3)
        loaded_at.append(time.monotonic())

    def __call__(self, batch: Batch) -> Batch:
        if 7 in batch["id"]:
            eventually(self._go.exists)
        return batch


@pytest.mark.slow
def test_the_first_rate_leaves_out_the_start_of_the_workers(job: Job) -> None:
    go = job.source / "_go"
    started = job.start(SlowStart, fn_constructor_args=[go], batch_size=7, parallel=1)
    try:
        eventually(lambda: started.progress().per_second)
        assert started.progress().per_second >= 7 / (time.monotonic() - loaded_at[-1])
    finally:
        go.touch()
    started.watch(timeout=60)


def test_later_workers_do_not_move_the_start_of_the_rate() -> None:
    rate = RateMeter(now=0.0)
    rate.start(60.0)
    rate.start(65.0)
    rate.record(100, now=70.0)
    assert rate.units_per_s(now=70.0) == 10


class Model:
    def __call__(self, batch: Batch) -> Batch:
        return batch


class AsyncModel:
    async def __call__(self, batch: Batch) -> AsyncIterator[Batch]:
        yield batch


@pytest.mark.slow
def test_threads_in_one_model_get_a_warning(job: Job) -> None:
    with pytest.warns(RuntimeWarning, match="pass parallel=4 instead") as caught:
        job.run(Model, num_gpus=1, concurrency=4)
    assert caught[0].filename.endswith("jobs.py")


@pytest.mark.slow
@pytest.mark.filterwarnings("error::RuntimeWarning")
@pytest.mark.parametrize(
    ("function", "options"),
    [
        (Model, {"parallel": 1}),
        (Model, {"num_gpus": 0}),
        (Model, {"concurrency": 1}),
        (AsyncModel, {}),
    ],
)
def test_intended_concurrency_gets_none(job: Job, function: Any, options: dict[str, int]) -> None:
    job.run(function, **{"num_gpus": 1, "concurrency": 4} | options)


@pytest.mark.parametrize("kind", ["", 1, ["A100"]])
def test_an_accelerator_type_is_a_name(job: Job, kind: Any) -> None:
    with pytest.raises(BadArgument, match="accelerator_type is"):
        job.start(copy, accelerator_type=kind)


def test_results_stay_in_memory_if_the_disk_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    tables = [pa.table({"data": [bytes([n]) * spilling.MIN_BUFFER_BYTES]}) for n in range(4)]
    buffer = spilling.ResultBuffer(concurrency=1000)
    for number, table in enumerate(tables):
        with monkeypatch.context() as patch:
            if number == 2:
                patch.setattr(os, "dup", lambda _: os.open("/dev/full", os.O_WRONLY))
            buffer.add(table)
    assert [type(each) for each in buffer.results] == [spilling.SpilledTable, *[pa.Table] * 3]
    assert [*spilling.unspilled(buffer.results)] == tables
