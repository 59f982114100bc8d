"""A second run destroys no result, and does not pay for unchanged rows. With real files."""

import json
import shutil
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raycons import BadArgument, FileJob, OutputUnreachable, files
from raycons.features.jobs.map_batches.core.contract import SchemaConflict
from raycons.features.jobs.map_batches.output import open_output
from raycons.features.jobs.map_batches.output.schemas import conform_losslessly
from tests.features.archive.conftest import minio  # noqa: F401
from tests.features.archive.minio import MinIO
from tests.features.jobs.map_batches.files import column, write_ids
from tests.features.jobs.map_batches.in_memory import memory_cluster
from tests.features.jobs.map_batches.jobs import Batch, Job, bad, calls, copy, note, picky


def write_rows(path: Path, ids: Iterable[int]) -> None:
    """Rows of 1 KB, so that 50 of them make three shards. In a text, -1 is a torn line."""
    rows = [{"id": id, "text": f"{id:01000}x"} for id in ids]
    if path.suffix == ".parquet":
        pq.write_table(pa.Table.from_pylist(rows), path, compression="none", write_statistics=False)
        return
    header, line = (
        ("id,text\n", "{id},{text}".format_map) if "csv" in path.name else ("", json.dumps)
    )
    path.write_text(header + "".join(f"{line(it) if it['id'] >= 0 else '{'}\n" for it in rows))


def repeat(batch: Batch) -> Batch:
    """No, one or two rows for each."""
    return {"id": [id for id in note(batch) for _ in range(id // 8 % 3)]}


def snapshot(folder: Path) -> dict[Path, bytes]:
    return {each: each.read_bytes() for each in folder.rglob("*") if each.is_file()}


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "name",
    ["a.jsonl", *(pytest.param(it, marks=pytest.mark.slow) for it in ("a.csv", "a.parquet"))],
)
@pytest.mark.slow
def test_only_calls_whose_rows_changed_are_repeated(job: Job, name: str) -> None:
    def paid(ids: list[int], compare: str = "content") -> list[int]:
        write_rows(job.source / name, ids)
        assert not job.run(repeat, inputs=job.source / name, batch_size=4, compare=compare)
        assert column(job.out) == sorted(id for id in ids for _ in range(id // 8 % 3))
        return sorted(id for call in calls for id in call)

    ids = [*range(50)]
    assert paid(ids, "metadata") == ids and len([*job.out.glob("*.parquet")]) == 3
    assert paid(ids) == []
    assert paid(ids := [60, *ids, *range(50, 57)]) == [*range(50, 57), 60]
    assert paid([99 if id == 9 else id for id in ids]) == [8, 10, 11, 99]
    job.source = job.source.rename(job.source.with_name("moved"))
    job.out = shutil.copytree(job.out, job.out.with_name("cloned"))
    assert paid([99 if id == 9 else id for id in ids]) == []
    assert paid(ids) == []


@pytest.mark.slow
def test_failed_rows_of_a_reused_file_have_their_new_lines(job: Job) -> None:
    run = partial(job.run, picky, inputs=job.source / "a.jsonl", batch_size=4, compare="content")
    bad.add(40)
    write_rows(job.source / "a.jsonl", ids := [0, -1, *range(1, 50)])
    assert run().keys() == {2, 42}
    write_rows(job.source / "a.jsonl", [*range(50, 53), *ids])
    assert run().keys() == {5, 45} and sorted(calls) == [[40], [50, 51, 52]]


@pytest.mark.slow
def test_digests_cover_the_columns_that_the_function_gets(job: Job) -> None:
    run = partial(job.run, copy, inputs=job.source / "*/*", compare="content", if_vanished="delete")
    write_ids(path := job.source / "day=1/a.parquet", range(3))
    run(columns=["id", "day"])
    pq.write_table(pa.table({"other": [0] * 3, "id": range(3)}), path)
    assert (run(columns=["id", "day"]), calls) == ({}, [])
    path.parent.rename(job.source / "day=2")
    assert (run(columns=["id", "day"]), calls) == ({}, [[0, 1, 2]])


@pytest.mark.slow
def test_the_record_of_calls_restores_the_order_of_the_input(job: Job) -> None:
    for ids in ([16, 0, 8], [8, 17, 0, 16]):
        write_ids(job.source / "a.parquet", ids)
        job.run(repeat, batch_size=1, compare="content")
    (path,) = job.out.glob("*.parquet")
    with path.open("rb") as stream:
        record = open_output(str(job.out)).codec.calls(stream)
    order = record["first"].repeat(record["outputs"]).argsort(kind="stable")
    assert pq.read_table(path)["id"].take(order).to_pylist() == [8, 17, 17, 16, 16]


@pytest.mark.slow
def test_messages_suggest_comparing_contents(job: Job, capsys: pytest.CaptureFixture[str]) -> None:
    job.run(copy)
    (job.source / "a.parquet").touch()
    job.run(copy)
    assert calls and 'pass compare="content"' in capsys.readouterr().err
    (job.source / "a.parquet").rename(job.source / "b.parquet")
    with pytest.raises(BadArgument, match='renamed or moved, pass compare="content"'):
        job.run(copy)
    job.run(copy, inputs=files(job.source, compare="content"))
    assert "1 renamed\nraycons: job 'job' reuses the stored results of 8" in capsys.readouterr().err


def stub(batch: Batch) -> Batch:
    return {"id": ["stub"] * len(batch["id"])}


@pytest.mark.slow
def test_a_redo_can_be_undone_until_the_purge(job: Job, capsys: pytest.CaptureFixture[str]) -> None:
    redo = partial(job.run, if_changed="redo")
    redo(copy)
    redo(stub)
    assert f"B of replaced results in {job.out}/_replaced for 7 days" in capsys.readouterr().err
    with memory_cluster() as job.cluster:
        assert (redo(copy), calls, column(job.out)) == ({}, [], [*range(8)])
        size = sum(map(len, snapshot(job.out / "_replaced").values()))
        (theirs := job.out / "_replaced/notes.txt").touch()
        handle = job.start(copy, if_changed="redo")
        assert handle.purge() == size and [*theirs.parent.iterdir()] == [theirs]
        assert column(job.out) == [*range(8)]
        shutil.rmtree(job.out)
        with pytest.raises(OutputUnreachable):
            handle.purge()


@pytest.mark.slow
def test_a_schema_that_loses_values_changes_no_file(job: Job) -> None:
    job.run(copy)
    write_ids(job.source / "b.parquet", [8])
    before = snapshot(job.out)
    for schema in ({"id": "bool"}, {"idd": "int64"}):
        with pytest.raises(BadArgument, match=r"does not fit the stored results of .*a\.parquet"):
            job.start(copy, schema=schema)
    assert snapshot(job.out) == before
    job.run(copy, schema={"id": "string", "typo": "int8"})
    assert (job.run(copy, schema={"id": "int8"}), calls, column(job.out)) == ({}, [], [*range(9)])


@pytest.mark.slow
def test_a_version_replaces_the_fingerprint_also_in_a_new_cluster(job: Job) -> None:
    job.run(copy, version="1")
    with memory_cluster() as job.cluster:
        assert (job.run(picky, version="1", if_changed="redo"), calls) == ({}, [])
        assert (job.run(copy, version="2", if_changed="redo"), calls) == ({}, [[*range(8)]])


def test_results_in_a_bucket_are_reused_restored_and_purged(
    job: Job,
    minio: MinIO,  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    url = f"{minio.use(monkeypatch)}/out"

    def run(function: Any, **options: Any) -> FileJob:
        handle = job.start(function, output=url, if_changed="redo", **options)
        handle.watch(timeout=60)
        return handle

    run(copy)
    write_ids(job.source / "a.parquet", range(9))
    run(copy, compare="content")
    assert calls == [[8]]
    run(stub)
    handle = run(copy)
    assert calls == [] and handle.purge() > 0 and handle.purge() == 0
    (file,) = files(url)
    assert pq.read_table(pa.py_buffer(file.read_bytes()))["id"].to_pylist() == [*range(9)]


MATRIX = pa.ExtensionArray.from_storage(
    pa.fixed_shape_tensor(pa.float64(), [1, 2]), pa.array([[0.1, 2]], pa.list_(pa.float64(), 2))
)


@pytest.mark.parametrize(
    ("values", "lossless", "lossy"),
    [
        ([100_000.5, float("nan"), None], pa.float32(), pa.float16()),
        (["007"], pa.large_string(), pa.int64()),
        (pa.array([1], pa.timestamp("s")), pa.timestamp("us"), pa.date32()),
        ([[0.1], None], pa.large_list(pa.float64()), pa.list_(pa.float32())),
        (MATRIX, pa.list_(pa.list_(pa.float64())), pa.list_(pa.list_(pa.float32()))),
        (
            [[{"a": 1, "b": "paid", "c": None}]],
            pa.list_(pa.struct({"a": pa.int8(), "b": pa.string(), "c": pa.string()})),
            pa.list_(pa.struct({"a": pa.int8(), "bb": pa.string()})),
        ),
    ],
)
def test_a_cast_is_judged_by_the_values(values: Any, lossless: Any, lossy: Any) -> None:
    table = pa.table({"x": values})
    conform_losslessly(table, pa.schema({"x": lossless}))
    with pytest.raises(SchemaConflict):
        conform_losslessly(table, pa.schema({"x": lossy}))
