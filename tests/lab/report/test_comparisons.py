"""A report compares like with like, and says under which conditions it measured."""

import shutil
from pathlib import Path

import pytest
from rich.console import Console

from raycons.cli.bench.suite_output import render_summary
from raycons.lab import load
from raycons.lab.bench.suite.records import Case, Result, ResultStore, Round
from raycons.lab.bench.suite.summary import summarize_suite
from raycons.lab.grids.planning import plan_grid
from raycons.lab.report.analysis.differences import differences
from raycons.lab.report.analysis.regressions import changes
from raycons.lab.report.content.overview import overview
from raycons.lab.report.content.peers import ratios
from raycons.lab.report.content.sections import sections
from raycons.lab.report.loading import read
from raycons.lab.report.output.rows import round_rows
from tests.lab.report.models import MATRIX, Model, fill_with, sweep
from tests.lab.report.test_report import written

SLOW, FAST = Model(4000, 10), Model(8000, 8)  # at its own peak, FAST has the higher latency
# raycons 0.6.0 measured this grid, on a busy host.
OLD_SWEEP = Path(__file__).parents[2] / "compatibility" / "48d14663-sweep"
OLD_GRID = {
    "rate": [None, "auto"], "fault": [None, "kill"], "clients": 2, "value_bytes": 16384,
    "rounds": 1, "seconds": 0.3, "trials": 2,
}  # fmt: skip


def terminal(folder: Path) -> str:
    console = Console(width=200, record=True)
    console.print(render_summary(summarize_suite(ResultStore(folder))))
    return " ".join(console.export_text().split())


def judgements(before: Path, after: Path) -> dict[str, str]:
    found = changes(read(before).results, read(after).results)
    return {change.heading: change.judgement.value for change in found}


def test_a_run_that_is_faster_at_every_rate_is_not_worse(tmp_path: Path) -> None:
    before, after = (sweep(tmp_path / str(it.capacity), it, rate="auto") for it in (SLOW, FAST))
    assert judgements(before, after) == {
        "messages per commit, at 2,000/s": "within the noise",
        "operations/s": "better",
        **{f"{name}, ms, at 2,000/s": "better" for name in ("p50", "p99", "p99.9")},
        **{
            f"{whose}CPU per commit, µs, at 2,000/s": "within the noise"
            for whose in ("", "leader's ", "busiest member's ")
        },
    }
    assert "methods differ" not in written(after, before)[1]


def test_searches_without_a_common_rate_compare_only_throughput(tmp_path: Path) -> None:
    before = sweep(tmp_path / "before", Model(100, 10), rate="auto")
    after = sweep(tmp_path / "after", FAST, rate="auto")
    assert judgements(before, after) == {"operations/s": "better"}
    assert "no rate in common" in written(after, before)[1]


def test_all_tables_and_charts_of_a_grid_use_the_common_rate(tmp_path: Path) -> None:
    models = {"raft": SLOW, "multipaxos": FAST, "caspaxos": Model(100, 1)}
    fill_with(tmp_path, plan_grid({"protocol": [*models], "rate": "auto"}), models)
    reading = read(tmp_path)
    (comparison,), (rates,) = overview(reading), sections(reading)
    for part, head in (comparison, "median latency, ms"), (rates, "p50, ms"):
        (table,) = part.tables
        cells = [row[table.heads.index(head)] for row in table.rows]
        assert cells == ["20 at 2,000/s", "16 at 2,000/s", ""]
        assert "at 2,000/s" in " ".join(part.words)
    assert ["at 2,000/s" in it.note for it in comparison.pictures] == [False, True, True]
    faster, slower = (" ".join(effects) for _, effects in differences(reading))
    assert "median latency at 2,000/s -20%" in faster and "latency" not in slower
    assert "p50 ms at 2,000/s" in terminal(tmp_path) and "16 │ 8,000" in terminal(tmp_path)


def test_the_card_and_the_tables_agree_on_an_even_number_of_rounds(tmp_path: Path) -> None:
    for rounds, model in enumerate([SLOW, FAST], start=1):
        sweep(tmp_path, model, rate="auto", rounds=rounds)
    for text in *written(tmp_path), terminal(tmp_path):
        assert "4,000" in text and "6,000" not in text


def test_the_latency_of_a_search_is_not_compared_with_that_of_a_closed_loop(tmp_path: Path) -> None:
    ((_, effects),) = differences(read(sweep(tmp_path, SLOW, rate=[None, "auto"])))
    assert "throughput" in effects[0] and "latency" not in " ".join(effects)


def test_percentiles_are_lower_bounds_if_operations_were_dropped(tmp_path: Path) -> None:
    folder = sweep(tmp_path / "run", SLOW, rate=[1000, 9000])
    page, summary = written(folder)
    for text in page, summary, terminal(folder):
        assert "≥ 90" in text and "marks a lower bound" in text
        assert "≥ 10" not in text and "≥ 4,000" not in text
    assert "offered 9,000/s (lower bound)" in page and "(lower bound at 9k)" in page


@pytest.mark.parametrize(("ms_per_thousand", "judgement"), [(1, None), (20, "worse")])
def test_dropping_operations_does_not_improve_latency(
    ms_per_thousand: int, judgement: str | None, tmp_path: Path
) -> None:
    before = sweep(tmp_path / "before", SLOW, rate=2000)
    after = sweep(tmp_path / "after", Model(1000, ms_per_thousand), rate=2000)
    assert judgements(before, after).get("p99, ms") == judgement


@pytest.mark.parametrize("failed", [0, 1])
def test_a_lower_bound_is_no_speedup_over_a_peer(failed: int) -> None:
    def result(subject: str, **figures: float) -> Result:
        case = Case(name=subject, family="peer", subject=subject, parameters={}, durable="")
        taken = Round(at_s=0, figures={"operations_per_second": 100, **figures})
        return Result(case=case, settings={}, rounds=(taken,))

    results = result("raycons", p50_ms=1, failed=failed), result("etcd", p50_ms=2)
    assert [it.spread.median for it in ratios(results, "p50_ms")] == ([] if failed else [2])
    assert ratios(results, "operations_per_second")


def test_the_csv_has_the_figures_that_tables_omit(tmp_path: Path) -> None:
    reading = read(sweep(tmp_path, SLOW, rate=500))
    assert len(sections(reading)[0].tables[0].heads) == 7
    assert round_rows(reading.results)[0].keys() > reading.results[0].rounds[0].figures.keys()


def test_a_report_states_the_duration_the_keys_and_the_heartbeat(tmp_path: Path) -> None:
    for text in written(sweep(tmp_path / "run", SLOW, seconds=1.75, storage="memory")):
        assert "1.75 s of load, a warm-up of 0.5 s, 1,000 keys, a heartbeat every 60 ms." in text
        assert "Disk:" not in text


def test_the_leader_is_named_if_its_place_matters(tmp_path: Path) -> None:
    moving = SLOW._replace(leaders=(1, 3, 1))
    assert "| leader |" not in written(sweep(tmp_path / "uniform", moving, rtt_ms=10))[1]
    fixed = sweep(tmp_path / "fixed", SLOW, rtt_ms=MATRIX)
    assert "Raft (leader 1)" in written(fixed)[1]
    summary = written(sweep(tmp_path / "moving", moving, rtt_ms=MATRIX), fixed)[1]
    assert summary.count("| 1, 3, 1 |") == 2 and "The leaders differ" in summary
    assert [row["leader"] for row in round_rows(read(tmp_path / "moving").results)] == [1, 3, 1]


@pytest.mark.slow
@pytest.mark.filterwarnings("error::UserWarning")  # `load` warns of a file that it skips
def test_a_folder_of_0_6_0_is_reported_with_its_method(tmp_path: Path) -> None:
    old = load(shutil.copytree(OLD_SWEEP, tmp_path / "old"))
    assert old.to_pandas().sustained.any() and not old.to_pandas().confirmed.any()
    assert old.samples().failover_ms.count() == 2
    for text in written(old.path):
        assert "All 3 planned cases were measured" in text
        assert "in a short run, not confirmed" in text
    new = sweep(tmp_path / "new", SLOW, **OLD_GRID)
    for after, before, which in (new, old.path, "The earlier"), (old.path, new, "This"):
        for text in written(after, before):
            assert f"changes. {which} run used the method of raycons 0.6.0" in text
            assert text.index("The methods differ") < text.index("metrics common to both")


@pytest.mark.parametrize("roles", [None, "2,3,3"])
def test_separate_roles_add_the_cpu_time_of_single_members(
    tmp_path: Path, roles: str | None
) -> None:
    fill_with(tmp_path, plan_grid({"protocol": "multipaxos", "roles": roles}), {"multipaxos": SLOW})
    [section] = overview(read(tmp_path))
    for member in ("leader", "busiest member"):
        assert (f"{member}'s CPU per commit, µs" in str(section.tables)) == bool(roles)
