"""A file's cut follows its rows, the batch size and the workers, and has each row once."""

import gzip
import json
from functools import partial
from pathlib import Path
from random import Random
from typing import Any
from unittest import mock

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raycons import files
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables import parquet
from raycons.features.jobs.input_files.tables.reading import plan_reading, read_shard, scan_rows
from raycons.features.jobs.input_files.tables.shards import (
    ReadPlan,
    RowCount,
    Rows,
    Shard,
    shard_bytes_for,
)
from raycons.features.jobs.map_batches.core.cutting import Cutter, shares_of
from raycons.features.jobs.map_batches.core.inventory import Inventory
from raycons.selftest.mutants.patch import Patch
from tests.features.jobs.map_batches.jobs import Job, calls, copy
from tests.features.jobs.map_batches.model_reuse import ContentModel

TEXT = "abcdefghijkl"


def shards_of(file: File, cutter: Cutter) -> list[Shard]:
    target = cutter.target(file.size)
    plan = ReadPlan(shard_bytes_for([file], target), max_small_shards=target)
    return cut.shards() if (cut := cutter.cut(file, 1.0, plan)) else plan.cut(file)


@pytest.mark.parametrize(
    ("name", "size", "rows", "options", "shards"),
    [
        ("texts.jsonl", 2e6, 10_000, {"batch_size": 512}, 20),
        ("prompts.jsonl", 2e6, 10_000, {"batch_size": 1, "concurrency": 200}, 50),
        ("prompts.jsonl", 5e6, 10_000, {"batch_size": 32, "concurrency": 200}, 8),
        ("prompts.jsonl", 2e3, 100, {"batch_size": 1, "concurrency": 200, "workers": 4}, 1),
        ("videos.csv", 6e3, 240, {"batch_size": 1}, 1),
        ("videos.csv", 6e3, 240, {"batch_size": 1, "workers": 4}, 64),
        ("videos.csv", 6e3, 240, {"batch_size": 1, "may_scale": True}, 64),
        ("videos.csv", 6e3, 240, {"batch_size": 1024, "workers": 4}, 4),
        ("videos.csv", 60, 3, {"batch_size": 1, "workers": 4}, 3),
        ("small.jsonl.gz", 3e5, 3000, {"batch_size": 8, "workers": 4}, 64),
        ("large.jsonl.gz", 2e9, 10**7, {"batch_size": 8, "workers": 4}, 4),
        ("scans.parquet", 640 << 20, 100, {"batch_size": 1024}, 10),
        ("large.parquet", 2e9, 10**6, {"batch_size": 1024, "workers": 0, "may_scale": True}, 635),
        ("large.parquet", 2e9, 10**6, {"batch_size": 1024, "workers": 2}, 64),
    ],
)
def test_the_number_of_shards(name: str, size: int, rows: int, options: Any, shards: int) -> None:
    cutter = Cutter(lambda *_: RowCount((rows,), can_seek=not name.endswith(".gz")), **options)
    assert len(shards_of(File(f"/{name}", int(size), ""), cutter)) == shards


def test_a_job_with_many_files_opens_none() -> None:
    inputs = [File(f"/{number}.jsonl.gz", 1000 * (number % 2), "") for number in range(200)]
    cutter = Cutter(lambda *_: pytest.fail("counted"), 1, workers=8, may_scale=True)
    assert not any(cutter.cut(*each, ReadPlan(1 << 14)) for each in shares_of(inputs).items())


def write(path: Path, count: int) -> File:
    """Rows of uneven size, between blank lines. Those of CSV have several lines."""
    random = Random(0)
    rows = [{"id": n, "text": random.randbytes(random.randrange(400)).hex()} for n in range(count)]
    if path.suffix == ".parquet":
        pq.write_table(pa.Table.from_pylist(rows), path)
    else:
        lines = [*map(json.dumps, rows)]
        if ".csv" in path.name:
            lines = ["id,text", *(f'{row["id"]},"a\n{row["text"]}"' for row in rows)]
        data = "\n\n".join(lines).encode("utf-16" if path.stem == "wide" else "utf-8-sig")
        path.write_bytes(gzip.compress(data, 1) if path.suffix == ".gz" else data)
    return files(path)[0]


def ids_by_shard(file: File, cutter: Cutter) -> list[list[int]]:
    plan, bookmark = plan_reading([file]), parquet.Bookmark()
    pieces = ([*read_shard(each, plan, ["id"], 0, bookmark)] for each in shards_of(file, cutter))
    return [
        [id for it in each if isinstance(it, Rows) for id in it.table["id"].to_pylist()]
        for each in pieces
    ]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a.parquet", "a.jsonl", "a.csv", "a.jsonl.gz", "wide.csv"])
def test_shards_have_whole_batches_and_an_estimate_loses_no_row(tmp_path: Path, name: str) -> None:
    file, every = write(tmp_path / name, 6500), [*range(6500)]
    found = ids_by_shard(file, Cutter(scan_rows, 1500, workers=2))
    assert found == [every[at : at + 1500] for at in range(0, 6500, 1500)]
    estimate = scan_rows(file, 0)
    assert estimate.is_exact == (name == "a.parquet") and 5500 < estimate.rows < 7500
    for rows in (1000, 9000):
        wrong = mock.Mock(return_value=estimate._replace(parts=(rows,)))
        found = ids_by_shard(file, Cutter(wrong, 1500, workers=2))
        assert len(found) > 1 and [id for each in found for id in each] == every


def test_consecutive_shards_decode_a_row_group_once(tmp_path: Path) -> None:
    file = write(tmp_path / "a.parquet", 100)
    decode = pq.ParquetFile.iter_batches
    with mock.patch.object(
        pq.ParquetFile, "iter_batches", autospec=True, side_effect=decode
    ) as spy:
        assert len(ids_by_shard(file, Cutter(scan_rows, 10, workers=2))) == 10
    assert spy.call_count == 1


@pytest.mark.slow
def test_a_job_gets_full_batches_from_a_file_with_few_large_rows(job: Job) -> None:
    write(job.source / "a.parquet", 300)
    job.run(copy, batch_size=64)
    assert sorted(map(len, calls)) == [44, 64, 64, 64, 64]


# --- second runs, in the model --------------------------------------------------------------------


def begun(parallel: int, **settings: Any) -> ContentModel:
    model = ContentModel({}, parallel=parallel, **{"compares": False} | settings)
    model.write("/a", TEXT)
    model.run_program()
    return model


def test_a_running_job_keeps_its_cut() -> None:
    for first in (0, 2):
        model = begun(first)
        before, model.parallel, model.batch_size = model.cluster.selected, 4, 1
        model.run_program()
        assert model.cluster.selected == before


@pytest.mark.parametrize("other", ["/a", "/b"])
def test_an_input_that_comes_back_keeps_its_cut(other: str) -> None:
    for first in (0, 2):
        model = begun(first, if_vanished="keep")
        model.paid()
        file = model.disk.pop("/a")
        model.write(other, "x")
        model.paid()
        model.edit_input("/a", file)
        model.parallel, model.batch_size = 4, 1
        assert model.paid() == ""


def test_appended_rows_are_spread_over_the_workers() -> None:
    model = begun(3, compares=True, batch_size=4)
    model.paid()
    model.write("/a", TEXT + "xyz")
    assert model.paid() == "xyz"
    assert sum(max(each.results).path >= "x" for each in model.visible().values()) == 3


@pytest.mark.parametrize(
    ("old", "new", "other"),
    [
        ("- {*earlier}", "", ""),
        ("self._replaced.pieces", "()", "/a"),
        ("self._present", "{}", "/b"),
    ],
)
def test_the_model_finds_an_input_that_is_cut_again(old: str, new: str, other: str) -> None:
    comes_back = partial(test_an_input_that_comes_back_keeps_its_cut, other)
    test = comes_back if other else test_a_running_job_keeps_its_cut
    with Patch() as patch:
        patch.edit(Inventory.cut_new_inputs, old, new)
        with pytest.raises(AssertionError):
            test()
