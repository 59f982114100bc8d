"""The ranking and the first screen of a report, for folders with made-up latencies."""

import html
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from msgspec.structs import replace

from raycons.lab import Results, load
from raycons.lab.bench.measures import latency_measures
from raycons.lab.bench.suite.records import (
    GRID,
    NO_QUORUM,
    OPERATION,
    Case,
    Result,
    ResultStore,
    Round,
    Suite,
    Violation,
    case_digest,
)
from raycons.lab.grids.planning import plan_grid
from raycons.lab.report.analysis.labeling import labeled
from raycons.lab.report.elements.formatting import format_parameter
from raycons.lab.report.first_screen.best_setups import answers
from raycons.lab.report.loading import read
from tests.lab.report.models import Model, fill_with
from tests.lab.report.suites import ENVIRONMENT

pytestmark = pytest.mark.slow
PLACES = ("ohio", "paris", "tokyo")


class Folder:
    """A simulated grid with one client in each place, and a budget of 300 ms."""

    def __init__(self, path: Path) -> None:
        self.records, self.planned = ResultStore(path), dict[str, int]()

    def add(
        self,
        protocol: str,
        *rounds: Sequence[float],
        seconds: float = 100,
        result: Mapping[str, Any] = {},
        figures: Mapping[str, float] = {},
        new_leaders: Sequence[int] = (),
        **parameters: Any,
    ) -> str:
        """Each round has the latency of each place in ms; 0 means that it got no answers."""
        given = {"protocol": protocol, "replicas": 3, "clients": 3, "leader": 1, **parameters}
        name = f"simulated-load-{case_digest(given)}"
        case = Case(
            name=name, family="throughput", subject=protocol, labels=PLACES, locations=PLACES,
            parameters={"backend": "simulated", **given}, max_p99_ms=300,
        )  # fmt: skip
        self.planned[name] = max(len(rounds), 1)
        suite = Suite(
            profile=GRID, started="2026-12-18T00:00:00Z", environment=ENVIRONMENT, cases={}
        )
        self.records.begin(replace(suite, cases={"throughput": self.planned}))
        saved = Result(case=case, **result)
        self.records.save(saved)
        for number, times_ms in enumerate(rounds):
            parts = [np.full(ms and int(1e3 * seconds / ms), ms / 1e3) for ms in times_ms]
            samples = np.concatenate(parts)
            operations = np.zeros(len(samples), OPERATION)
            operations["location"] = np.repeat(range(3), [*map(len, parts)])
            rates = {"operations_per_second": len(samples) / seconds, "messages_per_commit": 4}
            taken = Round(
                at_s=0,
                figures={**rates, **latency_measures(samples), **figures},
                leader=given["leader"],
                new_leader=new_leaders[number] if new_leaders else None,
                by_location={
                    place: {"operations": len(part), **latency_measures(part)}
                    for place, part in zip(PLACES, parts, strict=True)
                    if len(part)
                },
            )
            saved = replace(saved, rounds=(*saved.rounds, taken))
            self.records.save(saved, samples, operations)
        return name

    @property
    def results(self) -> Results:
        return load(self.records.path)

    @property
    def page(self) -> str:
        """Without the downloads."""
        page = self.results.report().page.read_text()
        return html.unescape(re.sub(r'href="data:[^"]*"', "", page))


@pytest.fixture
def folder(tmp_path: Path) -> Folder:
    return Folder(tmp_path)


def test_the_worst_location_after_the_worst_loss_decides(folder: Folder) -> None:
    folder.add("Raft", [50, 100, 150])
    folder.add("Raft", [200, 250, 320], down="paris")
    folder.add("Raft", [90, 100, 200], leader=2)
    folder.add("Raft", [280, 100, 200], leader=2, down="paris", new_leaders=[3])
    folder.add("Mine", [90, 100, 200])
    folder.add("Mine", [90, 400, 200], down="paris")
    ranking = folder.results.ranking()
    assert ranking.drop(columns=["new_leader", "problem"]).to_numpy().tolist() == [
        [1, "Raft", "paris", 280, True, "ohio", "paris", 200],
        [2, "Raft", "ohio", 320, False, "tokyo", "paris", 150],
        [3, "Mine", "ohio", 400, False, "paris", "paris", 200],
    ]
    assert ranking.new_leader[0] == "tokyo" and ranking.new_leader[1:].isna().all()
    [(sentence, table, picture, _)] = answers(labeled(read(folder.records.path)))
    assert sentence == (
        "The best setup is Raft, leader paris: its worst p99 is 280 ms at ohio when paris is down"
        " and tokyo leads, within the budget of 300 ms (1 of 3 setups hold it)."
    )
    assert [row[:3] for row in table.rows[1:]] == [
        ["2. Raft, leader ohio", "320 ms", "over"],
        ["3. Mine, leader ohio", "400 ms", "over"],
    ]
    assert [key.name for key in picture.legend] == ["Raft, leader paris", "Mine, leader ohio"]
    assert "Mine, leader ohio: ohio 90 ms, paris 400 ms, tokyo 200 ms" in picture.svg
    assert "budget: 300 ms" in picture.svg
    page = folder.page
    assert page.index(sentence) < page.index("<table") < page.index(picture.svg[:200])
    assert page.index("<figure") < page.index('id="highlights"')
    assert sentence in folder.results.report().summary.read_text()


@pytest.mark.parametrize(
    ("rounds", "flaw", "problem"),
    [
        ([], {"result": {"problem": "it broke"}}, "failed"),
        ([], {"result": {"problem": "lost", "outcome": NO_QUORUM, "absent": True}}, "no quorum"),
        ([[10, 10, 10]], {"result": {"problem": "the second round broke"}}, "failed"),
        ([[10, 10, 0]], {}, "no answers at tokyo"),
        ([[10, 10, 10]], {"figures": {"unanswered": 1}}, "operations failed or got no response"),
        ([[10, 10, 10]], {"seconds": 0.2}, "too few samples"),
    ],
)
def test_a_setup_with_a_flawed_case_never_wins(
    folder: Folder, rounds: list[list[float]], flaw: dict[str, Any], problem: str
) -> None:
    folder.add("Fast", [10, 10, 10], seconds=1)
    folder.add("Fast", *rounds, down="ohio", **flaw)
    folder.add("Slow", [500, 500, 500])
    slow, fast = folder.results.ranking().itertuples()
    assert (slow.protocol, slow.rank) == ("Slow", 1)
    assert (fast.problem, fast.worst_down, fast.within_budget) == (problem, "ohio", False)
    assert np.isnan(fast.worst_p99_ms) and folder.results.ranking()["rank"].isna()[1]
    assert f"not ranked: {problem} when ohio is down" in folder.page
    assert "so no setup is within the budget of 300 ms" in folder.page


def test_an_unsafe_or_unfinished_setup_never_wins(folder: Folder) -> None:
    folder.add("Unsafe", [50] * 3, result={"violation": Violation("linearizability", "stale")})
    folder.add("Stopped", [60] * 3)
    folder.records.remove(folder.add("Stopped", [60] * 3, down="tokyo"))
    folder.planned[folder.add("Short", [70] * 3)] = 2
    folder.add("Slow", [200] * 3)
    ranking = folder.results.ranking()
    assert ranking.protocol.tolist() == ["Slow", "Unsafe", "Stopped", "Short"]
    assert ranking.problem[1:].tolist() == ["not linearizable", "unfinished", "unfinished"]
    assert ranking.within_budget.tolist() == [True, False, False, False]
    assert "(not linearizable): not linearizable" not in re.sub("<.*?>", "", folder.page)


def test_an_interrupted_sweep_does_not_rule_out_the_setups_that_are_missing(folder: Folder) -> None:
    folder.records.remove(folder.add("Fast", [50] * 3))
    folder.add("Slow", [400] * 3)
    folder.add("Slower", [500] * 3)
    sentence = "The best setup so far is Slow: its worst p99 is 400 ms at ohio, over the budget"
    assert sentence in folder.page


def test_setups_within_the_noise_tie(folder: Folder) -> None:
    folder.add("A", [200] * 3, [180] * 3, [220] * 3)
    folder.add("B", [210] * 3, [211] * 3, [212] * 3)
    folder.add("C", [280] * 3)
    folder.add("D", [281] * 3)
    folder.add("E", [290] * 3)
    assert folder.results.ranking()["rank"].tolist() == [1, 1, 3, 3, 5]
    assert "The best setup is A (tied with 1 other):" in folder.page


def test_in_a_tie_the_setup_that_is_faster_with_nothing_down_comes_first(folder: Folder) -> None:
    for name, intact_ms, worst_ms in ("A", 200, 298), ("B", 150, 299), ("C", 100, 300.5):
        folder.add(name, [intact_ms] * 3)
        folder.add(name, [worst_ms] * 3, down="ohio")
    ranking = folder.results.ranking()
    assert ranking.protocol.tolist() == ["B", "A", "C"] and {*ranking["rank"]} == {1}


def test_the_worst_round_counts_if_chance_chose_the_new_leader(folder: Folder) -> None:
    folder.add("Raft", [100] * 3, [400] * 3, [100] * 3, down="ohio", new_leaders=[2, 3, 2])
    [row] = folder.results.ranking().itertuples()
    assert (row.worst_p99_ms, row.new_leader) == (400, "tokyo")


def test_a_single_setup_is_still_held_against_its_budget(folder: Folder) -> None:
    folder.add("Raft", [100] * 3)
    folder.add("Raft", [100, 100, 320], down="ohio")
    assert (
        "The only setup is Raft: its worst p99 is 320 ms at tokyo when ohio is down, over the"
        " budget of 300 ms."
    ) in folder.page


def test_workloads_are_ranked_apart(folder: Folder) -> None:
    for conflicts, ms in (0, 100), (1, 400):
        folder.add("Raft", [200] * 3, conflicts=conflicts)
        folder.add("Mine", [ms] * 3, conflicts=conflicts)
    rows = folder.results.ranking()[["conflicts", "rank", "protocol"]].to_numpy().tolist()
    assert rows == [[0, 1, "Mine"], [0, 2, "Raft"], [1, 1, "Raft"], [1, 2, "Mine"]]
    assert re.findall(r"best setup for (.*?) is (\w+)", folder.page) == [
        ("0 % conflicts", "Mine"),
        ("100 % conflicts", "Raft"),
    ]


@pytest.mark.parametrize("load_", [{}, {"rate": "auto"}, {"rate": "auto", "max_p99_ms": 500}])
def test_a_sweep_of_throughput_ranks_by_it_and_has_the_failover(
    tmp_path: Path, load_: dict[str, Any]
) -> None:
    grid = {"protocol": ["raft", "multipaxos"], "fault": [None, "kill"], **load_}
    fill_with(tmp_path, plan_grid(grid), {"raft": Model(2000, 1), "multipaxos": Model(8000, 9)})
    ranking = load(tmp_path).ranking()
    assert ranking.protocol.tolist() == ["multipaxos", "raft"] and "within_budget" not in ranking
    assert ranking.operations_per_second[0] > 3 * ranking.operations_per_second[1]
    assert ranking.failover_ms.between(20, 80).all()
    summary = load(tmp_path).report().summary.read_text()
    assert "The best setup is MultiPaxos: its throughput is" in summary
    caption = ": failover times over the trials of all rounds, other values the median"
    assert re.search(f"By protocol.*{caption}", summary) and f"Results{caption}" in summary


def test_six_charts_are_open_and_each_by_location_has_every_protocol(folder: Folder) -> None:
    names = [f"Protocol{number}" for number in range(9)]
    for name in names:
        for conflicts, leader in np.ndindex(2, 2):
            folder.add(name, [100, 150, 200 + leader], conflicts=conflicts, leader=leader + 1)
    page = folder.page
    figures = re.findall("<figure.*?</figure>", page)
    by_location = [figure for figure in figures if "latency by location" in figure]
    assert len(by_location) == 6 and all(name in it for it in by_location for name in names)
    is_open, open_charts = [], 0
    for tag in re.findall("<details[^>]*>|</details>|<figure", page):
        if tag == "<figure":
            open_charts += all(is_open)
        else:
            is_open = is_open[:-1] if tag == "</details>" else [*is_open, " open" in tag]
    assert open_charts == 6 < len(figures)


def test_the_page_weights_locations_by_clients_and_leads_with_the_worst(folder: Folder) -> None:
    folder.add("Raft", [11, 300, 605])
    summary = folder.results.report().summary.read_text()
    assert "**605 ms** median latency at tokyo, the slowest location" in summary
    assert re.search(r"\| Raft \| 300 \| 605 \|", summary)
    assert folder.results.to_pandas().p50_ms[0] == 11
    [curve] = re.findall(r'Distribution of latencies\. .*?class="line" d="([^"]*)', folder.page)
    points = np.array(re.findall(r"([\d.]+) ([\d.]+)", curve), float)
    heights = [np.ptp(points[points[:, 0] == x, 1]) for x in np.unique(points[:, 0])]
    assert heights == pytest.approx([heights[0]] * 3, rel=0.06)


def test_the_page_says_which_p99_is_missing_and_why(folder: Folder) -> None:
    for conflicts in 0, 1:
        folder.add("Raft", [200] * 3, seconds=2, conflicts=conflicts)
        folder.add("Mine", [20] * 3, seconds=2, conflicts=conflicts)
    page = folder.page
    assert "p99 is missing in 2 of 4 cases (Raft), because a round finished fewer than 100" in page
    [trend] = re.findall("<h3>p99 latency against conflict share</h3>(.*?)</figcaption>", page)
    assert "Raft: too few samples." in trend and ">too few samples</td>" in page


@pytest.mark.parametrize(
    ("name", "values"),
    [("rtt_ms", (100.0, 100.4)), ("value_bytes", (1024, 1025)), ("sync_ms", (1000.0, 1000.001))],
)
def test_labels_tell_close_values_apart(name: str, values: tuple[float, float]) -> None:
    assert len({format_parameter(name, value) for value in values}) == 2
