"""The report of a grid names its axes, says what differs, and offers its charts as files."""

import base64
import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from raycons.lab.grids.planning import plan_grid
from raycons.lab.report.analysis.differences import APART, differences
from raycons.lab.report.loading import read
from tests.charts.test_saving import assert_is_plain
from tests.lab.report.models import Model, fill_with
from tests.lab.report.suites import fill_plan
from tests.lab.report.test_report import written


@pytest.fixture(scope="module")
def grid(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("grid") / "run"
    fill_plan(path, plan_grid({"rtt_ms": [0, 20], "clients": [1, 8]}))
    return path


def test_a_report_opens_with_its_axes(grid: Path) -> None:
    for text in written(grid):
        top = text[: text.index("Comparison")]
        assert "clients: 1, 8" in top and "added round-trip time: 0 ms, 20 ms" in top
        assert "protocol" not in top
        assert "clients 1 → 8" in text


@pytest.mark.parametrize(
    ("rounds", "small", "large"),
    [
        (3, "Within the noise", "Exceeds the noise"),
        (1, *["Noise unknown, with fewer than 3 rounds"] * 2),
    ],
)
def test_a_report_has_the_size_of_each_difference_and_its_noise(
    grid: Path, rounds: int, small: str, large: str
) -> None:
    reading = read(grid)
    for place, result in enumerate(reading.results):
        given = result.case.parameters
        rate = (50 if given["rtt_ms"] else 100) * (1.1 if given["clients"] == 8 else 1)
        noise = (1, 0.9, 1.1) if given["clients"] == 8 else (1, 1.1, 0.9)
        taken = [
            replace(one, figures={"operations_per_second": rate * factor})
            for one, factor in zip(result.rounds[:rounds], noise, strict=False)
        ]
        reading.results[place] = replace(result, rounds=taken)
    assert dict(differences(reading)) == {
        "clients 1 → 8": [f"{small}: throughput +10%."],
        "added round-trip time 0 ms → 20 ms": [f"{large}: throughput -50%."],
    }


def test_cases_that_were_added_later_get_no_verdict(tmp_path: Path) -> None:
    models = {"raft": Model(1000, 4), "multipaxos": Model(4000, 4), "caspaxos": Model(9000, 4)}
    for protocols in ["raft", "multipaxos"], [*models]:
        fill_with(tmp_path, plan_grid({"protocol": protocols}), models)
    together, later = (effects for _, effects in differences(read(tmp_path)))
    assert together[0].startswith("Exceeds the noise: throughput")
    assert [effect.partition(":")[0] for effect in later] == [APART]
    assert all(f"{APART}: throughput" in text for text in written(tmp_path))


def test_faults_and_rates_are_axes(tmp_path: Path) -> None:
    fill_plan(
        tmp_path, plan_grid({"fault": [None, "kill", "pause"], "rate": [10, 20], "rounds": 1})
    )
    found = dict(differences(read(tmp_path)))
    assert "failover" in found["fault kill → pause"][0]
    assert "p99 latency" in found["offered rate 10/s → 20/s"][0]


def test_each_chart_has_a_download(grid: Path) -> None:
    page = written(grid)[0]
    files = re.findall(r'download="[\w-]+\.svg"[^>]*base64,([^"]+)', page)
    assert len(files) == page.count("<figure>") > 3
    for content in files:
        assert_is_plain(base64.b64decode(content).decode())
