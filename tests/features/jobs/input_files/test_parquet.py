"""Parquet files are cut into shards without being opened, and each row is in one."""

import os
import sys
import tracemalloc
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raycons.errors import BadArgument, FileChanged, FileDamaged, Unsupported
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.formats import list_tables
from raycons.features.jobs.input_files.tables.reading import (
    count_rows,
    locate,
    plan_reading,
    read_shard,
)
from raycons.features.jobs.input_files.tables.shards import ReadPlan, Shard
from tests.features.jobs.input_files.tables import read, rows_of, write


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rows", "group"), [(0, 1), (3, 1), (1000, 1000), (1000, 70), (9000, 8500)]
)
def test_each_row_is_in_one_shard(tmp_path: Path, rows: int, group: int) -> None:
    pq.write_table(pa.table({"n": range(rows)}), tmp_path / "a.parquet", row_group_size=group)
    [file], plan = list_tables(tmp_path), ReadPlan(1)
    assert count_rows(file) == rows
    for total in (1, 2, 7, 20):
        found: list[Any] = []
        for shard in (Shard(file, number, total) for number in range(total)):
            some = rows_of(shard, plan)
            assert len(some) <= 2 * (rows // total + 1)
            assert rows_of(shard, plan, start=len(some) // 2) == some[len(some) // 2 :]
            assert not some or str(locate(shard, plan, [0])[0]) == f"row {len(found)}"
            found += some
        assert found == [{"n": n} for n in range(rows)]


def test_the_cut_needs_only_the_listing() -> None:
    def cut(first: list[int], size: int) -> int:
        plan = plan_reading([File(f"/absent/{n}.parquet", s, "") for n, s in enumerate(first)])
        return len(plan.cut(File("/absent/a.parquet", size, "")))

    assert cut([5 << 20], 5 << 20) == 64
    assert cut([50_000] * 10_000, 50_000) == 1
    assert cut([1000], 1 << 30) == 64
    assert cut([1000], 100 << 30) == 1600


@pytest.mark.slow
def test_a_large_row_group_is_not_loaded_at_once(tmp_path: Path) -> None:
    table = pa.table({"blob": [os.urandom(64 << 10) for _ in range(1024)]})
    pq.write_table(table, tmp_path / "a.parquet", write_batch_size=8, compression="none")
    before = pa.total_allocated_bytes()
    pieces = read_shard(Shard(list_tables(tmp_path)[0], 0, 1), ReadPlan(1))
    tracemalloc.start()  # what the stream has read is not in Arrow's pool
    try:
        held = [pa.total_allocated_bytes() + tracemalloc.get_traced_memory()[0] for _ in pieces]
    finally:
        tracemalloc.stop()
    assert max(held) - before < table.nbytes / 2


def test_partitions_are_columns(tmp_path: Path) -> None:
    table = pa.table({"n": [1, 2], "text": ["a", "b"], "zip": ["007", None]})
    pq.write_to_dataset(table, tmp_path, ["zip"])
    assert read(tmp_path) == table.to_pylist()
    assert [list(row.items()) for row in read(tmp_path, ["zip", "n"])] == [
        [("zip", "007"), ("n", 1)],
        [("zip", None), ("n", 2)],
    ]
    assert read(tmp_path, ["zip"]) == [{"zip": "007"}, {"zip": None}]
    with pytest.raises(FileDamaged, match=r"parquet has no column 'txt', only \['n', 'text'\]"):
        read(tmp_path, ["txt"])


def test_what_lies_beside_the_tables_is_left_out(tmp_path: Path) -> None:
    for name in ("000000_0", "A.PARQUET", "b.snappy.parquet", "c.parquet.gzip"):
        pq.write_table(pa.table({"n": [1]}), tmp_path / name)
    for name in ("_SUCCESS", ".A.PARQUET.crc", "README.md", "LICENSE", "SHA256SUMS.txt"):
        write(tmp_path / name, "no table")
    write(tmp_path / "empty.parquet", "")
    assert read(tmp_path) == [{"n": 1}] * 4
    for source in (tmp_path / "*.md", [tmp_path / "A.PARQUET", tmp_path / "README.md"]):
        with pytest.raises(BadArgument, match=r"README\.md is not a table"):
            list_tables(source)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "other",
    [
        "june.txt",
        "july.csv.zip",
        "2026/august",
        "licenses.xlsx",
        "authors.txt",
        "changelog.avro",
        "license_plates.txt",
    ],
)
def test_a_folder_with_files_that_cannot_be_read_is_refused(tmp_path: Path, other: str) -> None:
    write(tmp_path / "may.csv", "id\n1\n")
    write(tmp_path / other, "id\n2\n")
    write(tmp_path / "upload.done", "")
    for source in (tmp_path, tmp_path / "**"):
        with pytest.raises(BadArgument, match=f"would leave out <1 file: .*{other}>") as error:
            list_tables(source)
        assert read(str(error.value).split("'")[-2]) == [{"id": 1}]


@pytest.mark.parametrize("damage", ["cut", "page", "other"])
def test_damage_names_the_file(tmp_path: Path, damage: str) -> None:
    path = tmp_path / "a.parquet"
    pq.write_table(pa.table({"n": range(1000)}), path)
    whole = path.read_bytes()
    ways = {"cut": whole[:-100], "page": whole[:4] + bytes(50) + whole[54:], "other": b"n\n1\n"}
    with pytest.raises(FileDamaged, match=f"{path} is damaged"):
        read(write(path, ways[damage]))


def test_a_change_in_the_middle_is_no_damage(tmp_path: Path) -> None:
    path = tmp_path / "a.parquet"
    pq.write_table(pa.table({"n": range(200_000)}), path, row_group_size=50_000)
    pieces = read_shard(Shard(list_tables(path)[0], 0, 1), ReadPlan(1))
    next(pieces)
    os.utime(path, (1, 1))
    with pytest.raises(FileChanged):
        list(pieces)


def test_without_pyarrow_the_error_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "pyarrow", None)
    with pytest.raises(Unsupported, match=r"raycons\[data\]"):
        list_tables("in")
