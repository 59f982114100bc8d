"""A sweep's report shows where each protocol's median and p99 go."""

import runpy
from pathlib import Path
from typing import Any

import pytest

from raycons.lab import sweep
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.experiments.explanations.recorder import CauseLog
from raycons.lab.grids.breakdowns import ExplainedExperiment
from tests.docs.pages import ROOT

NodeRaft = runpy.run_path(str(ROOT / "examples/protocols/raft.py"))["Raft"]
SMALL: dict[str, Any] = {"rtt_ms": 20, "sync_ms": 5, "rounds": 1, "seconds": 0.3}


@pytest.mark.usefixtures("processes")  # git names the revision
def test_each_protocol_has_one_breakdown(tmp_path: Path) -> None:
    protocols = ["raft", "caspaxos", NodeRaft]
    results = sweep(protocols, clients=[1, 2], backend="simulated", out=tmp_path, **SMALL)
    explained = [it for it in ResultStore(tmp_path).results() if it.breakdown]
    assert sorted(it.case.parameters["clients"] for it in explained) == [1, 1, 1]
    for result in explained:
        median = result.breakdown["p50_ms"]
        assert sum(median.values()) == pytest.approx(result.value("p50_ms"), rel=0.02)
        assert median["network"] == pytest.approx(21, abs=1)
        assert median["disk"] == pytest.approx(10 if result.case.is_node else 5)
    results.report(page := tmp_path / "report.html")
    assert page.read_text().count('aria-label="Where the median and the p99 go') == 1


@pytest.mark.usefixtures("processes")
def test_measured_rounds_record_no_causes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    logs, start = [], CauseLog.__init__
    monkeypatch.setattr(CauseLog, "__init__", lambda *a, **k: logs.append(start(*a, **k)))
    sweep(clients=1, backend="simulated", out=tmp_path, **(SMALL | {"rounds": 2}))
    assert len(logs) == 4  # three members and a client, in the one further run


@pytest.mark.usefixtures("processes")
def test_a_failed_breakdown_keeps_the_results(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.delattr(ExplainedExperiment, "measure_breakdown")
    assert len(sweep(clients=1, backend="simulated", out=tmp_path, **SMALL).to_pandas()) == 1
    assert "no breakdown of" in capsys.readouterr().err


@pytest.mark.long
def test_on_ray(ray_session: None, tmp_path: Path) -> None:
    sweep(clients=1, out=tmp_path, **(SMALL | {"sync_ms": 60, "election_timeout_ms": 1000}))
    [result] = ResultStore(tmp_path).results()
    median = result.breakdown["p50_ms"]
    assert max(median, key=median.__getitem__) == "disk"
