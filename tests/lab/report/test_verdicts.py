"""A comparison with an earlier run reaches programs, builds and the first charts."""

import json
import pickle
import re
import shutil
from pathlib import Path
from typing import Any

import pandas as pd
import pytest
from msgspec.structs import replace

from raycons import lab
from raycons.cli import main
from raycons.lab import load
from raycons.lab.bench.suite.records import CORRECTED, ResultStore, Violation
from raycons.lab.report.first_screen.highlights import highlights
from raycons.lab.report.loading import read
from tests.lab.report.models import Model, sweep
from tests.lab.report.suites import SuiteBuilder


def run(path: Path, pace: float, rounds: int = 3) -> str:
    builder = SuiteBuilder(path, pace, rounds)
    for clients in (1, 64):
        builder.load("throughput", "raycons, Raft", 1.0, clients)
    return str(path)


def gate(after: object, before: object, *more: str) -> int:
    return main.run(["report", str(after), "--against", str(before), "--fail-if-worse", *more])


def test_python_and_json_get_the_same_changes(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before, after = run(tmp_path / "before", 1), run(tmp_path / "after", 0.25)
    report = pickle.loads(pickle.dumps(load(after).report(against=before)))
    page, summary, problems = report
    assert page.exists() and summary.exists() and not problems
    table = pd.DataFrame(report.changes)
    assert set(table.verdict) == {"worse"}
    lost = table[table.metric == "operations_per_second"]
    assert lost.percent.tolist() == pytest.approx([-75, -75], abs=1.5)
    assert {it.metric for it in report.regressions()} == {"operations_per_second", "p50_ms"}
    assert main.run(["report", after, "--against", before, "--format", "json"]) == 0
    assert pd.DataFrame(json.loads(capsys.readouterr().out)["changes"]).equals(table)
    assert gate(after, before, "--format", "json") == 1
    assert len(json.loads(capsys.readouterr().out)["regressions"]) == 4
    assert gate(after, before) == 1
    assert re.search(r"throughput-1: p50_ms was 1\.\d+, now [67]\.", capsys.readouterr().out)
    assert not load(after).report().changes


@pytest.mark.parametrize(
    ("pace", "options", "code"),
    [(1.001, [], 0), (4, [], 0), (0.85, [], 0), (0.85, ["--tolerance", "10"], 1), (0.6, [], 1)],
)
def test_only_a_large_loss_fails(
    pace: float, options: list[str], code: int, tmp_path: Path
) -> None:
    assert gate(run(tmp_path / "after", pace), run(tmp_path / "before", 1), *options) == code


@pytest.mark.slow
@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("factor", [1.26, 1.03])
def test_a_simulation_allows_only_for_the_spread_of_its_rounds(
    factor: float, tmp_path: Path
) -> None:
    before = lab.sweep(clients=1, rtt_ms=20, seconds=0.2, backend="simulated", out=tmp_path / "a")
    records = ResultStore(shutil.copytree(before.path, tmp_path / "b"))
    assert gate(records.path, before.path) == 0
    for result in records.results():
        slower = (
            replace(it, figures={**it.figures, "p50_ms": factor * it.figures["p50_ms"]})
            for it in result.rounds
        )
        records.save(replace(result, rounds=tuple(slower)))
    report = load(records.path).report(against=before)
    assert [change.metric for change in report.regressions()] == ["p50_ms"]
    assert gate(records.path, before.path) == 1
    assert not report.regressions(30)


def test_tails_and_other_systems_do_not_fail_but_a_failover_does(tmp_path: Path) -> None:
    for name, factor in ("before", 1), ("after", 3):
        builder = SuiteBuilder(tmp_path / name)
        builder.case("throughput", "raycons, Raft", {}, {"p50_ms": 1, "p99_ms": 2 * factor})
        builder.case("peer", "etcd", {}, {"p50_ms": factor})
        builder.case("election", "raycons, Raft", {"fault": "kill"}, {"p50_ms": 20 * factor})
    report = load(tmp_path / "after").report(against=tmp_path / "before")
    assert sum(change.verdict == "worse" for change in report.changes) == 3
    assert [change.metric for change in report.regressions()] == ["failover_ms"]


def test_more_messages_are_a_change_but_no_regression(tmp_path: Path) -> None:
    for name, messages in ("before", 4), ("after", 8):
        figures = {"p50_ms": 1.0, "messages_per_commit": messages}
        SuiteBuilder(tmp_path / name).case("throughput", "raycons, Raft", {}, figures)
    report = load(tmp_path / "after").report(against=tmp_path / "before")
    assert [it.metric for it in report.changes if it.verdict == "worse"] == ["messages_per_commit"]
    assert not report.regressions()


@pytest.mark.slow
@pytest.mark.parametrize("fate", ["failed", "interrupted", "never began"])
def test_a_case_that_is_no_longer_measured_fails(fate: str, tmp_path: Path) -> None:
    before, after = run(tmp_path / "before", 1), run(tmp_path / "after", 1)
    records = ResultStore(after)
    last = [*records.results()][1]
    if fate == "failed":
        records.save(replace(last, rounds=(), problem="it did not start"))
    elif fate == "interrupted":
        records.save(replace(last, rounds=last.rounds[:2]))
    else:
        Path(after, "results", "throughput-1.json").unlink()
    found = load(after).report(against=before).regressions()
    assert {(it.case, it.verdict) for it in found} == {("throughput-1", "not measured")}
    assert gate(after, before) == 1
    assert gate(after, after) == 0


def test_a_build_does_not_pass_unchecked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before = run(tmp_path / "before", 1)
    for after in run(tmp_path / "short", 0.1, rounds=2), sweep(tmp_path / "other", Model(900, 1)):
        assert gate(after, before) == 2
        assert "at least 3 rounds" in capsys.readouterr().err
    assert main.run(["report", before, "--fail-if-worse"]) == 2
    assert main.run(["report", before, "--against", before, "--tolerance", "5"]) == 2
    assert gate(before, before, "--tolerance", "nan") == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    "grid",
    [{"fault": [None, "kill"]}, {"replicas": [3, 5]}, {"replicas": [3, 5], "rate": "auto"}],
)
def test_the_first_charts_show_the_earlier_run(grid: dict[str, Any], tmp_path: Path) -> None:
    before = sweep(tmp_path / "before", Model(16_000, 1), **grid)
    after = sweep(tmp_path / "after", Model(4000, 4), **grid)
    pictures = highlights(read(after), read(before)).pictures
    assert len(pictures) >= 2
    for picture in pictures:
        names = [entry.name for entry in picture.legend]
        now = names[: len(names) // 2]
        assert names == [*now, *(f"{name}, earlier run" for name in now)]
    assert pictures[0].svg in load(after).report(against=before).page.read_text()
    if "rate" in grid:  # at the same rate
        assert "Raft: from 8 ms at 3 to 8 ms at 5; Raft, earlier run: from 2 ms" in pictures[1].svg


def test_an_untrusted_notebook_keeps_a_chart_and_the_table(tmp_path: Path) -> None:
    results = load(sweep(tmp_path / "grid", Model(4000, 4), replicas=[3, 5]))
    for shown in results, results.report(), load(run(tmp_path / "suite", 1)):
        kept = re.sub(r"(?s)<(iframe|style)\b.*?</\1>", "", shown._repr_html_())
        assert '<img src="data:image/svg+xml' in kept
        assert re.search("<td>(1. Raft, 5 replicas|64 clients)</td><td>[0-9]", kept)


def edit(folder: Path | str, **fields: Any) -> None:
    records = ResultStore(folder)
    records.save(replace(next(records.results()), **fields))


@pytest.mark.parametrize("rounds", [1, 3])
def test_a_new_violation_is_a_regression_and_never_an_improvement(
    rounds: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before, after = run(tmp_path / "before", 1, rounds), run(tmp_path / "after", 4, rounds)
    edit(after, violation=Violation("linearizability", "A read returned an old value."))
    report = load(after).report(against=before)
    assert [(it.metric, it.before, it.after) for it in report.regressions()] == [
        ("violation", 0, 1)
    ]
    assert {it.verdict for it in report.changes[1:]} == {"not comparable"}
    assert "Regression: Raft has a new violation (not linearizable)" in report.summary.read_text()
    assert gate(after, before, "--tolerance", "1000") == 1
    assert "a new violation of safety" in capsys.readouterr().out


def test_a_known_or_repaired_violation_is_no_regression(tmp_path: Path) -> None:
    broken, repaired = run(tmp_path / "broken", 1), run(tmp_path / "repaired", 1)
    edit(broken, violation=Violation("linearizability", "A read returned an old value."))
    assert gate(broken, broken) == gate(repaired, broken) == 0


@pytest.mark.usefixtures("processes")
def test_a_violation_under_one_setting_does_not_excuse_another(tmp_path: Path) -> None:
    class Tuned(lab.Raft):
        shortcut = False

    def broken(name: str, values: set[bool]) -> Path:
        records = ResultStore(shutil.copytree(safe.path, tmp_path / name))
        for result in records.results():
            if result.case.parameters["shortcut"] in values:
                records.save(replace(result, violation=Violation("linearizability", "Stale.")))
        return records.path

    grid: dict[str, Any] = {"clients": 1, "rtt_ms": 20, "seconds": 0.1, "backend": "simulated"}
    safe = lab.sweep(Tuned, settings={"shortcut": [False, True]}, **grid, out=tmp_path / "safe")
    before, after = broken("before", {True}), broken("after", {False, True})
    (regression,) = load(after).report(against=before).regressions()
    assert (regression.metric, regression.parameters["shortcut"]) == ("violation", False)
    assert gate(before, before) == 0


@pytest.mark.usefixtures("processes")
def test_a_corrected_measure_is_not_compared_with_an_old_one(tmp_path: Path) -> None:
    grid: dict[str, Any] = {"clients": 1, "rtt_ms": [10, 20], "seconds": 0.2}
    after = lab.sweep(**grid, backend="simulated", out=tmp_path / "after")
    records = ResultStore(shutil.copytree(after.path, tmp_path / "before"))
    for result in records.results():
        old = (
            replace(it, method=0, figures={**it.figures, "messages_per_commit": 1})
            for it in result.rounds
        )
        records.save(replace(result, rounds=tuple(old)))
    report = after.report(against=records.path)
    verdicts = {it.metric: (it.verdict, it.percent) for it in report.changes}
    assert verdicts["messages_per_commit"] == ("not comparable", None)
    assert verdicts["p50_ms"] == ("within the noise", 0)
    assert report.regressions() == [] and CORRECTED in report.summary.read_text()
    latency, messages = highlights(read(after.path), read(records.path)).pictures
    assert "earlier run" in latency.svg and "earlier run" not in messages.svg
