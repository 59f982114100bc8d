"""Whole jobs in memory whose service, storage or worker fails, and what they say about it."""

import errno
import os
from contextlib import nullcontext
from functools import partial
from pathlib import Path

import pytest

from raycons import GiveUp, JobPaused, RowsFailed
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
    slow_after_failures,
)
from tests.waiting import eventually


@pytest.fixture(autouse=True)
def short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raycons.features.jobs.maps.running.scheduler.POLL_S", 0.02)
    monkeypatch.setattr("raycons.features.jobs.maps.core.outages.MAX_PROBE_S", 0.02)
    monkeypatch.setattr("raycons.features.jobs.maps.core.streaks.FIRST_DELAY_S", 0.002)
    monkeypatch.setattr("raycons.features.jobs.maps.core.streaks.MAX_DELAY_S", 0.04)
    monkeypatch.setattr("raycons.features.jobs.map_batches.core.attempt.WRITE_RETRY_S", 0.02)


def ask(batch: Batch) -> Batch:
    if is_bad(batch):
        raise ConnectionRefusedError("no service")
    return batch


def ask_during_short_outage(batch: Batch) -> Batch:
    if len(calls) > 30:
        bad.clear()
    return ask(batch)


@pytest.mark.slow
def test_a_long_outage_pauses_the_job_and_the_same_program_resumes_it(
    job: Job, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_ids(job.source / "a.parquet", range(2000))
    bad.update(range(100, 2000))
    monkeypatch.setattr("raycons.features.jobs.maps.core.outages.MAX_OUTAGE_S", 0.05)
    with pytest.raises(JobPaused, match=r"an outage has lasted.*\n.*no service"):
        job.run(ask, batch_size=100)
    monkeypatch.setattr("raycons.features.jobs.maps.core.outages.MAX_OUTAGE_S", 900.0)
    started = job.start(ask, batch_size=100)
    eventually(lambda: len(calls) > 15 and "when the outage ends" in started.progress().trouble)
    bad.clear()
    assert started.watch(timeout=60)[:3] == (2000, 0, 2000) and column(job.out) == [*range(2000)]


@pytest.mark.slow
@pytest.mark.parametrize("file", ["a.parquet", "b.parquet"], ids=["appended", "new file"])
def test_a_second_run_that_begins_during_an_outage_waits(job: Job, file: str) -> None:
    job.run(ask_during_short_outage, batch_size=1, compare="content")
    write_ids(job.source / file, range(0 if file == "a.parquet" else 8, 40))
    bad.update(range(8, 40))

    started = job.start(ask_during_short_outage, batch_size=1, compare="content")

    assert started.watch(timeout=60)[:3] == (40, 0, 40)


@pytest.mark.slow
def test_an_outage_at_the_start_fails_no_row(job: Job) -> None:
    bad.update(range(8))
    assert not job.run(ask_during_short_outage, batch_size=1)


def ask_or_refuse(batch: Batch) -> Batch:
    if 0 in ask(batch)["id"]:
        raise GiveUp("too long")
    return batch


@pytest.mark.slow
@pytest.mark.parametrize("is_lost", [False, True])
def test_the_next_run_retries_only_transient_failures(
    job: Job, monkeypatch: pytest.MonkeyPatch, is_lost: bool
) -> None:
    monkeypatch.setattr("raycons.features.jobs.maps.core.outages.LAST_ROWS_S", 0.0)
    bad.add(7)
    for _ in range(2):
        assert job.run(ask_or_refuse, batch_size=1).keys() == {0, 7} and [7] in calls
    bad.clear()
    with memory_cluster() if is_lost else nullcontext(job.cluster) as job.cluster:
        assert (job.run(ask_or_refuse, batch_size=1).keys(), calls) == ({0}, [[7]])


def ask_slowly(batch: Batch) -> Batch:
    if is_bad(batch):
        raise TimeoutError
    return batch


@pytest.mark.slow
def test_a_batch_that_times_out_in_its_only_attempt_fails_only_its_bad_row(job: Job) -> None:
    bad.add(5)
    assert job.run(ask_slowly, batch_size=4, attempts=1).keys() == {5} and len(calls) == 6
    bad.clear()
    assert not job.run(ask_slowly, batch_size=4, attempts=1) and calls == [[5]]


@pytest.mark.slow
def test_a_batch_that_times_out_keeps_its_traceback(job: Job) -> None:
    bad.add(5)
    started = job.start(ask_slowly, batch_size=4, attempts=1)
    started.watch(timeout=60)
    assert "in ask_slowly" in started.failed()[0].traceback


@pytest.mark.slow
def test_timeouts_of_the_first_rows_do_not_pause_the_job(
    job: Job, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raycons.features.jobs.maps.running.rows.FIRST_FAILURES_S", 0.0)
    monkeypatch.setattr("raycons.features.jobs.maps.running.rows.EVERY_S", 0.0)
    write_ids(job.source / "a.parquet", range(32))
    bad.update(range(32))
    assert job.run(ask_slowly, batch_size=16, attempts=1).keys() == bad


class Unauthorized(Exception):
    status = 401


def ask_with_key(batch: Batch) -> Batch:
    if is_bad(batch):
        raise Unauthorized
    return batch


@pytest.mark.slow
def test_a_revoked_key_pauses_the_job_until_the_next_run(job: Job) -> None:
    write_ids(job.source / "a.parquet", range(100))
    bad.update(range(10, 100))
    with pytest.raises(JobPaused, match="Check the credentials"):
        job.run(ask_with_key, batch_size=1)
    bad.clear()
    assert not job.run(ask_with_key, batch_size=1) and len(calls) == 90


@pytest.mark.slow
def test_a_finished_job_with_forbidden_rows_finishes_again(job: Job) -> None:
    write_ids(job.source / "a.parquet", range(100))
    bad.update(range(5, 100, 10))
    for _ in range(3):
        assert job.run(ask_with_key, batch_size=1).keys() == bad


@pytest.mark.slow
def test_forbidden_rows_fail_again_after_an_edit_but_new_ones_pause_the_job(job: Job) -> None:
    bad.update(range(9, 200, 10))
    for ids in (range(200), [500, *range(201)], [*range(3, 95), 501, *range(95, 200)]):
        write_ids(job.source / "a.parquet", ids)
        assert len(job.run(ask_with_key, batch_size=1, compare="content")) == 20
    bad.update(range(1000, 1100))
    write_ids(job.source / "a.parquet", [*range(1000, 1100), *ids])
    with pytest.raises(JobPaused, match="Check the credentials"):
        job.run(ask_with_key, batch_size=1, compare="content")


@pytest.mark.slow
def test_an_outage_of_the_input_costs_no_attempt(job: Job, monkeypatch: pytest.MonkeyPatch) -> None:
    def stale(*_: object, **__: object) -> None:
        reads.append(1)
        raise OSError(errno.ESTALE, os.strerror(errno.ESTALE))

    reads: list[int] = []
    monkeypatch.setattr("raycons.features.jobs.input_files.folders.open", stale, raising=False)
    started = job.start(copy)
    eventually(lambda: len(reads) > 15 and "Stale" in started.progress().trouble)
    monkeypatch.delattr("raycons.features.jobs.input_files.folders.open")
    assert started.watch(timeout=60)[:3] == (8, 0, 8)


@pytest.mark.slow
def test_results_wait_in_memory_while_the_output_is_away(job: Job) -> None:
    started = job.start(partial(slow_after_failures, job.source), batch_size=1)
    eventually(lambda: len(calls) == 2)
    away = job.out.rename(job.out.with_name("unmounted"))
    (job.source / "_go").touch()
    assert "holding its results" in eventually(lambda: started.progress().trouble)
    away.rename(job.out)
    assert started.watch(timeout=60)[:3] == (8, 0, 8) and len(calls) == 8


def refuse(folder: Path, batch: Batch) -> Batch:
    (id,) = note(batch)
    if id == 7:
        eventually((folder / "_go").exists)
    raise GiveUp(f"wrong API key for {id}" if id else "too long")


@pytest.mark.slow
def test_a_pause_names_the_most_common_error(job: Job) -> None:
    with pytest.raises(JobPaused, match="most common error is GiveUp: wrong API key"):
        job.run(partial(refuse, job.source), batch_size=1, max_failed=4)
    (job.source / "_go").touch()


class DeleteOthers:
    def __init__(self, folder: Path) -> None:  # before the worker reads ahead
        for path in folder.glob("b*"):
            path.unlink()

    def __call__(self, batch: Batch) -> Batch:
        return batch


@pytest.mark.slow
def test_the_rows_of_a_lost_file_count_as_failed(job: Job) -> None:
    write_ids(job.source / "b1.parquet", range(100))
    write_ids(job.source / "b2.parquet", range(900))
    started = job.start(partial(DeleteOthers, job.source), errors="raise")
    with pytest.raises(RowsFailed, match="1,000 of 1,008 rows"):
        started.watch(timeout=60)
    assert [each.number for each in started.failed()] == [None, None]
