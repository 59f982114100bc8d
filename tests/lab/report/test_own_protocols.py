"""How a report shows a user's protocol that is wrong, stuck, or lacks an axis."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace
from rich.console import Console

from raycons.cli import main
from raycons.cli.bench.suite_output import render_summary
from raycons.lab import Figure, Raft, load, sweep
from raycons.lab.bench.suite.records import NEVER_RECOVERED, ResultStore, Violation
from raycons.lab.bench.suite.summary import summarize_suite
from raycons.lab.grids.planning import plan_grid
from raycons.lab.report.analysis.differences import differences
from raycons.lab.report.analysis.labeling import labeled
from raycons.lab.report.content.conditions import NODE_THROUGHPUT
from raycons.lab.report.content.overview import overview, swept
from raycons.lab.report.loading import read
from tests.lab.grids.protocols import StaleReads, WriteOnly
from tests.lab.report.suites import fill_plan
from tests.lab.report.test_wording import BOTH, REGIONS, readable

STALE = Violation(
    "linearizability", "A read returned an old value.\n  put 1  |--|\n  get 0       |--|"
)
LACKING = ("election_timeout_ms", "transport", "storage")


def with_chain(folder: Path, **grid: object) -> Path:
    """A grid on Raft and a `Node` called Chain."""
    plan = plan_grid({"protocol": BOTH, "fault": [None, "pause"], "rounds": 1} | grid)
    cases = {}
    for planned in plan.cases:
        case = planned.case
        if case.parameters["protocol"] == "multipaxos":
            given = {name: value for name, value in case.parameters.items() if name not in LACKING}
            case = replace(
                case,
                subject="raycons, Chain",
                parameters=given | {"protocol": "Chain"},
                is_node=True,
            )
        cases[case.identity] = replace(planned, case=case)
    fill_plan(folder, replace(plan, cases=tuple(cases.values())))
    return folder


def change_last(folder: Path, family: str, **fields: object) -> Path:
    records = ResultStore(folder)
    *_, result = (it for it in records.results() if it.case.is_node and it.case.family == family)
    records.save(replace(result, **fields))
    return folder


def get_stuck(folder: Path, family: str = "election", outcome: str = NEVER_RECOVERED) -> Path:
    return change_last(folder, family, rounds=(), absent=True, outcome=outcome, problem="For 9 s.")


def terminal(folder: Path) -> str:
    console = Console(width=200, record=True)
    console.print(render_summary(summarize_suite(ResultStore(folder))))
    return console.export_text()


@pytest.mark.slow
@pytest.mark.parametrize(
    "grid", [{"leader": [1, 2]}, {"replicas": [3, 5, 7], "clients": [1, 2, 3]}]
)
def test_one_wrong_round_marks_all_numbers_of_its_protocol(
    grid: dict[str, object], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = change_last(with_chain(tmp_path / "run", **grid), "election", violation=STALE)
    for text in readable(folder):
        text = re.sub("</?span[^>]*>", "", text)
        assert (
            text.index("an old value") < text.index("  get 0       |--|") < text.index("Highlights")
        )
        assert re.findall(r"\w+ Chain(?! \(not linearizable\))|\WChain,", text) == []
        assert "Raft (not" not in text
    changes = [change for change, _ in differences(labeled(read(folder)))]
    assert changes[1].count("→") == 1 and f"{changes[1]}, for Chain (not linearizable)" in changes
    assert "Chain (not linearizable)" in load(folder)._repr_html_().partition("raycons-excerpt")[2]
    table = load(folder).to_pandas().pivot_table("p50_ms", "replicas", "system")
    assert ">raycons, Chain (not linearizable)<" in Figure("", "", "", table).svg()
    assert "raycons, Chain" not in {*load(folder).samples().system}
    rows = [row for row in terminal(folder).splitlines() if row.startswith("│")]
    assert all(("(not linearizable)" in row) == ("multipaxos" in row) for row in rows)
    assert main.run(["report", str(folder)]) == 0
    assert STALE.explanation in capsys.readouterr().err
    assert "In the earlier run, Chain (not" in readable(with_chain(tmp_path / "fixed"), folder)[1]


def test_a_protocol_that_never_recovers_says_so_instead_of_a_number(tmp_path: Path) -> None:
    folder = get_stuck(with_chain(tmp_path / "run", replicas=[3, 5]))
    page, summary = readable(folder)
    (table,) = overview(labeled(read(folder)))[0].tables
    assert table.rows[-1][table.heads.index("failover after a pause, ms")] == NEVER_RECOVERED
    assert "**never recovered** after a pause, in 1 of 2 cases" in summary
    assert re.search(r'class="missing"[^>]*>never recovered', page)  # instead of a bar
    assert "Chain, 5 replicas: never recovered." in page  # above the lines
    assert "Not compared: failover after a pause (Chain: never recovered)" in summary
    assert "All 8 planned cases were measured." in summary and "For 9 s." in summary
    assert "Some cases failed" not in page and not load(folder).failures
    assert "│ never recovered │" in re.sub(" +", " ", terminal(folder))


def test_a_protocol_without_any_numbers_keeps_its_card_and_its_row(tmp_path: Path) -> None:
    folder = get_stuck(with_chain(tmp_path / "run", fault=None), "throughput", "no such operation")
    summary = readable(folder)[1]
    assert "- Chain\n  - **no such operation** under load" in summary
    assert "| Chain | no such operation |" in summary


@pytest.mark.slow
def test_a_protocol_that_no_longer_recovers_is_a_regression(tmp_path: Path) -> None:
    before, after = (with_chain(tmp_path / name, rounds=3) for name in ("before", "after"))
    report = load(get_stuck(after)).report(against=before)
    assert [(it.system, it.metric) for it in report.regressions()] == [
        ("raycons, Chain", "failover_ms")
    ]
    assert "have none now. Chain, pause: never recovered." in report.summary.read_text()


def test_the_settings_of_built_in_protocols_are_not_claimed_for_a_node(tmp_path: Path) -> None:
    folder = with_chain(tmp_path / "run", election_timeout_ms=[100, 200])
    reading = labeled(read(folder))
    assert swept(reading)[:-1] == ["protocol: Raft, Chain", "election timeout: 100 ms, 200 ms"]
    assert [change for change, _ in differences(reading)] == [
        "protocol Raft → Chain",
        "election timeout 100 ms → 200 ms",
    ]
    assert overview(reading)[0].tables[0].rows[-1][0] == "Chain"
    page, summary = readable(folder)
    assert "Only Raft: tcp, disk." in summary and "ms in the built-in protocols" in summary
    assert 'The axis "election timeout" does not apply to Chain.' in summary
    assert "This axis does not apply to Chain." in page


@pytest.mark.parametrize("backend", ["ray", "simulated"])
def test_only_a_throughput_on_ray_has_the_note_on_batching(backend: str, tmp_path: Path) -> None:
    for text in readable(with_chain(tmp_path / "run", backend=backend)):
        assert (NODE_THROUGHPUT in text) == (backend == "ray")


@pytest.mark.usefixtures("processes")
def test_a_protocol_that_was_not_checked_does_not_seem_to_have_passed(tmp_path: Path) -> None:
    class Mine(Raft):
        pass

    grid = {"clients": 1, "rtt_ms": 20, "rounds": 1, "seconds": 0.1, "backend": "simulated"}
    sweep(["raft", Mine, WriteOnly], **grid, out=tmp_path)
    for text in readable(tmp_path):
        assert "Some rounds of WriteOnly were not checked" in text
    records = ResultStore(tmp_path)
    for result in records.results():  # as on Ray
        records.save(replace(result, rounds=(replace(result.rounds[0], linearizable=None),)))
    for text in readable(tmp_path):
        assert "Some rounds of Mine and WriteOnly were not checked" in text


@pytest.mark.usefixtures("processes")
def test_the_report_of_a_real_sweep_has_regions_marks_and_outcomes(tmp_path: Path) -> None:
    with pytest.warns(UserWarning, match="StaleReads is not safe"):
        sweep(
            ["raft", StaleReads, WriteOnly], rtt_ms=REGIONS, leader="tokyo", read_share=0.5,
            clients=6, connections=None, rounds=1, backend="simulated", out=tmp_path / "run",
        )  # fmt: skip
    summary = readable(tmp_path / "run")[1]
    assert "leader tokyo" in summary and "| from | to ohio | to paris | to tokyo |" in summary
    assert "| StaleReads (not linearizable) |" in summary
    assert "| WriteOnly | no such operation |" in summary
