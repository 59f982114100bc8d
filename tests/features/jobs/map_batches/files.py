"""Input files for tests, and what readers find in an output."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq


def write_ids(path: Path, ids: Iterable[int]) -> None:
    """A Parquet file with the columns `id` and `text`."""
    path.parent.mkdir(parents=True, exist_ok=True)
    numbers = pa.array(ids, pa.int64())
    texts = pa.array([f"row {each}" for each in numbers.to_pylist()], pa.string())
    pq.write_table(pa.table({"id": numbers, "text": texts}), path)


def column(folder: Path, name: str = "id") -> list[Any]:
    """The sorted values of a column in an output."""
    return sorted(pq.read_table(folder)[name].to_pylist())


class CallLog:
    """The ids that a function was called with, in any process."""

    def __init__(self, path: Path) -> None:
        self._path = path
        path.touch()

    def add(self, ids: Iterable[int]) -> None:
        with self._path.open("a") as file:
            file.write("".join(f"{each}\n" for each in ids))

    def take(self) -> list[int]:
        """Those since the last `take`, sorted."""
        ids = sorted(map(int, self._path.read_text().split()))
        self._path.write_text("")
        return ids
