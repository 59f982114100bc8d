"""Reads files as a job does."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from raycons.features.jobs.input_files.listing import Source
from raycons.features.jobs.input_files.tables.formats import list_tables
from raycons.features.jobs.input_files.tables.reading import locate, plan_reading, read_shard
from raycons.features.jobs.input_files.tables.shards import ReadPlan, Rows, Shard


def rows_of(
    shard: Shard, plan: ReadPlan, columns: Sequence[str] | None = None, start: int = 0
) -> list[Any]:
    """A dictionary for each row; for a bad one, its line and cause."""
    rows: list[Any] = []
    for piece in read_shard(shard, plan, columns, start):
        assert piece[0] == start + len(rows)
        if isinstance(piece, Rows):
            rows += piece.table.to_pylist()
        else:
            rows.append(f"{locate(shard, plan, [piece.position])[0]}: {piece.cause}")
    return rows


def read(
    source: Source, columns: Sequence[str] | None = None, plan: ReadPlan | None = None
) -> list[Any]:
    """The rows of all shards, with a plan that was stored."""
    inputs = list_tables(source)
    plan = msgspec.json.decode(msgspec.json.encode(plan or plan_reading(inputs)), type=ReadPlan)
    shards = [shard for file in inputs for shard in plan.cut(file)]
    return [row for shard in shards for row in rows_of(shard, plan, columns)]


def write(path: Path, content: str | bytes) -> Path:
    """Make a file and its folders."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    return path
