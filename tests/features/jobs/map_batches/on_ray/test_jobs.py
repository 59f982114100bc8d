"""Jobs over files on a real Ray: what needs real processes, a coordinator, or other readers."""

import asyncio
import ctypes
import json
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import duckdb
import numpy as np
import pandas as pd
import pytest
import ray

import raycons
import raycons.aio
from raycons.features.api.blocking import Cluster
from tests.features.archive.conftest import minio  # noqa: F401
from tests.features.archive.minio import MinIO
from tests.features.jobs.map_batches.files import CallLog, column, write_ids
from tests.waiting import eventually

Batch = dict[str, Any]


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    root = tmp_path_factory.mktemp("shards")
    with raycons.start("shards", replicas=1, path=root) as cluster:
        yield cluster
    raycons.stop("shards", destroy=True, path=root)


class Embedder:
    def __init__(self, width: int) -> None:
        self._width = width

    def __call__(self, batch: Batch, *, scale: float) -> Batch:
        vectors = np.outer(batch["id"], np.full(self._width, scale)).astype("float32")
        return {"id": batch["id"], "vector": vectors, "image": vectors.reshape(-1, 2, 2)}


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::DeprecationWarning:ray.data.context")  # about its own defaults
def test_each_reader_finds_each_row_once(cluster: Cluster, tmp_path: Path) -> None:
    write_ids(tmp_path / "in/day=1/a.parquet", range(5000))
    write_ids(tmp_path / "in/day=2/a.parquet", range(5000, 5010))
    job = cluster.map_batches(
        "embed",
        Embedder,
        tmp_path / "in",
        output=(out := tmp_path / "out"),
        columns=["id"],
        fn_constructor_args=[4],
        fn_kwargs={"scale": 2.0},
        parallel=2,
    )
    assert job.progress().total == 5010
    end = job.watch(timeout=120)
    assert (end.done, end.failed, end.total, end.output) == (5010, 0, 5010, str(out))
    files = json.loads((out / "_SUCCESS").read_text())["files"]
    assert files == sorted(each.name for each in out.glob("**/*.parquet")) and len(files) > 2
    assert column(out) == [*range(5010)]
    assert pd.read_parquet(out).set_index("id")["vector"][7].tolist() == [14.0] * 4
    query = f"select count(*), count(distinct id), sum(vector[1]) from '{out}/**/*.parquet'"
    assert duckdb.sql(query).fetchall() == [(5010, 5010, 5010 * 5009)]
    rows = ray.data.read_parquet(str(out)).take_batch(6000)
    assert sorted(rows["id"]) == [*range(5010)] and rows["image"].shape == (5010, 2, 2)
    assert isinstance(cluster.job("embed"), raycons.FileJob)
    with pytest.raises(raycons.BadArgument, match="are files: call watch"):
        list(job)


@pytest.mark.long
def test_a_bad_row_fails_alone_and_is_tried_again_alone(cluster: Cluster, tmp_path: Path) -> None:
    def run(*, is_mended: bool, **more: Any) -> raycons.FileJob:
        def score(batch: Batch) -> Batch:
            log.add(ids := batch["id"].tolist())
            if 1 in ids and not is_mended:
                raise ValueError("no good")
            if (tmp_path / "broken").exists():
                if 4 in ids:
                    os._exit(1)
                if 6 in ids:
                    time.sleep(600)
                if 8 in ids:
                    ctypes.PyDLL(None).sleep(600)  # with the GIL
            return {"id": ids}

        # Until Ray reports a crash, it looks like a call that holds the GIL.
        return cluster.map_batches(
            "bad", score, source, output=out, batch_size=2, at_most=8, **more
        )

    source, out, log = tmp_path / "a.parquet", tmp_path / "out", CallLog(tmp_path / "log")
    write_ids(source, range(10))
    (tmp_path / "broken").touch()
    job = run(is_mended=False)
    with pytest.raises(raycons.RowsFailed, match="4 of 10 rows") as raised:
        job.watch(timeout=200)
    assert 'raise ValueError("no good")' in raised.value.__notes__[0]
    assert column(out) == [0, 2, 3, 5, 7, 9] and not (out / "_SUCCESS").exists()
    failed = job.failed()
    assert [(each.file, each.number) for each in failed] == [(str(source), n) for n in (1, 4, 6, 8)]
    for each, words in zip(
        failed, ("no good", "died too often", "in score at", "GIL"), strict=True
    ):
        assert words in each.error
    listed = "".join(each.read_text() for each in sorted((out / "_failed").iterdir()))
    assert [*map(json.loads, listed.splitlines())] == [f._asdict() for f in failed]

    (tmp_path / "broken").unlink()
    log.take()
    assert job.retry() == 4
    with pytest.raises(raycons.RowsFailed, match="1 of 10 rows"):
        job.watch(timeout=120)
    assert {*log.take()} == {1, 4, 6, 8}

    with pytest.warns(RuntimeWarning, match="a different version computed up to 9 rows"):
        job = run(is_mended=True, if_changed="keep")
    assert job.watch(timeout=120)[:3] == (10, 0, 10)
    assert (log.take(), column(out), job.failed()) == ([1], [*range(10)], [])
    assert (out / "_SUCCESS").exists() and not (out / "_failed").exists()


@pytest.mark.long
def test_a_coroutine_that_blocks_its_loop_fails_alone(cluster: Cluster, tmp_path: Path) -> None:
    class Blocker:
        async def __call__(self, batch: Batch) -> Batch:
            if 3 in batch["id"]:
                time.sleep(600)  # noqa: ASYNC251
            return batch

    write_ids(source := tmp_path / "a.parquet", range(5))
    options: dict[str, Any] = {"batch_size": 1, "concurrency": 2, "at_most": 2, "detached": False}
    job = cluster.map_batches(
        "blocks", Blocker, source, output=tmp_path / "out", num_gpus=1, errors="return", **options
    )
    assert job.watch(timeout=120)[:3] == (4, 1, 5)
    ((_, number, error, _),) = job.failed()
    assert number == 3 and "at_most=2 s, in __call__ at" in error


def test_a_second_run_does_only_what_is_new(
    cluster: Cluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def copy(batch: Batch) -> Batch:
        log.add(batch["id"])
        return batch

    def run(**options: Any) -> list[int]:
        job = cluster.map_batches("new", copy, folder, output=out, **options)
        assert job.watch(timeout=120).done == len(column(out)) and (out / "_SUCCESS").exists()
        return log.take()

    folder, out, log = tmp_path / "in", tmp_path / "out", CallLog(tmp_path / "log")
    write_ids(folder / "a.parquet", [0, 1])
    write_ids(folder / "b.parquet", [2, 3])
    assert run() == [0, 1, 2, 3]
    assert cluster.map_batches("new", copy, folder, output=out).progress().finished

    write_ids(folder / "b.parquet", [3, 4, 5])
    (folder / "c.csv").write_text("id,text\n6,six\n")
    for file in out.glob("a-*"):
        file.unlink()  # the cluster still has its result
    assert (run(), column(out)) == ([0, 1, 3, 4, 5, 6], [0, 1, 3, 4, 5, 6])
    assert "3 input files: 0 done, 1 unfinished, 1 new, 1 changed" in capsys.readouterr().err

    cluster.job("new").delete()  # as if the cluster was lost
    (folder / "a.parquet").rename(folder / "d.parquet")
    with pytest.raises(raycons.BadArgument, match=r"has rows from .*a\.parquet"):
        run()
    assert (run(if_vanished="delete"), column(out)) == ([0, 1], [0, 1, 3, 4, 5, 6])


def test_a_job_in_which_everything_fails_pauses_early(cluster: Cluster, tmp_path: Path) -> None:
    def misspelled(batch: Batch) -> Batch:
        time.sleep(0.01)
        return {"id": batch["idd"]}

    write_ids(source := tmp_path / "a.parquet", range(100_000))
    job = cluster.map_batches("typo", misspelled, source, output=tmp_path / "out", parallel=1)
    with pytest.raises(raycons.JobPaused, match=r'(?s)have all failed.*batch\["idd"\]'):
        job.watch(timeout=120)
    assert job.failed()[0][1:3] == (0, "KeyError: 'idd'")
    job.delete()


def test_a_new_cluster_goes_on_inside_a_shard(cluster: Cluster, tmp_path: Path) -> None:
    def slow(batch: Batch) -> Batch:
        log.add(batch["id"])
        if 3 in batch["id"]:
            eventually((tmp_path / "go").exists)
        return batch

    source, out, log = tmp_path / "a.parquet", tmp_path / "out", CallLog(tmp_path / "log")
    write_ids(source, range(5))
    job = cluster.map_batches("lost", slow, source, output=out, batch_size=1, parallel=1)
    eventually(lambda: [*out.glob("_parts/*/*.part")] and job.progress().done == 3)
    job.delete()
    assert log.take() == [0, 1, 2, 3] and not [*out.glob("**/*.parquet")]
    (tmp_path / "go").touch()
    cluster.map_batches("lost", slow, source, output=out, batch_size=1).watch(timeout=120)
    assert ({*log.take()}, column(out)) == ({3, 4}, [*range(5)])
    assert not [*out.glob("_parts/*/*.part")]


def test_coroutines_between_buckets(
    cluster: Cluster,
    minio: MinIO,  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class Asker:
        def __init__(self) -> None:
            self._together = asyncio.Barrier(3)

        async def __call__(self, batch: pd.DataFrame) -> pd.DataFrame:
            await self._together.wait()
            return batch.assign(answer=batch["prompt"].str.upper())

    async def run() -> tuple[raycons.Progress, list[raycons.FailedRow]]:
        async with await raycons.aio.connect("shards") as handle:
            job = await handle.map_batches(
                "ask",
                ray.remote(runtime_env={"env_vars": minio.environment})(Asker),
                f"{url}/in/*.jsonl",
                output=f"{url}/out",
                batch_format="pandas",
                batch_size=1,
                concurrency=3,
                errors="return",
            )
            await job.export(f"{url}/all.csv", timeout=120)
            assert (await job.to_pandas())["answer"].tolist() == ["A", "B", "C"]
            return await job.watch(timeout=120), await job.failed()

    from raycons.features.buckets.stores import open_store

    store = open_store(url := minio.use(monkeypatch))
    store.put("in/a.jsonl", b'{"prompt": "a"}\n{"prompt": "b"}\n{"prom\n{"prompt": "c"}\n')
    end, failed = asyncio.run(run())
    assert end[:3] == (3, 1, 4) and [each[:2] for each in failed] == [(f"{url}/in/a.jsonl", 3)]
    (exported,) = raycons.files(f"{url}/all.csv")
    with exported.open() as stream:
        assert pd.read_csv(stream)["answer"].tolist() == ["A", "B", "C"]
    (written,) = raycons.files(f"{url}/out/*.parquet")
    with written.open() as stream:
        assert pd.read_parquet(stream)["answer"].tolist() == ["A", "B", "C"]
