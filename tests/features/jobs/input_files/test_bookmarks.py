"""A reader of many shards of one row group decodes it once."""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import raycons
from raycons.features.jobs.input_files.tables import parquet
from raycons.features.jobs.input_files.tables.reading import read_shard
from raycons.features.jobs.input_files.tables.shards import ReadPlan, Rows, Shard


def read_ids(folder: Path, group_rows: int, numbers: Iterable[int]) -> list[int]:
    """The ids in some of the ten shards of a file with 1,000 rows."""
    pq.write_table(pa.table({"id": range(1000)}), folder / "a.parquet", row_group_size=group_rows)
    (file,), bookmark = raycons.files(folder), parquet.Bookmark()
    shards = (Shard(file, number, 10) for number in numbers)
    pieces = [
        piece for each in shards for piece in read_shard(each, ReadPlan(1), None, 0, bookmark)
    ]
    return [id for each in pieces if isinstance(each, Rows) for id in each.table["id"].to_pylist()]


@pytest.fixture
def decoded(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The sizes of the batches that pyarrow has decoded."""

    def counted(*arguments: Any, **named: Any) -> Iterator[pa.RecordBatch]:
        for batch in real(*arguments, **named):
            sizes.append(batch.num_rows)
            yield batch

    real, sizes = pq.ParquetFile.iter_batches, list[int]()
    monkeypatch.setattr(pq.ParquetFile, "iter_batches", counted)
    return sizes


@pytest.mark.parametrize("piece_rows", [30, 50, 250])
@pytest.mark.parametrize("group_rows", [1000, 330])
def test_shards_in_their_order_decode_each_row_once(
    tmp_path: Path,
    decoded: list[int],
    monkeypatch: pytest.MonkeyPatch,
    piece_rows: int,
    group_rows: int,
) -> None:
    monkeypatch.setattr(parquet, "_MAX_PIECE_ROWS", piece_rows)
    assert read_ids(tmp_path, group_rows, range(10)) == [*range(1000)]
    assert sum(decoded) == 1000


def test_shards_in_any_order_have_their_rows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(parquet, "_MAX_PIECE_ROWS", 30)
    numbers = [1, 4, 4, 2, 9, 0]
    expected = [100 * number + at for number in numbers for at in range(100)]
    assert read_ids(tmp_path, 1000, numbers) == expected
