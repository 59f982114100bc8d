"""`raycons bench elections`: its output, and the series that it adds to a suite's directory."""

import json
from pathlib import Path

import numpy as np
import pytest

from raycons.cli import bench, main
from raycons.errors import BadArgument
from raycons.lab.bench.availability.figure_16 import (
    FIGURE_16,
    PAPER,
    elections_report,
)
from raycons.lab.bench.suite import environment
from raycons.lab.bench.suite.environment import describe_environment
from raycons.lab.bench.suite.profiles import plan_of
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.runner import begin_suite

pytestmark = pytest.mark.usefixtures("processes")


@pytest.fixture(autouse=True)
def _no_ray(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bench, "configure_ray", lambda: None)


def test_a_directory_has_every_series_beside_the_papers(tmp_path: Path) -> None:
    told: list[tuple[int, ...]] = []
    report = elections_report(2, ResultStore(tmp_path), lambda *steps: told.append(steps))
    assert told == [(done, 38) for done in range(1, 39)]
    records = ResultStore(tmp_path)
    results = {result.case.name: result for result in records.results()}
    published = [result for result in results.values() if result.case.subject == PAPER]
    assert len(results) - len(published) == 2 * len(FIGURE_16) == 2 * len(report["series"])
    assert [result.rounds[0].figures for result in published] == [
        series.published for series in FIGURE_16 if series.published
    ]
    name = "simulated-election-150-155-pre-vote-on"
    times = report["series"][2]["with_pre_vote"]
    assert results[name].values("max_ms") == [times.max_ms]
    assert 1e3 * records.samples(name)["0"].max() == pytest.approx(times.max_ms, abs=0.1)


def test_another_run_adds_other_trials(tmp_path: Path) -> None:
    for _ in range(2):
        elections_report(2, ResultStore(tmp_path))
    samples = ResultStore(tmp_path).samples("simulated-election-12-24-pre-vote-off")
    assert len(np.unique(np.concatenate([samples["0"], samples["1"]]))) == 4


def test_a_suite_follows_in_the_same_directory(tmp_path: Path) -> None:
    elections_report(2, ResultStore(tmp_path))
    suite = begin_suite(ResultStore(tmp_path), plan_of("smoke"), describe_environment())
    assert suite.profile == "smoke"
    assert {"simulated-election", "throughput"} < set(suite.cases)
    with pytest.raises(BadArgument, match="with the profile 'smoke', not 'quick'"):
        begin_suite(ResultStore(tmp_path), plan_of("quick"), describe_environment())


def test_trials_of_another_number_or_code_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    elections_report(2, ResultStore(tmp_path))
    with pytest.raises(BadArgument, match="trials was 2 and is 3"):
        elections_report(3, ResultStore(tmp_path))
    monkeypatch.setattr(environment, "revision", lambda package: "another")
    with pytest.raises(BadArgument, match=r"revision was .* and is 'another'"):
        elections_report(2, ResultStore(tmp_path))


def test_a_directory_that_cannot_be_made_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(BadArgument, match="file/out cannot be written"):
        elections_report(1, ResultStore(tmp_path / "file" / "out"))


def test_the_command_shows_both(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(["bench", "elections", "--trials", "2", "--format", "json"]) == 0
    report = json.loads(capsys.readouterr().out)
    assert [series["timeouts_ms"] for series in report["series"]][:3] == [
        "150-150",
        "150-151",
        "150-155",
    ]
    assert report["series"][2]["published"] == {"p50_ms": 287.0}
    assert main.run(["bench", "elections", "--trials", "2"]) == 0
    assert "mean 35, worst 152" in capsys.readouterr().out
