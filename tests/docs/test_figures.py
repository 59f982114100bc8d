"""A measured figure has one place, and the numbers that follow from the code agree with it."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any

import pytest

from raycons.lab.bench.runs import Spread
from raycons.lab.bench.suite.profiles import plan_of
from raycons.lab.bench.work.queues import QueueReport
from raycons.lab.simulation import scenario
from raycons.lab.simulation.caspaxos.scenario import draw_register_scenario
from raycons.lab.simulation.coordination.scenario import SHARE_OF_SEEDS as SHARING_SEEDS
from raycons.lab.simulation.processes import read_levels
from tests.deploy import commands
from tools.figures import readme
from tools.figures.benches import ROOT, etcd_version
from tools.figures.pages import has_table, page_of, read_table, table_text, with_table
from tools.figures.tables import TABLES

from .pages import PAGES, prose, quoted, read, rows

MEASURING = "docs/reference/benchmark-results.md"
BENCHMARKS = "docs/guides/benchmarks.md"
# As in "12,000 writes per second", or "| writes a second | 12,000 |".
RATE = re.compile(r"\d,\d{3} (?:\w+ )?(?:a|per) second|(?:a|per) second \| \d+,\d{3}")
SHARES = {"a quarter": 1 / 4, "a third": 1 / 3, "half": 1 / 2, "two thirds": 2 / 3}
SEEDS = 600


def test_the_readme_has_the_figures_of_the_page_on_measuring() -> None:
    text = read("README.md")
    assert all(has_table(text, table.__name__) for table in readme.TABLES)
    assert text == readme.with_figures(text, read(MEASURING)), "make figures ONLY=readme"


def test_a_figure_is_copied_without_its_range_and_a_missing_one_is_an_error() -> None:
    table = "| n | s | MB |\n|---|---|---|\n| 1 |  | 7 |\n| 16 | 2,120 (1,920 to 2,370) |  |\n"
    page = f"<!-- figures: times -->\n{table}<!-- end -->"
    assert readme.figure(page, "times", ("1",), "MB") == "7"
    assert readme.figure(page, "times", ("16",), "s") == "2,120"
    with pytest.raises(LookupError, match="has no 's'"):
        readme.figure(page, "times", ("64",), "s")


def test_the_commands_of_the_tables_exist() -> None:
    tables = re.findall(r"(?s)<!-- figures: .*?<!-- end -->", read(MEASURING))
    lines = {each for each in quoted(prose(" ".join(tables))) if each.startswith("raycons ")}
    assert lines
    for line in lines:
        commands.check(line)


def test_make_figures_has_a_place_for_each_table() -> None:
    assert all(map(page_of, TABLES))


def test_make_figures_replaces_a_table_and_nothing_else() -> None:
    def bench(kind: Any, arguments: str, turn: int = 1) -> Any:
        commands.check(f"raycons bench {arguments}")
        rate = Spread(12_345, 9_876, 13_000)
        return QueueReport(
            items_per_second=rate, workers=8, batch=1, items=1, value_bytes=1, rounds=3
        )

    page = "a\n<!-- figures: queues -->\n<!-- end -->\n<!-- figures: maps -->\nb\n<!-- end -->"
    written = with_table(page, "queues", table_text("queues", bench, "today"))
    assert [row[1] for row in rows(written, "taken at once")] == ["12,300 (9,880 to 13,000)"] * 2
    assert re.sub(r"(?s)\n\| taken.*today\.\n", "", written) == page


def test_the_readme_gets_ratios_that_follow_from_its_rates_and_failovers_of_the_same_run() -> None:
    samples = {  # the median of Raft's ratios is 1.33
        "Raft": {"independent": [4004, 8000, 3000], "kill": [11], "pause": [222]},
        "etcd": {"independent": [3000, 4000, 3600], "kill": [333], "pause": [444]},
    }

    def bench(kind: Any, arguments: str, turn: int = 1) -> Any:
        return json.dumps(samples)

    manual = with_table(read(MEASURING), "protocols", table_text("protocols", bench, "etcd 3.5.1"))
    assert read_table(readme.with_figures(read("README.md"), manual), "protocols")[1:] == [
        ["Raft", "4,000", "1.11", "", "11", "222"],
        ["etcd", "3,600", "1", "", "333", "444"],
    ]


@pytest.mark.usefixtures("processes")
def test_no_table_is_measured_against_an_old_etcd(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def install(version: str) -> None:
        program = tmp_path / version / "etcd"
        program.parent.mkdir()
        program.write_text(f"#!/bin/sh\necho 'etcd Version: {version}'\n")
        program.chmod(0o755)
        monkeypatch.setenv("PATH", os.fspath(program.parent))

    for version in "3.5.0", "3.10.1":
        install(version)
        assert etcd_version() == version
    install("3.4.37")
    command = [sys.executable, "-m", "tools.figures", "queues", "protocols"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 1 and "3.5 or later, but the PATH has 3.4.37" in done.stderr
    monkeypatch.setenv("PATH", os.fspath(tmp_path))
    with pytest.raises(SystemExit, match="the PATH has none"):
        etcd_version()


@pytest.mark.parametrize("page", [page for page in PAGES if page != MEASURING])
def test_no_other_page_gives_a_rate(page: str) -> None:
    text = read(page)
    for table in readme.TABLES if page == "README.md" else ():
        text = with_table(text, table.__name__, "")
    rates = RATE.findall(prose(re.sub(r"```.*?```", "", text, flags=re.DOTALL)))
    assert not rates, f"move these figures from {page} to {MEASURING}, and link to them"


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("profile", ["quick", "full"])
def test_a_suite_is_said_to_take_as_long_as_its_plan(profile: str) -> None:
    said = re.search(rf"--profile {profile}` \D*(\d+) minutes", prose(read(BENCHMARKS)))
    assert said, f"{BENCHMARKS} no longer says how long the {profile} suite takes"
    minutes = plan_of(profile).expected_s / 60
    assert int(said[1]) == pytest.approx(minutes, rel=0.1), f"update {BENCHMARKS}"


def test_the_shares_of_seeds_are_those_that_the_simulator_draws() -> None:
    slots = [scenario.draw(Random(seed), "multipaxos") for seed in range(SEEDS)]
    registers = [draw_register_scenario(seed) for seed in range(SEEDS)]
    drawn = {
        "of the MultiPaxos seeds run its roles": [one.roles is not None for one in slots],
        "of the MultiPaxos seeds and": [one.quorums != "majority" for one in slots],
        "of the CASPaxos seeds use quorums": [one.quorums != "majority" for one in registers],
    }
    text = prose(read("docs/internals/verification.md"))
    for phrase, hits in drawn.items():
        _, share = min((abs(sum(hits) / SEEDS - SHARES[words]), words) for words in SHARES)
        said = f"{share} {phrase}".lower() in text.lower()
        assert said, f"docs/internals/verification.md should say '{share} {phrase}'"
    assert f"In {SHARING_SEEDS * 100:g} % of the Raft and MultiPaxos seeds" in text
    assert f"In {read_levels.SHARE_OF_SEEDS * 100:g} % of the seeds, clients also read" in text
