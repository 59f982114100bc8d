"""The report of a grid begins with each measure against each numeric axis."""

import re
from pathlib import Path

import pytest

from raycons.lab import load
from raycons.lab.grids.planning import plan_grid
from raycons.lab.report.analysis.regressions import EarlierRun
from raycons.lab.report.content.trends import trends
from raycons.lab.report.first_screen.highlights import highlights
from raycons.lab.report.loading import LoadedSuite, read
from tests.lab.report.models import MATRIX
from tests.lab.report.suites import fill_plan
from tests.lab.report.test_report import written

BOTH = ["raft", "multipaxos"]


def measured(folder: Path, **grid: object) -> LoadedSuite:
    fill_plan(folder, plan_grid({"protocol": "multipaxos", "rounds": 1} | grid))
    return read(folder)


def test_failover_is_plotted_by_size_with_a_line_per_protocol(tmp_path: Path) -> None:
    reading = measured(tmp_path, protocol=BOTH, replicas=[7, 3, 5], fault="pause")
    first = highlights(reading).pictures[0]
    assert first.title == "Failover after a pause against replicas"
    assert [entry.name for entry in first.legend] == ["Raft", "MultiPaxos"]
    assert re.findall(r'class="middle"[^>]*>(\w+)', first.svg) == ["3", "5", "7"]
    [trend] = trends(reading, EarlierRun(None, reading))
    samples = load(tmp_path).samples().query("protocol == 'raft'")
    for point in trend.lines[0][1]:
        quartiles = samples[samples.replicas == point.x].failover_ms.quantile([0.25, 0.5, 0.75])
        assert [point.low, point.y, point.high] == pytest.approx([*quartiles], abs=0.06)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("grid", "axes"),
    [
        ({"clients": [1, 8], "rtt_ms": [0, 20]}, ["clients", "added round-trip time"]),
        ({"read_share": [0, 0.5, 1]}, ["read share"]),
        ({"roles": ["1,3,1,1", "1,5,1,1", "2,3,1,1"]}, ["proposers", "acceptors"]),
        ({"roles": [None, "2,3,2", "3,5,2"]}, ["proposers", "acceptors"]),
        ({"roles": ["2,3,2,0", "2,5,2,1", "3,7,2,2"]}, ["proxies", "acceptors"]),
        ({"rtt_ms": [MATRIX, [[5] * 5] * 5]}, ["replicas"]),
        ({"processes": [2, 4], "connections": 2}, ["processes"]),
        ({"rate": "auto", "replicas": [3, 5]}, ["replicas"]),
        ({"leader": [1, 2], "transport": ["tcp", "actor"]}, []),
    ],
)
def test_each_numeric_axis_has_charts(
    grid: dict[str, object], axes: list[str], tmp_path: Path
) -> None:
    titles = [picture.title for picture in highlights(measured(tmp_path, **grid)).pictures]
    assert [title for title in titles if not title.endswith("against throughput")] == [
        f"{measure} against {axis}" for axis in axes for measure in ("Throughput", "Median latency")
    ]


@pytest.mark.slow
def test_a_large_grid_holds_the_other_axes_at_their_first_values(tmp_path: Path) -> None:
    reading = measured(tmp_path, protocol=BOTH, replicas=[3, 5], clients=range(2, 11))
    first = highlights(reading).pictures[0]
    assert [entry.name for entry in first.legend] == ["Raft", "MultiPaxos"]
    assert "2 clients" in first.note


def test_roles_are_spelled_out(tmp_path: Path) -> None:
    measured(tmp_path / "run", roles=["1,3,1,1", "1,5,1,1"])
    for text in written(tmp_path / "run"):
        assert "1,3,1,1" not in text
        assert "separate roles: 3 acceptors, 5 acceptors" in text
        assert "1 proposer, 1 replica, 1 proxy" in text
