"""The opening of a report: the comparison, its statistics and its warnings."""

from pathlib import Path

import numpy as np
import pytest
from msgspec.structs import replace
from rich.console import Console

from raycons.cli.bench.suite_output import render_summary
from raycons.lab.bench.suite.elections.cases import election_case
from raycons.lab.bench.suite.nodes import node_use
from raycons.lab.bench.suite.plan import Plan
from raycons.lab.bench.suite.probes import Probe
from raycons.lab.bench.suite.profiles import plan_of
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.summary import summarize_suite
from raycons.lab.grids.planning import plan_grid
from raycons.lab.report.content.overview import overview
from raycons.lab.report.content.sections import sections
from raycons.lab.report.first_screen.headlines import headlines
from raycons.lab.report.loading import read
from raycons.util.formatting import format_number
from tests.lab.report.suites import IDLE_NODE, SuiteBuilder, fill_plan
from tests.lab.report.test_report import written


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(("profile", "sizes"), [("quick", [3]), ("full", [3, 5, 7])])
def test_a_profile_opens_with_all_four_forms(
    profile: str, sizes: list[int], tmp_path: Path
) -> None:
    fill_plan(
        tmp_path / "run", replace(plan_of(profile).only(["throughput", "election"]), rounds=1)
    )
    (table,) = overview(read(tmp_path / "run"))[0].tables
    rows = {name: cells for name, *cells in table.rows}
    for size in sizes:
        assert all(rows[f"MultiPaxos, 2 proposers, {size} acceptors, 3 replicas, 2 proxies"])
        for protocol in ("Raft", "MultiPaxos", "CASPaxos"):
            assert all(rows[f"{protocol}, {size} replicas"])
    assert {"operations/s", "failover after a kill, ms", "messages per commit"} < {*table.heads}
    assert ("etcd, 3 replicas" in rows) == (profile == "full")
    assert "64 clients" in table.caption
    for text in written(tmp_path / "run"):
        assert text.index("Comparison") < text.index("Differences")


@pytest.mark.parametrize(("rounds", "percentiles"), [(3, []), (5, ["p90"])])
def test_a_failover_has_one_median_and_no_percentile_of_few_trials(
    rounds: int, percentiles: list[str], tmp_path: Path
) -> None:
    fill_plan(
        tmp_path, Plan(profile="grid", cases=(election_case("kill", trials=2),), rounds=rounds)
    )
    records, reading = ResultStore(tmp_path), read(tmp_path)
    median = round(1e3 * float(np.median([*records.samples("election-kill").values()])), 1)
    pooled, figures = sections(reading)[0].tables
    shown = (
        headlines(reading.results)[0].figure,
        overview(reading)[0].tables[0].rows[0][1],
        pooled.rows[0][2],
        figures.rows[0][2],
    )
    assert {text.split()[0] for text in shown} == {format_number(median)}
    assert summarize_suite(records).cases[0].figures["p50_ms"].median == median
    assert [head for head in (*pooled.heads, *figures.heads) if "p9" in head] == percentiles


def test_a_load_has_the_percentiles_that_its_samples_allow(tmp_path: Path) -> None:
    fill_plan(tmp_path, plan_grid({}))
    (result,) = read(tmp_path).results
    assert result.values("p99_ms")
    assert not result.values("p999_ms")


@pytest.mark.parametrize(
    ("node", "warnings"),
    [({}, []), ({"cores": 2}, ["shared 2 cores"]), ({"other_load_percent": 40}, ["Other load"])],
)
def test_distortions_are_named_at_the_top(
    node: dict[str, int], warnings: list[str], tmp_path: Path
) -> None:
    fill_plan(tmp_path / "run", plan_grid({}), replace(IDLE_NODE, **node))
    for text in written(tmp_path / "run"):
        top, _, rest = text.partition("Comparison")
        assert [one for one in ("shared 2 cores", "Other load") if one in top] == warnings
        assert ("Warning" in top) == ("Other load" in warnings)
        assert IDLE_NODE.host in rest


@pytest.mark.parametrize("rounds", [1, 2])
def test_the_terminal_lists_failovers_separately(rounds: int, tmp_path: Path) -> None:
    fill_plan(tmp_path, plan_grid({"fault": [None, "kill"], "rounds": rounds}))
    console = Console(width=200, record=True)
    console.print(render_summary(summarize_suite(ResultStore(tmp_path))))
    loads, failovers = console.export_text().split("failover p50 ms")
    assert "kill-" in failovers and "kill-" not in loads
    rows = [line.split("│")[2:-1] for line in failovers.splitlines() if "kill-" in line]
    assert all(cell.strip()[:1].isdigit() for p50, longest in rows for cell in (p50, longest))
    assert (" to " in loads) == (" to " in failovers) == (rounds > 1)


def test_members_of_another_node_on_the_same_cores_are_no_other_load() -> None:
    member = Probe(True, "a", "host", "kernel", (0, 1), quota=2, at_s=0, own_s=0, busy_s=0)
    client = member._replace(is_member=False, node="c", kernel="other")
    before = [member, member._replace(node="b"), client]
    uses = node_use(before, [one._replace(at_s=1, own_s=0.5, busy_s=1) for one in before])
    assert [(use.members, use.processes, use.other_load_percent) for use in uses] == [
        (1, 2, 0), (1, 2, 0), (0, 1, 25),
    ]  # fmt: skip


def test_a_stored_refusal_code_becomes_a_sentence(tmp_path: Path) -> None:
    maker = SuiteBuilder(tmp_path / "run")
    maker.case("election", "raycons, Raft", {"fault": "transfer"}, {}, problem="change-in-progress")
    for text in written(tmp_path / "run"):
        assert "change-in-progress" not in text
        assert "the leader refused to hand over leadership" in text
