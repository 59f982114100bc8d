"""Which rounds a Ray job reuses, and which it keeps for a download."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from raycons.errors import BadArgument
from raycons.lab.bench.harness import job_files
from raycons.lab.bench.suite.bare_hosts import JOB_CONFIG_VARIABLE
from raycons.lab.bench.suite.elections.cases import election_case
from raycons.lab.bench.suite.elections.clusters import measure_elections
from raycons.lab.bench.suite.loads.clusters import LoadRunner
from raycons.lab.bench.suite.plan import NotMeasurable, Plan, PlannedCase
from raycons.lab.bench.suite.records import Result, ResultStore, Round
from raycons.lab.bench.suite.resuming import open_results, reuse_note
from raycons.lab.bench.suite.runner import missing_rounds
from raycons.lab.grids.results import Results
from tests.lab.bench.test_records import CASE, suite

InJob = Callable[..., ResultStore]


@pytest.fixture
def in_job(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> InJob:
    """Opens a folder of results as the program of a job."""
    cached = tmp_path / "runtime_resources" / "working_dir_files" / "_ray_pkg_1"
    cached.mkdir(parents=True)
    monkeypatch.chdir(cached)
    monkeypatch.setattr(job_files, "_log_directory", lambda job: tmp_path)

    def in_job(job: str, out: Path = Path("results")) -> ResultStore:
        config = {"metadata": {"job_submission_id": job}}
        monkeypatch.setenv(JOB_CONFIG_VARIABLE, json.dumps(config))
        return open_results(out)

    return in_job


def add_round(records: ResultStore) -> int:
    """Returns the number of rounds that the store then has."""
    records.begin(suite(CASE.name))
    held = records.result(CASE.name) or Result(case=CASE)
    rounds = (*held.rounds, Round(at_s=1.0, figures={"operations_per_second": 7.0, "p50_ms": 1.0}))
    records.save(Result(case=CASE, rounds=rounds), np.arange(3.0))
    return len(rounds)


def test_a_job_resumes_its_own_rounds_but_not_cached_ones(in_job: InJob) -> None:
    assert [add_round(in_job(job)) for job in "aabb"] == [1, 2, 1, 2]


def test_each_job_resumes_the_submitted_rounds(in_job: InJob) -> None:
    add_round(ResultStore("results"))
    assert [add_round(in_job(job)) for job in "aab"] == [2, 3, 2]


def test_a_folder_outside_the_cache_is_resumed(in_job: InJob, tmp_path: Path) -> None:
    (tmp_path / "shared").mkdir()
    Path("results").symlink_to(tmp_path / "shared")
    assert [add_round(in_job(job)) for job in "ab"] == [1, 2]


def test_the_rounds_of_a_running_job_stay(in_job: InJob) -> None:
    add_round(first := in_job("a"))
    with first.lock(), pytest.raises(BadArgument, match="another run is writing"):
        in_job("b")
    assert add_round(in_job("a")) == 2


def test_each_round_and_report_is_kept_at_once(in_job: InJob, tmp_path: Path) -> None:
    records = in_job("a")
    kept = ResultStore(tmp_path / job_files.saved_results_folder("a") / "results")
    for _ in range(2):
        assert add_round(records) == len(kept.samples(CASE.name))
        assert list(kept.results()) == list(records.results())
    Results("results").report("mine.html")
    assert (tmp_path / job_files.saved_files_folder("a") / "mine.html").exists()


def test_reused_rounds_are_counted(tmp_path: Path) -> None:
    plan = Plan(profile="quick", cases=(PlannedCase(case=CASE),), rounds=3)
    records = ResultStore(tmp_path)
    assert not reuse_note(plan, records, missing_rounds(plan, records))
    add_round(records)
    assert "reusing 1 of 3 rounds" in reuse_note(plan, records, missing_rounds(plan, records))


def test_the_full_profile_kills_no_node_in_a_job(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAY_ADDRESS", "127.0.0.1:9")
    with pytest.raises(NotMeasurable):  # which is no failure
        asyncio.run(measure_elections(LoadRunner(), election_case("node", trials=1)))


def test_an_earlier_jobs_files_are_not_deleted(in_job: InJob) -> None:
    add_round(in_job("a"))
    Path("results/table.csv").touch()
    assert add_round(in_job("b")) == len(list(Path().rglob("table.csv"))) == 1
