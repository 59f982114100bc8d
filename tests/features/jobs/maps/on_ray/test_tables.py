"""Tables of a real batch: for blocking code, for asyncio, by command, and into a bucket."""

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy
import pandas
import pytest
from click.testing import CliRunner

import raycons
import raycons.aio
from raycons.cli.batch import command
from raycons.features.api.blocking import Cluster
from tests.features.jobs.maps.on_ray.test_workers import DEADLINE_S


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    root = tmp_path_factory.mktemp("tables")
    with raycons.start("tables", replicas=1, path=root) as cluster:
        yield cluster
    raycons.stop("tables", destroy=True, path=root)


def run(*arguments: Any, code: int = 0) -> Any:
    given = [*map(str, arguments), "--name", "tables", "--format", "json"]
    done = CliRunner().invoke(command, given, standalone_mode=False, catch_exceptions=False)
    assert done.return_value == code
    return json.loads(done.stdout)


@pytest.mark.filterwarnings("ignore:the CSV export adds an apostrophe")
def test_a_table_waits_for_the_last_unit(cluster: Cluster, tmp_path: Path) -> None:
    @dataclass
    class Answer:
        text: str
        vector: Any

    def ask(row: dict[str, Any], weight: int) -> Answer:
        while row["id"] == "late" and not (tmp_path / "go").exists():
            time.sleep(0.02)
        return Answer(f"={1 // weight}", numpy.ones(2, "f4"))

    rows = [{"id": "early"}, {"id": "bad"}, {"id": "late"}]
    batch = cluster.map("ask", ask, rows, [1, 0, 1], key="id", parallel=1, errors="return")
    items = batch.items()
    assert [next(items)[0], next(items)[0]] == [(rows[0], 1), (rows[1], 0)]
    said = run("ask", "--export", tmp_path / "some.csv")
    assert (said["rows"], said["failed"], said["total"]) == (2, 1, 3)
    assert pandas.read_csv(tmp_path / "some.csv").text[0] == "'=1"

    async def read() -> Any:
        async with await raycons.aio.connect("tables") as handle:
            same = await handle.job("ask", errors="return", ordered=False)
            writing = asyncio.create_task(same.write_parquet(tmp_path / "out", timeout=DEADLINE_S))
            assert len(await same.to_pandas(wait=False)) == 2 and not writing.done()
            (tmp_path / "go").touch()
            assert len([pair async for pair in same.items()]) == len(same) == 3
            return pandas.read_parquet(await writing)

    for frame in (asyncio.run(read()), batch.to_pandas(timeout=DEADLINE_S)):
        assert [*frame] == ["key", "row", "weight", "text", "vector", "error", "version"]
        assert frame.key.tolist() == ["early", "bad", "late"]
        assert frame.vector[2].dtype == "f4" and frame.error[1].startswith("ZeroDivisionError")
    assert run("ask", "--watch", "--export", tmp_path / "all.jsonl", code=1)["rows"] == 3
    assert pandas.read_json(tmp_path / "all.jsonl", lines=True).text[2] == "=1"


def test_a_class_and_files_take_several_iterables(cluster: Cluster, tmp_path: Path) -> None:
    class Repeat:
        async def __call__(self, times: list[int], file: list[raycons.File]) -> list[str]:
            return [each.read_text() * n for n, each in zip(times, file, strict=True)]

    (path := tmp_path / "a.txt").write_text("a")
    batch = cluster.map("repeat", Repeat, [2, 3], raycons.files(tmp_path), batch_size=4)
    assert batch.to_pandas(timeout=DEADLINE_S).iloc[:, :4].to_dict("records") == [
        {"key": str(path), "times": 2, "file": raycons.files(tmp_path)[0], "result": "aa"}
    ]


@pytest.mark.long
def test_a_file_goes_into_a_bucket(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    from raycons.lab.bench.archive.minio import minio_server
    from tests.features.archive.minio import MinIO

    batch = cluster.map("noise", lambda n: numpy.random.default_rng(n).bytes(200_000), range(50))
    with minio_server() as server:
        url = MinIO(*server).use(monkeypatch)
        assert batch.write_parquet(url, timeout=DEADLINE_S) == f"{url}/noise.parquet"
        (file,) = raycons.files(url)
        with file.open() as stream:  # it has more than one piece
            assert pandas.read_parquet(stream).result.tolist() == list(batch)
        with pytest.raises(raycons.OutputUnreachable, match="cannot be written"):
            batch.write_parquet("s3://no-such-bucket/a")


MEASURED = """
import sys, time
from raycons.cli.main import main

began, sys.argv[0] = time.monotonic(), "raycons"
try:
    main()
finally:
    peak = next(line for line in open("/proc/self/status") if line.startswith("VmHWM"))
    print(int(peak.split()[1]) * 1024, time.monotonic() - began)
"""


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.skipif(sys.platform != "linux", reason="it reads the peak from /proc")
def test_an_export_of_a_million_results_stays_under_300_mb(
    cluster: Cluster, tmp_path: Path
) -> None:
    """The pickles alone have more than that. `-s` shows the figures."""
    import pyarrow.parquet
    import ray

    def answer(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
        return [{"answer": f"{row['id']} " * 30, "score": 0.5} for row in rows]

    prompts = ({"id": f"q{n:07}", "prompt": f"What is {n} and {n}?"} for n in range(1_000_000))
    cluster.map("million", answer, prompts, key="id", batch_size=1000).watch()
    address = ray.get_runtime_context().gcs_address
    for suffix in ("parquet", "csv"):
        export = ["job", "million", "--name", "tables", "--export", f"{tmp_path}/all.{suffix}"]
        program = ["env", f"RAY_ADDRESS={address}", sys.executable, "-c", MEASURED, *export]
        said = subprocess.run(program, stdout=subprocess.PIPE, text=True, timeout=600, check=True)
        peak_bytes, seconds = map(float, said.stdout.split()[-2:])
        print(f"{suffix}: {peak_bytes / 1e6:.0f} MB at most, {seconds:.0f} s")  # noqa: T201
        assert peak_bytes < 300e6
    assert pyarrow.parquet.read_metadata(tmp_path / "all.parquet").num_rows == 1_000_000
