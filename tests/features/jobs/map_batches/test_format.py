"""An output folder of format 1 stays readable. `format-1` is a sample that never changes.

Its job had the input `a.csv` with the ids 0 to 3, of which 2 has failed, and `b.csv`, whose shard
had written a part with the id 4.
"""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raycons.errors import StoreFormatMismatch
from raycons.features.jobs.input_files.tables.shards import ReadPlan
from raycons.features.jobs.map_batches.core.format import PARTS, file_name, parts_folder
from raycons.features.jobs.map_batches.core.runs import Request, begin_run, failed_rows
from raycons.features.jobs.map_batches.output import open_output
from tests.features.jobs.map_batches.files import column, write_ids
from tests.releases import ROOT, check_out

SAMPLE = Path(__file__).with_name("format-1")


def test_a_job_goes_on_with_the_sample(tmp_path: Path) -> None:
    output = open_output(str(folder := shutil.copytree(SAMPLE, tmp_path / "out")))
    (record, _), (part,) = output.record(), output.parts(PARTS)
    assert record is not None and [each.name for each in record.inputs] == ["a.csv", "b.csv"]
    request = Request("sample", record.inputs, part.footer.code[0], "raise")
    work = begin_run(output, request, lambda: ReadPlan(1))
    assert work.record == record and column(folder) == [0, 1, 3]
    failing, unfinished = work.shards
    piece = output.piece(file_name(failing))
    assert piece is not None and piece.footer.done == ((0, 2), (3, 4))
    assert [each[:3] for each in failed_rows(piece.footer)] == [("/in/a.csv", 4, "ValueError: 2")]
    assert output.parts(parts_folder(unfinished)) == [part] and part.footer.done == ((0, 1),)


# Prints the ids of its calls. It dies when a shard has saved the given number of rows in parts.
PROGRAM = """
import os, sys
try:  # in the release
    from raycons.shards.core.attempt import ShardAttempt
    from tests.shards.in_memory import memory_cluster
except ImportError:
    from raycons.features.jobs.map_batches.core.attempt import ShardAttempt
    from tests.features.jobs.map_batches.in_memory import memory_cluster

def log(batch):
    print(*batch["id"], flush=True)
    return batch

def is_part_due(attempt):
    if str(sum(end - first for first, end in attempt._done)) == sys.argv[2]:
        os._exit(0)
    return True

ShardAttempt._is_part_due = is_part_due
with memory_cluster() as cluster:
    root, options = sys.argv[1], dict(each.split("=") for each in sys.argv[3:])
    options |= {"output": f"{root}/out", "batch_size": 1, "if_changed": "raise"}
    cluster.map_batches("job", log, f"{root}/in", **options).watch(timeout=60)
"""


@pytest.mark.sampled(1)
@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(("saved", "left"), [("all", []), ("3", [5, 6, 7])])
def test_a_folder_of_the_last_release_resumes_without_a_repeated_call(
    tmp_path: Path, saved: str, left: list[int]
) -> None:
    def run(code: Path, *arguments: str) -> list[int]:
        command = [sys.executable, "-c", PROGRAM, str(tmp_path), *arguments]
        return [*map(int, subprocess.check_output(command, cwd=code, timeout=120).split())]

    write_ids(tmp_path / "in/a.parquet", range(2))
    write_ids(tmp_path / "in/b.parquet", range(2, 8))
    run(check_out("359aaf1f", tmp_path / "release", "."), saved)
    assert '"format":1' in (tmp_path / "out/_raycons.json").read_text()
    assert run(ROOT, "all", "compare=content") == left and column(tmp_path / "out") == [*range(8)]
    (tmp_path / "in/b.parquet").touch()  # only the calls of format 2 have digests
    assert sorted(run(ROOT, "all", "compare=content") + left) == [*range(2, 8)]
    assert column(tmp_path / "out") == [*range(8)]


def test_a_newer_format_is_refused(tmp_path: Path) -> None:
    record = shutil.copytree(SAMPLE, tmp_path / "out") / "_raycons.json"
    record.write_text(record.read_text().replace('"format":1', '"format":3'))
    with pytest.raises(
        StoreFormatMismatch, match="has format 3, but this version of raycons only reads up to 2"
    ):
        open_output(str(record.parent)).record()
