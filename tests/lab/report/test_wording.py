"""A report names regions, states its setup once, and stays readable for a large grid."""

import base64
import re
from pathlib import Path

import numpy as np
import pytest
from msgspec.structs import replace

from raycons.lab import load
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.grids.planning import plan_grid
from raycons.lab.report.analysis.labeling import labeled
from raycons.lab.report.content.overview import overview, swept
from raycons.lab.report.first_screen.highlights import highlights
from raycons.lab.report.loading import read
from raycons.util.formatting import format_number
from tests.lab.report.models import MATRIX
from tests.lab.report.suites import SuiteBuilder, fill_plan
from tests.lab.report.test_report import written

BOTH = ["raft", "multipaxos"]
REGIONS = {"ohio": {"paris": 90, "tokyo": 130}, "paris": {"tokyo": 220}}


def measured(folder: Path, labels: tuple[str, ...] | None = None, **grid: object) -> Path:
    plan = plan_grid({"protocol": BOTH, "rounds": 1} | grid)
    if labels is not None:
        cases = (replace(it, case=replace(it.case, labels=labels)) for it in plan.cases)
        plan = replace(plan, cases=tuple(cases))
    fill_plan(folder, plan)
    return folder


def readable(folder: Path, before: Path | None = None) -> list[str]:
    """The page without its downloads, and the summary."""
    return [re.sub(r"base64,[^\"]+", "", text) for text in written(folder, before)]


@pytest.mark.slow
def test_regions_keep_their_names_and_their_round_trips_are_one_table(tmp_path: Path) -> None:
    grid = {"rtt_ms": REGIONS, "leader": ["ohio", "tokyo"], "fault": [None, "pause"]}
    folder = measured(tmp_path / "run", ("ohio", "paris", "tokyo"), **grid)
    unnamed = measured(tmp_path / "of an earlier release", (), **grid)
    page, summary = readable(folder, unnamed)
    for text in page, summary:
        assert "Raft, leader tokyo" in text and "leader ohio → tokyo" in text
        assert not re.search(r"leader:? \d|220\.0|no case in common", re.sub("<path.*?>", "", text))
    assert (
        summary.count("| paris | 90 |  | 220 |")
        == page.count("Added round-trip times in ms (")
        == 1
    )
    assert "| member 2 | 90 |  | 220 |" in readable(unnamed)[1]


def test_several_matrices_are_numbered(tmp_path: Path) -> None:
    summary = readable(measured(tmp_path / "run", rtt_ms=[0, MATRIX, REGIONS]))[1]
    assert "added round-trip time: 0 ms, table 1, table 2" in summary
    assert "times in ms, table 2" in summary and "| Raft, added rtt table 2 |" in summary


@pytest.mark.slow
def test_the_setup_is_stated_once_and_in_each_download(tmp_path: Path) -> None:
    folder = measured(tmp_path / "run", replicas=[3, 5], fault=[None, "kill"])
    for text in readable(folder):
        assert text.count("value 64 B") == text.count("tcp") == text.count("Each round:") == 1
    for content in re.findall(r'\.svg"[^>]*base64,([^"]+)', written(folder)[0]):
        assert "tcp" in base64.b64decode(content).decode()


@pytest.mark.slow
def test_a_setting_that_varied_has_all_its_values(tmp_path: Path) -> None:
    grid = {"replicas": [3, 5, 7], "election_timeout_ms": [100, 200, 800], "fault": "pause"}
    for text in readable(measured(tmp_path / "run", **grid)):
        assert re.findall("a heartbeat every (.*?) ms", text) == ["30, 60 or 240"]


def test_separate_roles_do_not_vary_the_size_of_the_cluster(tmp_path: Path) -> None:
    folder = measured(tmp_path / "run", protocol="multipaxos", roles=[None, "2,3,2,0"])
    roles = "2 proposers, 3 acceptors, 2 replicas, 0 proxies"
    assert swept(labeled(read(folder))) == [f"separate roles: none; {roles}"]
    assert f"**separate roles none → {roles}**" in readable(folder)[1]


@pytest.mark.slow
def test_a_large_grid_has_a_panel_per_protocol_and_an_axis_across(tmp_path: Path) -> None:
    sizes, delays = [3, 5, 7], [10, 20, 50, 100]
    reading = labeled(read(measured(tmp_path, replicas=sizes, rtt_ms=delays)))
    raft, paxos, *_ = highlights(reading).pictures
    assert raft.title == "Raft: throughput against replicas"
    assert paxos.title == "MultiPaxos: throughput against replicas"
    assert [key.name for key in raft.legend] == [f"added rtt {ms} ms" for ms in delays]
    assert [key.name for key in paxos.legend] == [key.name for key in raft.legend] and not raft.note
    assert len({key.mark for key in (*raft.legend, *paxos.legend)}) == 2 * len(delays)
    table = overview(reading)[0].tables[1]
    assert table.caption.startswith("Median latency, ms")
    assert table.heads == ["case", *(key.name for key in raft.legend)]
    rows = load(tmp_path).to_pandas().set_index(["protocol", "replicas", "rtt_ms"])
    assert table.rows == [
        [f"{name}, {size} replicas"]
        + [format_number(rows.p50_ms[name.lower(), size, ms]) for ms in delays]
        for name in ("Raft", "MultiPaxos")
        for size in sizes
    ]


def test_defaults_are_named_beside_other_values_in_one_order(tmp_path: Path) -> None:
    folder = measured(tmp_path, protocol="raft", pre_vote=[True, False], jitter_ms=[0, 2], rtt_ms=9)
    assert {row[0] for row in overview(labeled(read(folder)))[0].tables[0].rows} == {
        f"pre-vote {vote}, jitter {ms} ms" for vote in ("on", "off") for ms in (0, 2)
    }


def test_panels_share_their_scale(tmp_path: Path) -> None:
    records = ResultStore(measured(tmp_path, replicas=[3, 5], clients=[1, 2]))
    first = next(records.results())
    taken = replace(first.rounds[0], figures={"operations_per_second": 9e4})
    records.save(replace(first, rounds=(taken,)))
    panels = highlights(read(tmp_path)).pictures[:2]
    raft, paxos = (re.findall(r'class="end"[^>]*>(\w+)', it.svg) for it in panels)
    assert raft == paxos and raft[-1] == "100k"


@pytest.mark.parametrize("with_earlier_run", [False, True])
def test_long_times_are_in_seconds(with_earlier_run: bool, tmp_path: Path) -> None:
    maker = SuiteBuilder(tmp_path / "run")
    for subject, time_ms in ("raycons, Raft", 1800), ("raycons, MultiPaxos", 300):
        figures = {
            "p50_ms": time_ms,
            "detection_ms": time_ms,
            "election_ms": 5,
            "first_commit_ms": 5,
        }
        given = {"fault": "pause", "election_timeout_ms": 1500}
        maker.case("election", subject, given, figures, np.full(4, time_ms / 1e3))
    for text in readable(tmp_path / "run", tmp_path / "run" if with_earlier_run else None):
        assert "1.8 s" in text and "300 ms" in text and "election timeout 1.5 s" in text
        assert not re.search(r"\b1,[578]\d\d\b|\b[\d.]+k\b", text)
