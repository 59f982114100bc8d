"""The folder of a Delta or Iceberg table is a valid input as long as it holds only current rows."""

import gzip
import json
from pathlib import Path
from typing import Any

import pytest

from raycons.errors import BadArgument
from raycons.features.jobs.input_files.tables.formats import list_tables

NEXT = f"_delta_log/{1:020}.json"


@pytest.mark.parametrize(
    ("name", "content"),
    [
        (NEXT, '{"remove": {"path": "a%20b.parquet"}}'),
        (NEXT, '{"add": {"path": "a%20b.parquet", "deletionVector": {"cardinality": 1}}}'),
        (NEXT, '{"metaData": {"configuration": {"delta.columnMapping.mode": "name"}}}'),
        (NEXT, "{"),
        (f"_delta_log/{2:020}.json", "{}"),
        ("uncommitted.parquet", ""),
    ],
)
def test_only_appends_are_accepted(tmp_path: Path, name: str, content: str) -> None:
    (tmp_path / "_delta_log").mkdir()
    (tmp_path / f"_delta_log/{0:020}.json").write_text('{"add": {"path": "a%20b.parquet"}}\n')
    (tmp_path / "a b.parquet").touch()
    assert len(list_tables(tmp_path)) == 1
    (tmp_path / name).write_text(content)
    with pytest.raises(BadArgument, match="its current files"):
        list_tables(tmp_path)


def snapshot(
    id: int, files: int, operation: str = "append", deletes: int = 0, size: int = 0
) -> dict[str, Any]:
    totals = {"total-data-files": str(files), "total-delete-files": str(deletes)}
    totals["total-files-size"] = str(size)
    return {"snapshot-id": id, "summary": {"operation": operation, **totals}}


def schema(id: int, *names: str) -> dict[str, Any]:
    fields = [{"id": n, "name": name, "type": "long"} for n, name in enumerate(names, 2)]
    return {"schema-id": id, "fields": [{"id": 1, "name": "point", "type": {"fields": fields}}]}


APPENDED = {
    "current-snapshot-id": 2,
    "snapshots": [snapshot(1, files=1), snapshot(2, files=2)],
    "current-schema-id": 1,
    "schemas": [schema(0, "x"), schema(1, "x", "y")],
}
CHANGES: dict[str, dict[str, Any]] = {
    "overwrite": {"snapshots": [snapshot(2, files=2, operation="overwrite")]},
    "expired delete": {"snapshots": [snapshot(2, files=2, deletes=1)]},
    "uncommitted file": {"snapshots": [snapshot(2, files=1)]},
    "another file": {"snapshots": [snapshot(2, files=2, size=9)]},
    "rollback": {"current-snapshot-id": 1},
    "rename": {"schemas": [schema(0, "x"), schema(1, "z")]},
    "damage": {"snapshots": None},
}


@pytest.mark.slow
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("name", ["v{}", "{:05}-1f", "v{}.gz"])
def test_only_appends_to_an_iceberg_table_are_accepted(
    tmp_path: Path, name: str, change: str
) -> None:
    def commit(version: int, metadata: dict[str, Any]) -> None:
        data = json.dumps(metadata).encode()
        path = tmp_path / f"metadata/{name.format(version)}.metadata.json"
        path.write_bytes(gzip.compress(data) if "gz" in name else data)

    (tmp_path / "metadata").mkdir()
    (tmp_path / "metadata/partition-stats-1.parquet").touch()
    for partition in (tmp_path / "data/y=1", tmp_path / "data/y=2"):
        partition.mkdir(parents=True)
        (partition / "a.parquet").touch()
    commit(9, APPENDED)
    assert [len(list_tables(tmp_path / it)) for it in ("", "data", "data/y=1/*")] == [2, 2, 1]
    (tmp_path / "stray.parquet").touch()
    with pytest.raises(BadArgument, match="its current files"):
        list_tables(tmp_path)
    commit(10, APPENDED | CHANGES[change])
    with pytest.raises(BadArgument, match="its current files"):
        list_tables(tmp_path / "data/y=1")
