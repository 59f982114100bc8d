"""From untidy input files to an output with one schema, with a cluster in memory."""

import gzip
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raycons import JobPaused
from raycons.features.jobs.input_files.tables.reading import read_shard
from raycons.features.jobs.input_files.tables.shards import Shard
from raycons.features.jobs.map_batches.core.attempt import Rules
from tests.features.jobs.map_batches.files import column, write_ids
from tests.features.jobs.map_batches.jobs import Batch, Job, bad, calls, copy, note, picky
from tests.waiting import eventually

pytestmark = pytest.mark.slow


# --- files as people save them --------------------------------------------------------------------


def test_untidy_files_give_the_rows_of_clean_ones(job: Job) -> None:
    files = {
        "a.CSV": '\ufeffid;text\r\n001;"two\r\nlines"\r\n\r\n002;b\r\n'.encode(),
        "b.tsv": b"Export of Monday\n\ntext\tid\nc\t003\n",
        "day=2/c.csv.gz": gzip.compress(b"id,text\n004,d\n"),
        "d.jsonl": b'\xef\xbb\xbf{"text": "e", "id": "005"}\r\n\n',
        "empty.csv": b"",
        "header.csv": b"id,text\n",
        "_SUCCESS": b"",
        ".a.CSV.crc": b"crc",
    }
    (job.source / "a.parquet").unlink()
    (job.source / "day=2").mkdir()
    for name, content in files.items():
        (job.source / name).write_bytes(content)
    assert not job.run(lambda batch: batch, batch_format="pandas")
    found = pq.read_table(job.out).sort_by("id").to_pydict()
    assert [each.split() for each in found.pop("text")] == [["two", "lines"], *map(list, "bcde")]
    assert found == {"id": ["001", "002", "003", "004", "005"], "day": [None] * 3 + ["2", None]}


@pytest.mark.parametrize("suffix", ["csv", "jsonl", "parquet"])
def test_failed_rows_of_a_large_file_have_their_numbers_in_the_file(job: Job, suffix: str) -> None:
    (job.source / "a.parquet").unlink()
    path, ids = job.source / f"a.{suffix}", range(12_000)
    if suffix == "parquet":
        write_ids(path, ids)
    else:
        lines = [f"{n}" if suffix == "csv" else f'{{"id": {n}}}' for n in ids]
        path.write_text("\n".join(["id" if suffix == "csv" else "", *lines]))
    bad.update({5, 11_000})
    first_line = 0 if suffix == "parquet" else 2
    assert [*job.run(picky)] == [5 + first_line, 11_000 + first_line]
    assert len([*job.out.glob("*.parquet")]) > 2
    with pytest.warns(RuntimeWarning, match="a different version"):
        assert (job.run(copy, if_changed="keep"), calls) == ({}, [[5], [11_000]])
    assert column(job.out) == [*ids]


def test_only_the_first_failures_of_a_shard_have_long_errors(
    job: Job, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raycons.features.jobs.map_batches.core.attempt.MAX_LONG_ERRORS", 1)
    (job.source / "b.jsonl").write_text("{}\n" + ("{" + "x" * 300 + "\n") * 2)
    errors = job.run(lambda batch: {})
    assert len(errors[2]) > 300 > len(errors[3]) and "invalid JSON" in errors[3]


@pytest.mark.parametrize(("malformed", "pauses"), [(1, False), (3, True)])
def test_files_with_only_malformed_lines_pause_the_job_but_one_does_not(
    job: Job, monkeypatch: pytest.MonkeyPatch, malformed: int, pauses: bool
) -> None:
    def read_last_file_late(shard: Shard, *arguments: Any) -> Any:
        if shard.file.name == "a.parquet":
            go.wait(60)
        return read_shard(shard, *arguments)

    go = threading.Event()
    monkeypatch.setattr(
        "raycons.features.jobs.map_batches.running.worker.read_shard", read_last_file_late
    )
    monkeypatch.setattr("raycons.features.jobs.maps.running.rows.FIRST_FAILURES_S", 0.0)
    for number in range(malformed):
        (job.source / f"{number}.jsonl").write_text("{'id': 1}\n" * 1000)
    started = job.start(copy)
    try:
        if pauses:
            with pytest.raises(JobPaused, match=r"(?s)Fix the inputs.*0\.jsonl.*invalid JSON"):
                started.watch(timeout=10)
        else:
            eventually(lambda: started.progress().failed == 1000)
            go.set()
            assert started.watch(timeout=60)[:2] == (8, 1000)
    finally:
        go.set()


def test_malformed_lines_count_before_their_shard_has_ended(
    job: Job, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read_without_end(*arguments: Any) -> Any:
        yield from read_shard(*arguments)
        go.wait(60)

    go = threading.Event()
    monkeypatch.setattr(
        "raycons.features.jobs.map_batches.running.worker.read_shard", read_without_end
    )
    (job.source / "0.jsonl").write_text("{'id': 1}\n" * 5)
    try:
        with pytest.raises(JobPaused, match="max_failed is 3"):
            job.start(copy, max_failed=3).watch(timeout=10)
    finally:
        go.set()


def test_column_types_mend_the_cells_that_did_not_fit(job: Job) -> None:
    (job.source / "a.parquet").unlink()
    (job.source / "a.csv").write_text("id\n1\n")
    job.run(copy)
    (job.source / "b.csv").write_text("id\n2\n2.5\n")
    assert "column_types" in job.run(copy)[3]
    with pytest.warns(RuntimeWarning, match="a different version"):
        assert not job.run(copy, column_types={"id": pa.float64()}, if_changed="keep")
    assert column(job.out) == [1, 2, 2.5]


# --- one schema -----------------------------------------------------------------------------------


def write(path: Path, **columns: Any) -> None:
    pq.write_table(pa.table(columns), path)


@pytest.mark.parametrize("batch_format", ["numpy", "pandas", "pyarrow"])
def test_all_files_get_one_schema(job: Job, batch_format: str) -> None:
    large = 2**62 + 1
    write(job.source / "a.parquet", id=pa.array([0], pa.int32()), note=[None])
    write(job.source / "b.parquet", note=["b", "b"], id=[large, None])
    write(job.source / "c.parquet", id=pa.array([], pa.int64()))
    write(job.source / "d.parquet", id=[3], extra=[1.5])
    assert not job.run(lambda batch: batch, batch_format=batch_format)
    schemas = [pq.read_schema(each) for each in job.out.glob("*.parquet")]
    assert len(schemas) == 4 and all(each.equals(schemas[0]) for each in schemas)
    assert pq.read_table(job.out).to_pydict() == {
        "id": [0, large, None, 3],
        "note": [None, "b", "b", None],
        "extra": [None, None, None, 1.5],
    }


@pytest.mark.parametrize(("other", "size"), [([None], -1), ([], 2)])
def test_vectors_keep_their_size_unless_a_file_has_gaps(job: Job, other: Any, size: int) -> None:
    write_ids(job.source / "b.parquet", [8])
    write_ids(job.source / "c.parquet", [9])
    assert not job.run(lambda batch: {"x": np.ones((1, 2)) if 8 in batch["id"] else other})
    kinds = [pq.read_table(each)["x"].type for each in job.out.glob("*.parquet")]
    assert kinds == [pa.list_(pa.float64(), size)] * 3


@pytest.mark.parametrize("columns", [None, ["order"]])
def test_a_named_index_is_a_column(job: Job, columns: list[str] | None) -> None:
    index = pd.RangeIndex(20_000, 0, -2, name="order")
    pd.DataFrame({"id": range(10_000)}, index).to_parquet(job.source / "a.parquet")
    assert not job.run(lambda it: it.set_index("order"), batch_format="pandas", columns=columns)
    assert pd.read_parquet(job.out)["order"].tolist() == [*index]


def test_the_metadata_of_the_inputs_reaches_each_file(job: Job) -> None:
    for name in "ab":
        table = pa.table({"id": [0]}, metadata={"huggingface": "{}"})
        pq.write_table(table, job.source / f"{name}.parquet")
    assert not job.run(lambda batch: {**batch, "new": [1]})
    for metadata in (pq.read_metadata(each).metadata for each in job.out.glob("*.parquet")):
        assert metadata[b"huggingface"] == b"{}" and b'"generation":0' in metadata[b"raycons"]


def test_a_conflict_of_types_names_its_input_and_schema_ends_it(job: Job) -> None:
    assert not job.run(copy)  # shards overlap, and the first one to finish sets the types
    write(job.source / "b.parquet", id=["8", "nine"])
    (error,) = job.run(copy).values()
    assert "b.parquet: the column 'id' has the type string here, and int64 in other" in error
    assert not job.run(copy, schema={"id": "string"})
    assert column(job.out) == [*"012345678", "nine"]


def with_odd_types(batch: Batch) -> Batch:
    bad.update()  # see `note`
    return {"id": ["odd" if id in bad else id for id in note(batch)]}


@pytest.mark.parametrize("part_s", [0.0, 60.0])
@pytest.mark.parametrize(("batch_size", "odd"), [(8, {3}), (2, {4, 5, 7}), (1, {2, 6})])
def test_a_few_results_of_another_type_fail_alone(
    job: Job, monkeypatch: pytest.MonkeyPatch, batch_size: int, odd: set[int], part_s: float
) -> None:
    monkeypatch.setattr(
        "raycons.features.jobs.map_batches.running.worker.Rules", partial(Rules, part_s=part_s)
    )
    bad.update(odd)
    failed = job.run(with_odd_types, batch_size=batch_size)
    assert failed.keys() == odd and column(job.out) == sorted({*range(8)} - odd)
    assert all("'id' has the type string here, and int64" in each for each in failed.values())
    started = job.start(with_odd_types)
    started.watch(timeout=60)
    for is_mended in (False, True):
        if is_mended:
            bad.clear()
        assert started.retry() == len(odd) and started.watch(timeout=60).failed == len(bad)
    assert column(job.out) == [*range(8)]


def test_a_first_result_of_another_type_does_not_decide(job: Job) -> None:
    bad.add(0)
    assert [*job.run(with_odd_types)] == [0] and column(job.out) == [*range(1, 8)]


def yield_two_types(batch: Batch) -> Iterator[Batch]:
    if 3 in batch["id"]:
        yield from ({"id": [3]}, {"id": ["three"]})


def test_a_row_that_yields_two_types_fails_alone(job: Job) -> None:
    assert [*job.run(yield_two_types, batch_size=2)] == [3]


def test_a_mended_input_ends_the_conflict_that_it_has_caused_for_others(job: Job) -> None:
    write(job.source / "a.parquet", id=["zero"])
    assert not job.run(copy)  # sets the types
    write(job.source / "b.parquet", id=[1])
    assert "b.parquet: the column 'id'" in job.run(copy)[None]
    write(job.source / "a.parquet", id=[0])
    assert not job.run(copy) and column(job.out) == [0, 1]


def test_a_conflict_that_only_the_end_shows_pauses_the_job(job: Job) -> None:
    assert not job.run(picky)  # sets the types, without `late`
    write(job.source / "b.parquet", id=[8], late=[1])
    write(job.source / "c.parquet", id=[9], late=["one"])
    with pytest.raises(JobPaused, match=r"c\.parquet: the column 'late' has the type string"):
        job.run(picky)


def test_an_output_without_rows_has_its_columns(job: Job) -> None:
    assert not job.run(lambda batch: {"id": batch["id"][:0], "score": np.array([])})
    assert pq.read_table(job.out).to_pydict() == {"id": [], "score": []}


def test_a_row_that_does_not_fit_the_schema_runs_again_with_another(job: Job) -> None:
    write_ids(job.source / "a.parquet", [1, 300])
    assert "the column 'id' has the type int64 here" in job.run(copy, schema={"id": "int8"})[1]
    assert (job.run(copy, schema={"id": "int16"}), calls) == ({}, [[300]])
    assert pq.read_table(job.out).schema.types == [pa.int16()] and column(job.out) == [1, 300]
