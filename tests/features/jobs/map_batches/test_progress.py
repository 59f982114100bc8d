"""What a later run of a job counts, while it runs."""

from functools import partial

import pytest

from raycons import JobPaused
from tests.features.jobs.map_batches.files import write_ids
from tests.features.jobs.map_batches.in_memory import memory_cluster
from tests.features.jobs.map_batches.jobs import Job, bad, picky, slow_after_failures
from tests.waiting import eventually

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def three_files(job: Job) -> None:
    """One runs before the file in which `slow_after_failures` waits, and one after it."""
    write_ids(job.source / "0.parquet", range(10, 20))
    write_ids(job.source / "z.parquet", range(20, 30))


@pytest.mark.parametrize("before", ["complete", "with failed rows", "mended"])
def test_a_redo_counts_from_zero_and_pauses_if_nothing_succeeds(
    job: Job, before: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raycons.features.jobs.maps.running.rows.FIRST_FAILURES_S", 0.0)
    function = partial(slow_after_failures, job.source)
    write_ids(job.source / "0.parquet", [*range(10, 20)] * 4)  # enough to acquit the workers
    bad.update(() if before == "complete" else {10, 3, 20})
    job.run(picky)
    if before == "mended":
        bad.clear()
        with pytest.warns(RuntimeWarning, match="kept"):
            job.run(function, if_changed="keep")
    bad.update(range(30))
    started = job.start(function, if_changed="redo", parallel=1)
    try:
        with pytest.raises(JobPaused, match=r"its first \d+ rows have all failed"):
            started.watch(timeout=20)
        assert started.progress().done == 0
    finally:
        (job.source / "_go").touch()


def test_each_mended_row_counts_at_once_also_in_a_new_cluster(job: Job) -> None:
    bad.update({10, 2, 20})
    job.run(picky)
    bad.clear()
    with memory_cluster() as job.cluster:
        with pytest.warns(RuntimeWarning, match="kept"):
            started = job.start(
                partial(slow_after_failures, job.source), parallel=1, if_changed="keep"
            )
        try:
            eventually(lambda: started.progress()[:3] == (26, 0, 28))
        finally:
            (job.source / "_go").touch()
        assert started.watch(timeout=60)[:3] == (28, 0, 28)
