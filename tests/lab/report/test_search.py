"""A search for the best places, compared with the ranking that the round trips predict."""

import re
from collections.abc import Sequence
from itertools import combinations
from pathlib import Path
from typing import Any

import pytest

from raycons.lab import Results, load, sweep
from raycons.lab.bench.suite.records import ResultStore
from tests.browser import Browser, needs_browser
from tests.docs.pages import read

pytestmark = pytest.mark.usefixtures("processes")
RTT_MS = {
    "virginia": {"oregon": 65, "frankfurt": 90, "tokyo": 150, "singapore": 215},
    "oregon": {"frankfurt": 145, "tokyo": 100, "singapore": 165},
    "frankfurt": {"tokyo": 225, "singapore": 155},
    "tokyo": {"singapore": 70},
}
SEARCH, ON_RAY = re.findall(r"(?s)```python\n(.*?)```", read("docs/guides/choose-a-setup.md"))
CLIENTS = {"virginia": 5, "frankfurt": 2, "singapore": 1}


def search(protocols: list[str], members: Sequence[Sequence[str]], out: Path) -> Results:
    return sweep(
        protocols, rtt_ms=RTT_MS, members=members, leader="each", down=[None, "each"],
        locations=CLIENTS, max_p99_ms=300, backend="simulated", rounds=1, out=out,
    )  # fmt: skip


def rtt_ms(a: str, b: str) -> float:
    return RTT_MS.get(a, {}).get(b) or RTT_MS.get(b, {}).get(a, 0)


def predicted_ms(results: Results, setup: Any) -> float:
    """A write goes to the leader, which waits for its nearest follower that is still there."""
    cases = results.to_pandas().query("protocol == @setup.protocol")
    cases = cases[
        (cases.members == ", ".join(setup.members)) & (cases.leader_label == setup.leader)
    ]
    assert len(cases) == 4
    times_ms = []
    for case in cases.itertuples():
        leader = case.new_leader_label if case.down == setup.leader else setup.leader
        commit_ms = min(rtt_ms(leader, it) for it in {*setup.members} - {leader, case.down})
        times_ms += [rtt_ms(place, leader) + commit_ms for place in CLIENTS]
    return max(times_ms)


def check_ranking(results: Results) -> None:
    ranking = results.ranking()
    predicted = [predicted_ms(results, setup) for setup in ranking.itertuples()]
    assert ranking.worst_p99_ms.tolist() == pytest.approx(predicted, rel=0.03)
    assert predicted == sorted(predicted)
    assert ranking.within_budget.tolist() == [ms < 300 for ms in predicted]


@pytest.fixture(scope="module")
def small(tmp_path_factory: pytest.TempPathFactory, processes: None) -> Results:
    members = [["virginia", "oregon", "frankfurt"]]
    return search(["raft"], members, tmp_path_factory.mktemp("small"))


def test_the_ranking_matches_the_round_trips(small: Results) -> None:
    check_ranking(small)


@pytest.mark.long
def test_the_ranking_of_five_regions_matches_the_round_trips(tmp_path: Path) -> None:
    members = [*combinations([*RTT_MS, "singapore"], 3)]
    check_ranking(search(["raft", "multipaxos"], members, tmp_path))


def test_only_the_setup_of_a_case_that_has_not_run_is_unfinished(
    small: Results, tmp_path: Path
) -> None:
    best = small.ranking().leader[0]
    name = small.to_pandas().query("leader_label == @best and down == 'oregon'").case.item()
    ResultStore(small.path.copy(tmp_path / "copy")).remove(name)
    ranking = load(tmp_path / "copy").ranking()
    assert ranking.leader[2] == best and ranking.problem.dropna().tolist() == ["unfinished"]


def test_the_guide_searches(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    short = SEARCH.replace('"singapore"], 3))', '"singapore"], 3))[:1]').replace(
        'leader="each", ', ""
    )
    exec(short.replace('down=[None, "each"]', 'down="oregon"'), {})
    assert "within the budget of 400 ms" in Path("setups.html").read_text()


@pytest.mark.long
@pytest.mark.usefixtures("ray_session")
def test_the_guide_confirms_a_winner_on_ray(small: Results) -> None:
    workload = {"rtt_ms": RTT_MS, "locations": CLIENTS, "max_p99_ms": 400, "rounds": 1}
    names: dict[str, Any] = {"results": small, "workload": workload, "sweep": sweep}
    exec(ON_RAY, names)
    [row] = names["real"].ranking().itertuples()
    assert 0.99 < row.worst_p99_ms / predicted_ms(names["real"], row) < 2


FIRST_SCREEN = """
const box = (selector) => document.querySelector(selector).getBoundingClientRect();
return [
  ["p", "tbody tr", "figure"].map((it) => box(`#ranking ${it}`).bottom < innerHeight),
  document.documentElement.scrollWidth > innerWidth,
]"""


@needs_browser
def test_the_first_screen_has_the_answer(small: Results, tmp_path: Path) -> None:
    page = small.report().page
    with Browser(tmp_path) as browser:
        for width, has_chart in (1280, True), (390, False):
            browser.show_as(width, "light")
            browser.open(page)
            assert browser.run(FIRST_SCREEN) == [[True, True, has_chart], False]
