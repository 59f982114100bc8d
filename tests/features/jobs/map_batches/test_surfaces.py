"""What `raycons job` and the dashboard show of a job over files."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from raycons.cli.batch import _Choice, _run_action
from raycons.cli.output import Format
from raycons.dashboard import failures
from raycons.dashboard.documents import FailureGroup
from raycons.errors import OutputUnreachable
from raycons.features.jobs.map_batches.blocking import FileJob
from tests.features.jobs.map_batches.files import write_ids
from tests.features.jobs.map_batches.in_memory import memory_cluster

ALL = _Choice(group=None, unit=(), limit=None, after=None)


def score(batch: dict[str, Any]) -> dict[str, Any]:
    if bad := {13, 17} & {*batch["id"].tolist()}:
        raise ValueError(f"no text in {min(bad)}")
    return batch


@pytest.fixture
def job(tmp_path: Path) -> Iterator[FileJob]:
    """It has ended, with the rows 3 and 7 of a.parquet failed, and all of b.parquet."""
    write_ids(tmp_path / "in/a.parquet", range(10, 30))
    (tmp_path / "in/b.parquet").write_bytes(b"PAR1 and no more")
    with memory_cluster() as cluster:
        job = cluster.map_batches(
            "score", score, tmp_path / "in", output=tmp_path / "out", errors="return"
        )
        job.watch(timeout=120)
        yield job


def in_dashboard(job: FileJob) -> tuple[list[FailureGroup], str]:
    async def read(client: Any) -> tuple[list[FailureGroup], str]:
        rows = failures.FailedRows(job._with(client), job.output)
        rows.wait_s = 60.0
        return await asyncio.wait_for(rows.groups(3), 90), str(rows.reading.error or "")

    return job._client.run(read)


@pytest.mark.slow
def test_the_command_shows_rows_and_the_output(
    job: FileJob, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def said(action: str, form: Format = "table", code: int = 0) -> str:
        assert _run_action(job, action, ALL, form) == code
        return capsys.readouterr().out

    shown = json.loads(said("watch", "json", code=1))
    assert (shown["state"], shown["done"], shown["output"]) == ("finished", 18, job.output)
    assert f"{shown['total']} rows" in said("") and "score writes to" in said("")
    assert "finished with failures" in said("")
    rows = json.loads(said("failed", "json"))
    places = [(Path(row["file"]).name, row["number"]) for row in rows]
    assert places == [("a.parquet", 3), ("a.parquet", 7), ("b.parquet", None)]
    assert rows[0]["error"] == "ValueError: no text in 13"
    assert "raise ValueError" in said("failed")
    assert f"failed rows to retry: {shown['failed']}" in said("retry")
    assert "its files remain" in said("delete")


@pytest.mark.slow
def test_the_dashboard_lists_failed_rows_without_unpickling(job: FileJob, tmp_path: Path) -> None:
    with mock.patch(
        "raycons.features.jobs.map_batches.running.last_step.loads", side_effect=AssertionError
    ):
        (rows, damaged), error = in_dashboard(job)
    source = tmp_path / "in"
    assert [(each.input, each.number, each.error) for each in rows.units] == [
        (f"{source}/a.parquet", 3, "ValueError: no text in 13"),
        (f"{source}/a.parquet", 7, "ValueError: no text in 17"),
    ]
    assert "raise ValueError" in rows.traceback and not error
    assert [(each.input, each.number) for each in damaged.units] == [(f"{source}/b.parquet", None)]


@pytest.mark.slow
def test_an_output_that_this_host_lacks_is_not_taken_for_success(
    job: FileJob, tmp_path: Path
) -> None:
    (tmp_path / "out").rename(tmp_path / "elsewhere")
    assert "cannot see the output" in in_dashboard(job)[1]
    with pytest.raises(OutputUnreachable, match="where that output is visible"):
        _run_action(job, "failed", ALL, "json")
