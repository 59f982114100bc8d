"""The results of a job as a DataFrame or as one file, in the order of the inputs."""

import json
import shutil
from contextlib import nullcontext
from decimal import Decimal
from functools import partial
from pathlib import Path
from unittest import mock

import numpy as np
import polars
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from raycons import BadArgument, OutputUnreachable, RowsFailed, preview
from raycons.cli.batch import command
from raycons.features.jobs.map_batches.exporting import Results
from tests.features.jobs.map_batches.files import write_ids
from tests.features.jobs.map_batches.jobs import Job, bad, calls, copy, picky, slow_after_failures
from tests.features.jobs.map_batches.test_format import SAMPLE

pytestmark = pytest.mark.slow

READERS = {"parquet": polars.read_parquet, "jsonl": polars.read_ndjson, "csv": polars.read_csv}


def test_retried_rows_return_to_their_places(
    job: Job, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raycons.features.jobs.map_batches.output.parquet.READ_BYTES", 4096)
    write_ids(job.source / "b/0.parquet", range(8, 9000))  # its output files sort first
    bad.update({1, 5, 4000})
    started = job.start(picky, errors="raise")
    with pytest.raises(RowsFailed):
        started.to_pandas(timeout=60)
    assert len(started.to_pandas(wait=False)) == 8997
    bad.clear()
    started.retry()
    assert started.to_pandas(timeout=60)["id"].tolist() == [*range(9000)]
    for suffix, read in READERS.items():
        path = started.export(tmp_path / f"new/all.{suffix}")
        assert read(path)["id"].to_list() == [*range(9000)]  # type: ignore[operator]
    stored = polars.read_parquet(f"{job.out}/*.parquet")["id"].to_list()
    assert stored != sorted(stored) == [*range(9000)]


def test_a_list_of_inputs_keeps_its_order(job: Job) -> None:
    for id in (8, 9):
        write_ids(job.source / f"b/{id}.parquet", [id])
    inputs = [job.source / "b", job.source / "a.parquet", job.source / "b/8.parquet"]
    assert job.start(copy, inputs=inputs).to_pandas(timeout=60)["id"].tolist() == [8, 9, *range(8)]
    assert preview(copy, inputs, 3)["id"].to_pylist() == [8, 9, 0]
    found = job.start(copy, inputs=inputs[::-1]).to_pandas(timeout=60)
    assert found["id"].tolist() == [8, *range(8), 9] and not calls


def test_text_formats_keep_the_values(job: Job, tmp_path: Path) -> None:
    columns = {
        "id": [2**62 + 1, None],
        "fee": [Decimal("-1.50"), None],
        "seen": pa.array([[("a", 1000)], None], pa.map_(pa.string(), pa.timestamp("ns", "UTC"))),
    }
    pq.write_table(pa.table(columns), job.source / "a.parquet")
    started = job.start(lambda batch: {**batch, "mask": np.ones((2, 2, 1), int)})
    first = Path(started.export(tmp_path / "a.jsonl", timeout=60)).read_text().splitlines()[0]
    seen = {"a": "1970-01-01T00:00:00.000001Z"}
    assert json.loads(first) == {"id": 2**62 + 1, "fee": "-1.50", "seen": seen, "mask": [[1], [1]]}
    lines = Path(started.export(tmp_path / "a.csv")).read_text().splitlines()
    assert lines[1].startswith(f"{2**62 + 1},-1.50,") and lines[2] == ',,,"[[1],[1]]"'
    assert started.to_pandas()["id"].tolist() == columns["id"]


def test_mixed_json_is_exported_as_it_was_written(job: Job, tmp_path: Path) -> None:
    text = '{"chat":[{"content":"a"}]}\n{"chat":[{"content":[{"text":"b"}]}]}\n'
    (source := tmp_path / "chats.jsonl").write_text(text)
    started = job.start(lambda batch: batch, inputs=source)
    assert Path(started.export(tmp_path / "a.jsonl", timeout=60)).read_text() == text


@pytest.mark.parametrize("result", [{}, {"id": []}])
def test_a_job_without_results_has_an_empty_table(
    job: Job, tmp_path: Path, result: dict[str, object]
) -> None:
    started = job.start(lambda _: result)
    assert started.to_pandas(timeout=60).to_dict("list") == result
    assert not len(pq.read_table(started.export(tmp_path / "a.parquet")))


def test_an_export_neither_enters_the_output_nor_hides_a_lost_file(job: Job) -> None:
    started = job.start(copy)
    started.watch(timeout=60)
    with pytest.raises(BadArgument, match="each row twice"):
        started.export(job.out / "all.parquet")
    next(job.out.glob("*.parquet")).unlink()
    with pytest.raises(OutputUnreachable, match="files are missing"):
        started.to_pandas()


def test_the_command_exports_and_says_what_is_missing(job: Job, tmp_path: Path) -> None:
    def run(*arguments: object) -> tuple[int, str]:
        given = ["job", "--export", *map(str, arguments)]
        with mock.patch("raycons.cli.batch.connected", return_value=nullcontext(cluster)):
            done = CliRunner().invoke(command, given, standalone_mode=False, catch_exceptions=False)
        return done.return_value, " ".join(done.output.split())

    bad.add(5)
    started, cluster = job.start(partial(slow_after_failures, tmp_path)), mock.Mock()
    cluster.job.return_value = started
    path = tmp_path / "a.csv"
    assert "has not finished" in run(path)[1]
    (tmp_path / "_go").touch()
    code, said = run(path, "--watch")
    assert code == 1 and "wrote 7 rows" in said and said.endswith("failed: 1")
    assert polars.read_csv(path)["id"].to_list() == [0, 1, 2, 3, 4, 6, 7]
    with pytest.raises(BadArgument, match="each row twice"):
        run(job.out / "all.parquet")


def test_a_folder_of_format_1_is_read(tmp_path: Path) -> None:
    results = Results(str(shutil.copytree(SAMPLE, tmp_path / "out")), 3, lambda: None)
    assert results.to_pandas()["id"].tolist() == [0, 1, 3]


def test_an_export_does_not_become_an_input(job: Job, tmp_path: Path) -> None:
    (link := tmp_path / "link").symlink_to(job.source)
    with pytest.raises(BadArgument, match="would read it as an input"):
        job.start(copy).export(link / "new/all.jsonl")
    job.start(copy, inputs=job.source / "*.parquet").export(link / "all.jsonl", timeout=60)
    with pytest.raises(BadArgument, match="which is an input"):
        job.start(copy, inputs=job.source / "a.parquet").export(link / "a.parquet", timeout=60)


def test_rows_that_were_inserted_in_two_places_keep_their_order(job: Job) -> None:
    for ids in (range(1, 9), range(10)):
        write_ids(job.source / "a.parquet", ids)
        started = job.start(lambda it: {"id": it["id"].repeat(2)}, batch_size=4, compare="content")
        assert started.to_pandas(timeout=60)["id"].tolist()[::2] == [*ids]


def test_escaped_cells_cause_a_warning(job: Job, tmp_path: Path) -> None:
    started = job.start(lambda _: {"id": [-1, 2, 3], "text": ["@shop", "'tis", "-3"]})
    with pytest.warns(RuntimeWarning, match=r"apostrophe to 2 cells in \['text'\]"):
        started.export(tmp_path / "a.csv", timeout=60)
