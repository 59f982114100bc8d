"""The guide and the reference of grids."""

import re
import tomllib
from pathlib import Path

import pytest

from raycons.lab import load
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.runner import missing_rounds
from raycons.lab.grids.axes import AXES
from raycons.lab.grids.planning import OPTIONS, plan_grid
from tests.docs.pages import quoted, read, rows
from tests.lab.grids.protocols import EXAMPLES
from tests.lab.report.suites import fill_plan

GUIDE, REFERENCE = read("docs/guides/compare-protocols.md"), read("docs/reference/grids.md")
MEASURE, ANALYZE, SIMULATE, REGIONS, REDRAW, COMPARE, SEARCH, TOML = re.findall(
    r"```(?:python|toml)\n(.*?)```", GUIDE, re.DOTALL
)


def test_the_reference_lists_all_arguments() -> None:
    assert [quoted(row[0])[0] for row in rows(REFERENCE, "parameter")] == [*AXES]
    assert [quoted(row[0])[0] for row in rows(REFERENCE, "option")] == [*OPTIONS, "out"]


def test_the_analysis_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    fill_plan(tmp_path / "results", plan_grid(tomllib.loads(TOML)))
    exec(f"import raycons\n{ANALYZE}", {})


def test_the_comparison_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for folder in "before", "after":
        fill_plan(tmp_path / folder, plan_grid({}))
    exec(f"import raycons\n{COMPARE}", {})


@pytest.mark.usefixtures("processes")
def test_the_simulation_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    exec(f"import raycons\n{SIMULATE.replace('trials=10', 'trials=1, rounds=1')}", {})
    assert "Failover after a pause against replicas" in Path("sizes.html").read_text()


@pytest.mark.usefixtures("processes")
def test_the_regions_are_compared(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(EXAMPLES)
    short = REGIONS.replace("backend=", "clients=3, seconds=0.5, rounds=1, backend=")
    exec(f"import raycons\n{short}{REDRAW}", {})
    assert "p99 latency by location" in Path("regions.html").read_text()
    assert all(name in Path("p90.svg").read_text() for name in ("tokyo", "raft", "Leaderless"))


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.usefixtures("ray_session")
def test_the_guide_measures_the_grid_of_its_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    exec(MEASURE + ANALYZE + SEARCH, {})
    assert load("results").failures == []
    assert not missing_rounds(plan_grid(tomllib.loads(TOML)), ResultStore("results"))
