"""`map_batches` from its arguments to its output, with a cluster in memory."""

import asyncio
import inspect
import json
import threading
from collections.abc import AsyncIterator, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import raycons
from raycons import BadArgument, GiveUp, JobPaused, OutputUnreachable, RetryAfter, RowsFailed
from raycons.features.jobs.maps.storage import plans
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.state_machines.restored import MAX_CLOCK_REVISION
from tests.features.jobs.map_batches.files import column, write_ids
from tests.features.jobs.map_batches.in_memory import memory_cluster
from tests.features.jobs.map_batches.jobs import (
    Batch,
    Job,
    bad,
    calls,
    copy,
    is_bad,
    note,
    picky,
    slow_after_failures,
)
from tests.features.jobs.maps.in_memory import Killed
from tests.waiting import eventually

pytestmark = pytest.mark.slow

together = threading.Barrier(3)


# --- kinds of functions ---------------------------------------------------------------------------


def add(batch: Batch, first: int, *, second: int) -> Batch:
    return {"id": batch["id"] + first + second}


async def add_later(batch: Batch, first: int, *, second: int) -> Batch:
    await asyncio.sleep(0)
    return add(batch, first, second=second)


def add_each(batch: Batch, first: int, *, second: int) -> Iterator[Batch]:
    buffer = np.zeros(1, "int64")
    for buffer[0] in batch["id"] + first + second:
        yield {"id": buffer}


async def add_each_later(batch: Batch, first: int, *, second: int) -> AsyncIterator[Batch]:
    for each in add_each(batch, first, second=second):
        yield each


class Adder:
    def __init__(self, factor: int, *, sign: int) -> None:
        self._thread, self._factor = threading.get_ident(), factor * sign

    async def __call__(self, batch: Batch, first: int, *, second: int) -> Batch:
        assert threading.get_ident() == self._thread
        return add(batch, first * self._factor, second=second)


@pytest.mark.parametrize(
    "function",
    [add, add_later, add_each, add_each_later, Adder, lambda it, n, **k: add_later(it, +n, **k)],
)
def test_each_kind_of_function_gets_its_arguments(job: Job, function: Any) -> None:
    options = {"fn_constructor_args": [-1], "fn_constructor_kwargs": {"sign": -1}}
    options = options if function is Adder else {}
    assert not job.run(function, batch_size=3, fn_args=[10], fn_kwargs={"second": 90}, **options)
    assert pq.read_table(job.out)["id"].to_pylist() == [*range(100, 108)]


@pytest.mark.parametrize("batch_size", [None, "auto"])
def test_the_batch_size_can_be_left_open_as_in_ray_data(job: Job, batch_size: Any) -> None:
    assert (job.run(copy, batch_size=batch_size), calls) == ({}, [[*range(8)]])


def wait_for_others(batch: Batch) -> Batch:
    together.wait(30)
    return batch


def test_concurrency_is_among_the_batches_of_one_shard(job: Job) -> None:
    assert not job.run(wait_for_others, batch_size=3, concurrency=3)


def shapes(batch: Any) -> Batch:
    return {"shapes": [str([batch[name][n].shape for name in ("x", "ragged")]) for n in (0, 1)]}


@pytest.mark.parametrize("batch_format", ["numpy", "pandas"])
def test_the_tensors_of_ray_data_have_their_shapes(job: Job, batch_format: str) -> None:
    def field(name: str, kind: pa.DataType, extension: str, metadata: bytes) -> pa.Field:
        named = {"ARROW:extension:name": f"ray.data.{extension}"}
        return pa.field(name, kind, metadata=named | {"ARROW:extension:metadata": metadata})

    pytest.importorskip(batch_format)  # `make lower-bounds` has no pandas, like the extra "data"
    flat = pa.large_list(pa.int64())
    ragged = pa.struct({"data": flat, "shape": pa.list_(pa.int64())})
    fields = [field("x", flat, "arrow_tensor_v2", b"[2, 3]")]
    fields.append(field("ragged", ragged, "arrow_variable_shaped_tensor", b"2"))
    rows = [{"x": [0] * 6, "ragged": {"data": [0] * n, "shape": [1, n]}} for n in (1, 2)]
    pq.write_table(pa.Table.from_pylist(rows, pa.schema(fields)), job.source / "a.parquet")
    assert not job.run(shapes, batch_format=batch_format)
    assert column(job.out, "shapes") == ["[(2, 3), (1, 1)]", "[(2, 3), (1, 2)]"]


def test_the_timeout_of_the_job_is_that_of_watch(job: Job) -> None:
    def wait_for_the_test(batch: Batch) -> Batch:
        eventually(go.exists)
        return batch

    go = job.source.parent / "go"
    started = job.start(wait_for_the_test, timeout=0.05)
    with pytest.raises(TimeoutError):
        started.watch()
    go.touch()
    assert started.watch(timeout=60).done == 8


def test_current_unit_is_refused(job: Job) -> None:
    assert "current_unit() is for map" in job.run(lambda _: raycons.current_unit())[0]


# --- bad rows -------------------------------------------------------------------------------------


def yield_and_raise(batch: Batch) -> Iterator[Batch]:
    ids = note(batch)
    batch["id"] += 100
    yield batch
    if 5 in ids:
        raise ValueError("no good")


def test_a_call_that_raises_leaves_no_trace_in_its_halves(job: Job) -> None:
    assert job.run(yield_and_raise, zero_copy_batch=False) == {5: "ValueError: no good"}
    assert column(job.out) == [100, 101, 102, 103, 104, 106, 107]
    assert calls == [[*range(8)], [0, 1, 2, 3], [4, 5, 6, 7], [4, 5], [4], [5], [6, 7]]


async def picky_later(batch: Batch) -> Batch:
    return picky(batch)


@pytest.mark.parametrize(
    ("function", "first"),
    [(picky, "picky"), (picky_later, "picky_later"), (lambda it: picky_later(it), "picky_later")],  # noqa: PLW0108
)
def test_a_traceback_begins_in_the_function(job: Job, function: Any, first: str) -> None:
    bad.add(1)
    started = job.start(function)
    started.watch(timeout=60)
    assert started.failed()[0].traceback.splitlines()[1].endswith(f", in {first}")


def flaky(batch: Batch) -> Batch:
    (id,) = note(batch)
    tries = calls.count([id])
    if id == 1 and tries < 3:
        raise ConnectionError
    if id == 2 and tries < 5:
        raise RetryAfter(0.001)
    if id in (3, 4):
        raise GiveUp("never") if id == 3 else ConnectionError("always")
    return batch


def test_attempts_are_for_each_row(job: Job) -> None:
    failed = job.run(flaky, batch_size=1, attempts=3, delay=0.001)
    assert failed == {3: "GiveUp: never", 4: "ConnectionError: always"}
    assert [calls.count([id]) for id in range(5)] == [1, 3, 5, 1, 3]


async def nap(batch: Batch) -> Batch:
    await asyncio.sleep(600 if 3 in batch["id"] else 0.1)
    return batch


def test_at_most_is_for_each_call(job: Job, monkeypatch: pytest.MonkeyPatch) -> None:
    # On a busy machine a call may seem stuck, and the watchdog would end this process.
    for module in ("maps.running.watchdog", "map_batches.running.calls"):
        monkeypatch.setattr(f"raycons.features.jobs.{module}.is_stuck", lambda *_: False)
    (error,) = job.run(nap, batch_size=1, at_most=0.6).values()
    assert "at_most=0.6 s, in nap at" in error and column(job.out) == [0, 1, 2, 4, 5, 6, 7]


def deadly(batch: Batch) -> Batch:
    if is_bad(batch):
        raise Killed
    return batch


def test_rows_that_kill_their_workers_fail_alone(job: Job) -> None:
    bad.update({2, 7})
    error = "UnitFailed: its workers died too often; the last one: out of memory"
    assert job.run(deadly, batch_size=4) == {2: error, 7: error}
    assert column(job.out) == [0, 1, 3, 4, 5, 6]


def test_failed_rows_stand_until_a_retry_also_in_a_new_cluster(job: Job) -> None:
    bad.update({1, 6})
    with pytest.raises(RowsFailed, match="2 of 8 rows of job 'job' failed"):
        job.start(picky, errors="raise").watch(timeout=60)
    with memory_cluster() as job.cluster:
        assert (job.run(picky).keys(), calls) == ({1, 6}, [])
        bad.clear()
        started = job.start(picky)
        started.watch(timeout=60)
        assert started.retry() == 2 and started.watch(timeout=60)[:3] == (8, 0, 8)
    assert (calls, column(job.out)) == ([[1], [6]], [*range(8)])


def test_a_job_runs_with_the_revisions_of_a_cluster_that_was_often_restored(
    job: Job, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(plans, "RUNS_PER_PLANNER", MAX_CLOCK_REVISION * plans.RUNS_PER_PLANNER)
    assert not job.run(copy) and column(job.out) == [*range(8)]


def test_a_mended_job_counts_its_good_rows_from_the_start(job: Job) -> None:
    bad.update({1, 6})
    job.run(picky)
    with pytest.warns(RuntimeWarning, match="kept"):
        started = job.start(copy, if_changed="keep")
    assert started.progress()[:3] in [(6, 0, 8), (8, 0, 8)]
    started.watch(timeout=60)


def test_mended_rows_run_before_new_files_also_in_a_new_cluster(job: Job) -> None:
    bad.update({1, 6})
    job.run(picky)
    write_ids(job.source / "0.parquet", [8])
    with memory_cluster() as job.cluster, pytest.warns(RuntimeWarning, match="kept"):
        job.run(copy, parallel=1, if_changed="keep")
    assert calls == [[1], [6], [8]]


def test_failed_rows_are_not_denied_where_the_output_is_not_seen(job: Job) -> None:
    good = job.start(copy, name="good", output=job.out.with_name("good"))
    good.watch(timeout=60)
    bad.add(1)
    started = job.start(picky, errors="raise")
    with pytest.raises(RowsFailed):
        started.watch(timeout=60)
    job.out.rename(job.out.with_name("unmounted"))
    for has_other_output in (False, True):
        if has_other_output:
            Path(good.output).rename(job.out)
        with pytest.raises(OutputUnreachable, match="this host cannot see the output"):
            started.failed()
        with pytest.raises(RowsFailed, match="1 of 8 rows"):
            started.watch(timeout=60)
    assert good.failed() == []


def test_failed_rows_are_not_denied_after_their_file_was_deleted(job: Job) -> None:
    bad.add(1)
    started = job.start(picky)
    started.watch(timeout=60)
    next(job.out.glob("*.parquet")).unlink()
    with pytest.raises(OutputUnreachable, match="has failed rows, but their files"):
        started.failed()


def test_max_failed_counts_rows_and_retry_reaches_an_unfinished_shard(job: Job) -> None:
    bad.update({0, 1})
    started = job.start(partial(slow_after_failures, job.source), batch_size=1, max_failed=2)
    with pytest.raises(JobPaused, match="2 rows have failed, and max_failed is 2"):
        started.watch(timeout=60)
    assert [each.number for each in started.failed()] == [0, 1]
    bad.clear()
    assert started.retry() == 2
    (job.source / "_go").touch()
    assert started.watch(timeout=60)[:3] == (8, 0, 8)


def test_a_damaged_file_fails_alone(job: Job) -> None:
    (job.source / "b.parquet").write_bytes(b"PAR1 and no more")
    (job.source / "empty.parquet").touch()
    assert "b.parquet" in job.run(copy)[None] and column(job.out) == [*range(8)]
    (listed,) = (job.out / "_failed").iterdir()
    assert json.loads(listed.read_text())["file"] == str(job.source / "b.parquet")
    write_ids(job.source / "b.parquet", [8])
    assert (job.run(copy), calls) == ({}, [[8]])


def edit_input(folder: Path, batch: Batch) -> Batch:
    if 0 in batch["id"]:
        (folder / "a.csv").write_text("id\n7\n")
    return batch


def test_an_input_that_changes_while_it_is_read_adds_no_row(job: Job) -> None:
    (job.source / "a.parquet").unlink()
    (job.source / "a.csv").write_text("id\n" + "".join(f"{n}\n" for n in range(10_000)))
    function = partial(edit_input, job.source)
    assert "FileChanged" in job.run(function)[None]
    assert not job.run(function) and column(job.out) == [7]


def test_a_job_waits_while_its_output_is_away(job: Job, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("POLL_S", "MIN_BACKOFF_S", "MAX_BACKOFF_S"):
        monkeypatch.setattr(f"raycons.features.jobs.maps.running.scheduler.{name}", 0.05)
    started = job.start(partial(slow_after_failures, job.source))
    away = job.out.rename(job.out.with_name("unmounted"))
    (job.source / "_go").touch()
    assert str(job.out) in eventually(lambda: started.progress().trouble)
    away.rename(job.out)
    assert started.watch(timeout=60)[:3] == (8, 0, 8)


class Unloadable:
    def __init__(self) -> None:
        raise OSError("no such model")

    def __call__(self, batch: Batch) -> Batch:
        return batch


def test_a_class_that_cannot_load_pauses_the_job(job: Job, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raycons.features.jobs.maps.running.scheduler.MIN_BACKOFF_S", 0.001)
    with pytest.raises(JobPaused, match=r"cannot be instantiated.*no such model"):
        job.run(Unloadable)


# --- later runs -----------------------------------------------------------------------------------


def test_a_finished_job_reads_no_input(job: Job, monkeypatch: pytest.MonkeyPatch) -> None:
    job.run(copy)
    before = {each: each.stat().st_mtime_ns for each in job.out.glob("*") if each.is_file()}
    monkeypatch.delattr(raycons.File, "open")
    with memory_cluster() as job.cluster:
        progress = job.start(copy).progress()
    assert progress.finished and progress[:3] == (8, 0, 8)
    assert before == {each: each.stat().st_mtime_ns for each in before}


def test_rows_of_other_code_are_kept_refused_or_redone_also_in_a_new_cluster(job: Job) -> None:
    run = partial(job.run, add, fn_args=[0])
    run(fn_kwargs={"second": 0}, batch_size=2)
    run(fn_kwargs={"second": 0}, batch_size=3)
    with memory_cluster() as job.cluster:
        with pytest.warns(
            RuntimeWarning, match="a different version computed up to 8 rows"
        ) as seen:
            run(fn_kwargs={"second": 10}, if_changed="keep")
        assert seen[0].filename == inspect.getfile(Job) and column(job.out) == [*range(8)]
        for name, value in ("fn_kwargs", {"second": 10}), ("columns", ["id"]):
            with pytest.raises(BadArgument, match=rf"up to 8 rows \(it differs in {name}\)"):
                run(**{"fn_kwargs": {"second": 0}, name: value})
        run(fn_kwargs={"second": 10}, if_changed="redo")
    assert column(job.out) == [*range(10, 18)]


@pytest.mark.slow
def test_fixing_a_function_that_failed_on_every_row_needs_no_argument(job: Job) -> None:
    assert len(job.run(lambda batch: batch["no such column"], max_failed=100)) == 8
    assert job.run(copy) == job.run(copy) == {}
    assert column(job.out) == [*range(8)]


def test_the_rows_of_a_vanished_input_are_kept_on_request(job: Job) -> None:
    job.run(copy)
    (job.source / "a.parquet").unlink()
    with pytest.raises(BadArgument, match="no file matches"):
        job.run(copy, if_vanished="delete")
    write_ids(job.source / "b.parquet", [8])
    assert not job.run(copy, if_vanished="keep") and column(job.out) == [*range(9)]


def test_an_output_is_the_input_of_the_next_job(job: Job, caplog: pytest.LogCaptureFixture) -> None:
    bad.add(1)
    job.run(picky)
    job.source, job.out = job.out, job.out.with_name("second")
    assert not job.run(copy, name="second") and column(job.out) == [0, *range(2, 8)]
    assert "skipping" not in caplog.text


def test_an_output_that_was_deleted_is_made_again(job: Job) -> None:
    job.run(copy)
    job.out.rename(job.out.with_name("old"))
    assert not job.run(copy) and column(job.out) == [*range(8)]


def test_the_rows_of_text_are_estimated_until_the_end(job: Job) -> None:
    (job.source / "b.csv").write_text("id\n8\n9\n")
    started = job.start(partial(slow_after_failures, job.source))
    assert started.progress().estimated and not started.progress().finished
    (job.source / "_go").touch()
    assert started.watch(timeout=60) == raycons.Progress(10, 0, 10, 0.0, 0.0, output=str(job.out))


def test_a_shard_stores_little_in_the_cluster(job: Job) -> None:
    def stored() -> int:
        found = job.cluster._client.run(lambda it: AsyncKv(it, "bytes").range(prefix=b"raycons/"))
        return sum(len(each.key) + len(each.value or b"") for each in found)

    job.run(copy)
    before = stored()
    for number in range(20):
        write_ids(job.source / f"more-{number}.parquet", range(100))
    job.run(copy)
    assert stored() - before < 20 * 1000


# --- refusals -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"batch_size": 0}, "batch_size=0: expected a whole number of 1 or more"),
        ({"batch_format": "torch"}, "expected 'numpy', 'pandas' or 'pyarrow'"),
        ({"columns": "id"}, "columns is 'id'; expected a list"),
        ({"fn_kwargs": [1]}, r"fn_kwargs is \[1\]; expected a dict"),
        ({"fn_constructor_args": [1]}, "are for a class"),
        ({"schema": "id"}, "expected a pyarrow.Schema"),
        ({"num_gpus": "one"}, "num_gpus='one': expected a non-negative number"),
        ({"num_gpus": 1.5}, "num_gpus is 1.5; above 1, Ray needs a whole number"),
        ({"num_cpus": 1e-6}, "either 0 or at least 0.0001"),
        ({"resources": {"memory": 5}}, "use the argument memory"),
        ({"concurrency": (1, 4)}, "concurrency="),
        ({"if_vanished": "ignore"}, "expected 'raise', 'keep' or 'delete'"),
        ({"if_changed": None}, "expected 'keep', 'redo' or 'raise'"),
        ({"errors": "skip"}, "errors='skip'"),
        ({"output": "/ray/runtime_resources/working_dir_files/a/out"}, "would be deleted with"),
        ({"output": "out/*.parquet"}, "expected a folder"),
    ],
)
def test_bad_arguments_leave_nothing_behind(job: Job, options: Batch, words: str) -> None:
    with pytest.raises(BadArgument, match=words):
        job.start(copy, **options)
    assert not job.out.exists()


def test_folders_of_others_are_refused(job: Job) -> None:
    with pytest.raises(BadArgument, match="is among the inputs"):
        job.start(copy, output=job.source / "results")
    write_ids(job.out / "theirs.parquet", [1])
    with pytest.raises(BadArgument, match=r"contains theirs\.parquet"):
        job.start(copy)
    theirs = (job.out / "theirs.parquet").rename(job.out.with_name("theirs.parquet"))
    job.run(copy)
    with pytest.raises(BadArgument, match="belongs to the job 'job'"):
        job.start(copy, name="other")
    theirs.rename(job.out / theirs.name)
    with pytest.raises(BadArgument, match=r"contains theirs\.parquet"):
        job.start(copy, if_vanished="delete")
    assert (job.out / theirs.name).exists() and (job.out / "_SUCCESS").exists()


def test_only_files_of_the_job_are_deleted(job: Job) -> None:
    theirs = [job.out / "_parts/a/notes.txt", job.out / "_failed/mended.jsonl"]
    write_ids(theirs[0], [1])
    bad.add(2)
    job.run(picky)
    write_ids(theirs[1], [2])
    job.run(copy, if_changed="redo")
    assert {each for each in job.out.glob("_*/**/*") if each.is_file()} >= {*theirs}
    assert [*(job.out / "_failed").iterdir()] == theirs[1:]
    (own,) = job.out.glob("*.parquet")
    (job.out / "backup.parquet").write_bytes(own.read_bytes())
    with pytest.raises(BadArgument, match=r"contains backup\.parquet"):
        job.start(copy)
