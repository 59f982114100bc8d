"""Makes the plan of a job, and reads a shard of any format."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import IO

import pyarrow as pa

from raycons.errors import FileDamaged
from raycons.sources.file import File
from raycons.sources.tables import parquet
from raycons.sources.tables.shards import (
    TARGET_SHARDS,
    BadRow,
    Location,
    ReadPlan,
    Rows,
    Shard,
    shard_bytes_for,
)


def plan_reading(inputs: Sequence[File], shards: int = TARGET_SHARDS) -> ReadPlan:
    """The plan for a job that begins with these files, and should have so many shards or more."""
    return ReadPlan(shard_bytes_for(inputs, shards), max_small_shards=shards)


def read_shard(
    shard: Shard, plan: ReadPlan, columns: Sequence[str] | None = None, start: int = 0
) -> Iterator[Rows | BadRow]:
    """The rows of a shard from position `start` on, in order and in pieces of a few megabytes.

    Raises FileChanged, FileDamaged and FileUnreachable, possibly after some rows.
    """
    file = shard.file
    if not file.size:
        return
    with _opened(file) as stream:
        for piece in parquet.read(stream, shard, columns, start):
            yield Rows(piece.first, _with_columns(piece.table, file, columns))


def locate(shard: Shard, plan: ReadPlan, positions: Sequence[int]) -> list[Location]:
    """Where the rows at these positions of a shard are in its file.

    It may read the file up to the shard's end, so ask once for all. Raises as `read_shard` does.
    """
    with _opened(shard.file) as stream:
        return parquet.locate(stream, shard, positions)


def count_rows(file: File) -> int | None:
    """The rows of a Parquet file, by its footer; None for other formats. Raises as `read_shard`."""
    with _opened(file) as stream:
        return parquet.count_rows(stream)


@contextlib.contextmanager
def _opened(file: File) -> Iterator[IO[bytes]]:
    with file.open() as stream:
        try:
            yield stream
        except MemoryError:
            raise
        except (pa.ArrowException, OSError) as error:  # the stream's own errors are neither
            raise FileDamaged(f"{file} is damaged: {error}") from error


def _with_columns(table: pa.Table, file: File, columns: Sequence[str] | None) -> pa.Table:
    """Add the partitions, and keep the `columns` in their order."""
    rows = table.num_rows
    for name, value in file.partitions.items():
        if name not in table.column_names:
            table = table.append_column(name, pa.repeat(pa.scalar(value, pa.string()), rows))
    if columns is None:
        return table
    if missing := [name for name in columns if name not in table.column_names]:
        raise FileDamaged(f"{file} has no column {missing[0]!r}")
    return table.select(columns)
