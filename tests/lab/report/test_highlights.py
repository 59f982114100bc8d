"""The first screen of a report."""

import re
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raycons.lab.bench.demo import comparison
from raycons.lab.bench.suite.plan import Plan
from raycons.lab.bench.suite.records import Hardware, ResultStore
from raycons.lab.grids.planning import plan_grid
from raycons.lab.report.analysis.searches import THROUGHPUT
from raycons.lab.report.first_screen.highlights import highlights
from raycons.lab.report.loading import read
from raycons.lab.report.output.rows import round_rows
from tests.lab.report.models import Model, fill_with, sweep
from tests.lab.report.suites import IDLE_NODE, fill, fill_plan
from tests.lab.report.test_report import written


def lines(folder: Path) -> list[str]:
    cards = highlights(read(folder)).cards
    return [line for card in cards for line in (card.name, *map(" ".join, card.figures))]


@pytest.mark.slow
def test_a_report_opens_with_one_headline_and_two_pictures(tmp_path: Path) -> None:
    grid = {"protocol": ["raft", "caspaxos"], "rate": "auto", "fault": [None, "kill"]}
    hardware = Hardware(processor="Graviton", memory_bytes=1 << 30, disk="xfs", sync_ms=1)
    fill_plan(tmp_path / "run", plan_grid(grid), replace(IDLE_NODE, hardware=hardware, rtt_ms=0.25))
    section = highlights(read(tmp_path / "run"))
    assert [card.name for card in section.cards] == ["Raft", "CASPaxos"]
    within, light, peak, failover = map(" ".join, section.cards[0].figures)
    assert within.startswith("4,000 writes/s with a p99 within 50 ms (rounds: 2,000 to 8,000)")
    assert light == "2 ms median latency at 250 writes/s"
    assert peak == (
        "4,000 writes/s confirmed for 10 s (rounds: 2,000 to 8,000), at a median of 2 ms and a p99"
        " of 2 ms, limited by a member's CPU"
    )
    assert failover.endswith(" ms median failover after a kill")
    titles = ["Median latency against throughput", "Distribution of failover times"]
    assert [picture.title for picture in section.pictures] == titles
    for text in written(tmp_path / "run"):
        assert text.index("round trip 0.25 ms") < text.index("confirmed for") < text.index("Axes")
        assert "Graviton" in text and "rtt 0" not in text
        assert "Verdict" not in text
        assert "Disk: xfs (1 ms per sync)." in text  # not that of the measuring process


def test_each_card_of_the_demo_has_both_faults(tmp_path: Path) -> None:
    faults = (planned for setup in comparison.SETUPS for planned in comparison._faults(setup))
    fill_plan(tmp_path, Plan(profile="demo", cases=tuple(faults), rounds=2))
    section = highlights(read(tmp_path))
    both = ["median failover after a kill", "median failover after a pause"]
    assert [[words for _, words in card.figures] for card in section.cards] == [both] * 3
    assert not section.others
    [chart] = section.pictures
    assert re.findall(r'class="name"[^>]*>([^<]*)', chart.svg) == [
        f"{card.name}, {fault}" for fault in ("kill", "pause") for card in section.cards
    ]


@pytest.mark.parametrize(
    ("grid", "words"),
    [
        ({"rate": [5, 60_000]}, "writes/s completed, of 60,000 offered"),
        ({"rate": 100, "read_share": 1}, "100 reads/s sustained, the highest offered rate"),
        ({"connections": 1}, "writes/s with 64 batching clients"),
        ({"replicas": [3, 5]}, " replicas) "),
    ],
)
def test_a_card_claims_only_what_was_measured(
    grid: dict[str, object], words: str, tmp_path: Path
) -> None:
    fill_plan(tmp_path, plan_grid(grid))
    assert words in " ".join(lines(tmp_path))


@pytest.mark.parametrize(
    ("bound", "words"),
    [
        (10.5, "1,000 writes/s confirmed for 10 s with a p99 within 10.5 ms"),
        (0.01, "No rate was sustained with a p99 within 0.01 ms, down to 1"),
    ],
)
def test_a_bound_is_named_with_its_rate(bound: float, words: str, tmp_path: Path) -> None:
    _, light, peak = lines(sweep(tmp_path, Model(4000, 10), rate="auto", max_p99_ms=bound))
    assert "median latency at" in light and peak.startswith(words)


def test_a_cluster_that_keeps_up_with_nothing_has_no_rate(tmp_path: Path) -> None:
    folder = sweep(tmp_path / "run", Model(1, 10), rate="auto")
    _, peak = lines(folder)
    assert peak.startswith("No rate was sustained, down to")
    assert "| no rate |" in written(folder, folder)[1]


def test_a_rate_that_passed_only_a_short_run_is_no_headline(tmp_path: Path) -> None:
    folder = sweep(tmp_path, Model(1000, 10, burst=6), rate="auto")
    assert lines(folder)[3].startswith("1,000 writes/s confirmed")
    rows = round_rows(read(folder).results)
    assert {row["rate"] for row in rows if row["confirmed"]} == {1000}
    assert all(row["sustained"] == (float(row["rate"] or 0) <= 1000) for row in rows)


def test_all_cards_have_the_same_light_load(tmp_path: Path) -> None:
    plan = plan_grid({"protocol": ["raft", "caspaxos"], "rate": "auto"})
    fill_with(tmp_path, plan, {"raft": Model(4000, 4), "caspaxos": Model(300, 8)})
    assert lines(tmp_path)[2::4] == [f"{ms} ms median latency at 250 writes/s" for ms in (1, 2)]


def test_other_figures_do_not_compete_with_the_cards(tmp_path: Path) -> None:
    fill(tmp_path, rounds=1)
    others = [one.words for one in highlights(read(tmp_path)).others]
    assert all(any(name in words for words in others) for name in ("pause", "etcd"))
    assert not any(words.startswith("writes") or "kill" in words for words in others)


def test_a_card_leads_with_the_highest_rate_within_a_p99(tmp_path: Path) -> None:
    """The latency reaches 50 ms at 12,500 writes per second, between two doublings."""
    folder = sweep(tmp_path / "run", Model(41_500, 4), rate="auto")
    _, within, _, peak = lines(folder)
    assert within == "11,300 writes/s with a p99 within 50 ms, at a median of 45.2 ms"
    assert peak.startswith("41,500 writes/s confirmed for 10 s, at a median of 166 ms and a p99")
    assert written(folder)[1].count("41,500 (at a median of 166 ms)") == 2  # in both tables


def test_the_stated_p99_rises_until_all_cards_have_a_rate(tmp_path: Path) -> None:
    plan = plan_grid({"protocol": ["raft", "caspaxos"], "rate": "auto"})
    fill_with(tmp_path, plan, {"raft": Model(4000, 4), "caspaxos": Model(4000, 300)})
    assert all("with a p99 within 100 ms" in line for line in lines(tmp_path)[1::4])


def test_all_cards_describe_one_point_of_the_grid(tmp_path: Path) -> None:
    """Each protocol is fastest at another size, and one lacks the size that is fastest overall."""
    grid = {"protocol": ["raft", "multipaxos"], "replicas": [3, 5, 7], "fault": [None, "kill"]}
    fill_plan(tmp_path, plan_grid(grid))
    rates = {"raft": {3: 9e3, 5: 2e3, 7: 9e9}, "multipaxos": {3: 3e3, 5: 5e3, 7: 0}}
    records = ResultStore(tmp_path)
    for result in records.results():
        if result.case.family == "throughput":
            given: Any = result.case.parameters
            rate = rates[given["protocol"]][given["replicas"]]
            rounds = [replace(it, figures={THROUGHPUT: rate}) for it in result.rounds if rate]
            records.save(replace(result, rounds=tuple(rounds)))
    assert re.findall(r"(\d) replicas", " ".join(lines(tmp_path))) == ["3"] * 4


def test_a_resumed_run_has_no_further_hosts(tmp_path: Path) -> None:
    hardware = Hardware(processor="Graviton", memory_bytes=1 << 30, disk="xfs", sync_ms=1)
    busy = replace(IDLE_NODE, other_load_percent=90, hardware=hardware)
    for rounds, node in (1, "first"), (2, "second"):
        fill_plan(tmp_path / "run", plan_grid({"rounds": rounds}), replace(busy, node=node))
    summary = written(tmp_path / "run")[1]
    assert "in 2 of 2 measurements. Repeat" in summary and summary.count("Graviton") == 1
    fill_plan(tmp_path / "run", plan_grid({"rounds": 3}), replace(busy, host="another"))
    assert "and of other hosts too" in written(tmp_path / "run")[1]
