"""A measured figure has one place, and the numbers that follow from the code agree with it."""

import asyncio
import contextlib
import io
import os
import re
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from benchmarks.studies import protocols as study
from raycons.lab.bench.suite.profiles import plan_of
from raycons.lab.bench.suite.records import Spread
from tests.deploy import commands
from tools.figures import readme
from tools.figures.benches import ROOT, etcd_version
from tools.figures.cells import Report
from tools.figures.pages import has_table, page_of, read_table, table_text, with_table
from tools.figures.tables import TABLES

from .pages import PAGES, prose, quoted, read, rows

MEASURING = "docs/reference/benchmark-results.md"
BENCHMARKS = "docs/guides/benchmarks.md"
# As in "12,000 writes per second", or "| writes a second | 12,000 |".
RATE = re.compile(r"\d,\d{3} (?:\w+ )?(?:a|per) second|(?:a|per) second \| \d+,\d{3}")


def test_the_readme_has_the_figures_of_the_page_on_measuring() -> None:
    text = read("README.md")
    assert has_table(text, "protocols")
    assert text == readme.with_figures(text, read(MEASURING)), "make figures ONLY=readme"


def test_a_figure_is_copied_without_its_range_and_a_missing_one_is_an_error() -> None:
    table = "| n | s | MB |\n|---|---|---|\n| 1 |  | 7 |\n| 16 | 2,120 (1,920 to 2,370) |  |\n"
    page = f"<!-- figures: times -->\n{table}<!-- end -->"
    assert readme.cell(page, "times", "1", "MB") == "7"
    assert readme.without_range(readme.cell(page, "times", "16", "s")) == "2,120"
    with pytest.raises(LookupError, match="has no 's'"):
        readme.cell(page, "times", "64", "s")


def test_the_commands_of_the_tables_exist() -> None:
    tables = re.findall(r"(?s)<!-- figures: .*?<!-- end -->", read(MEASURING))
    lines = {each for each in quoted(prose(" ".join(tables))) if each.startswith("raycons ")}
    assert lines
    for line in lines:
        commands.check(line)


def test_make_figures_has_a_place_for_each_table() -> None:
    assert all(map(page_of, TABLES))


def test_make_figures_writes_each_table_of_the_results_and_names_its_commit() -> None:
    marked = r"(?s)<!-- figures: (\w+) -->(.*?)<!-- end -->"
    for name, table in re.findall(marked, read(MEASURING)):
        assert name in TABLES and re.search(r"commit\s\w{7}", table), name
    assert "|---" not in re.sub(marked, "", read(MEASURING))


def test_no_figure_with_a_range_stands_on_two_pages() -> None:
    figures = (set(re.findall(r"[\d,.]+ \([\d,.]+ to [\d,.]+\)", read(page))) for page in PAGES)
    pages = Counter(figure for each in figures for figure in each)
    assert pages and [figure for figure, count in pages.items() if count > 1] == []


def test_make_figures_replaces_a_table_and_nothing_else() -> None:
    def bench(kind: Any, arguments: str, turn: int = 1) -> Any:
        commands.check(f"raycons bench {arguments}")
        rate = Spread(12_345, 9_876, 13_000)
        return Report(items_per_second=rate, batch=1)

    page = "a\n<!-- figures: queues -->\n<!-- end -->\n<!-- figures: maps -->\nb\n<!-- end -->"
    written = with_table(page, "queues", table_text("queues", bench, "today"))
    assert [row[1] for row in rows(written, "taken at once")] == ["12,300 (9,880 to 13,000)"] * 2
    assert re.sub(r"(?s)\n\| taken.*today\.\n", "", written) == page


@pytest.mark.parametrize(
    ("raft_rates", "claim"),
    [
        ([800, 3000, 4500, 6000], "0.80 to 1.5 times etcd's throughput, so neither is"),
        ([1100, 3000, 4500, 6000], "1.1 to 1.5 times etcd's throughput, so it was faster"),
        ([900, 1000, 1500, 2000], "0.50 to 0.90 times etcd's throughput, so etcd was faster"),
    ],
)
def test_the_claim_about_etcd_follows_from_the_range_of_its_rounds(
    raft_rates: list[int], claim: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    raft, etcd = iter(raft_rates), iter([1000, 2000, 3000, 4000])

    async def raycons_round(hosts: None, name: str) -> study.Rows:
        return {name: {"independent": next(raft) if name == "Raft" else 500, "kill": 11}}

    async def etcd_round(hosts: None) -> study.Rows:
        return {study.ETCD: {"independent": next(etcd)}, study.GRPCIO: {"independent": 1}}

    async def bare_round() -> study.Rows:
        return {study.BARE: {"independent": 1}}

    def bench(kind: Any, arguments: str, turn: int = 1) -> Any:
        with contextlib.redirect_stdout(io.StringIO()) as output:
            asyncio.run(study.main(None, rounds=4))
        return output.getvalue()

    for fake in raycons_round, etcd_round, bare_round:
        monkeypatch.setattr(study, fake.__name__, fake)
    manual = with_table(read(MEASURING), "protocols", table_text("protocols", bench, "etcd 3.5.1"))
    # It ran in the first and the last round, and is compared with etcd in those.
    assert read_table(manual, "protocols")[2][:4] == [
        *("MultiPaxos", "2", "500", "0.20 (0.12 to 0.50)")
    ]
    written = readme.with_figures(read("README.md"), manual)
    assert read_table(written, "protocols")[2] == ["MultiPaxos", "500", "", "11", ""]
    assert "In 4 alternating rounds" in written and claim in prose(written)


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
    if page == "README.md":
        text = with_table(text, "protocols", "")
    rates = RATE.findall(prose(re.sub(r"```.*?```", "", text, flags=re.DOTALL)))
    assert not rates, f"move these figures from {page} to {MEASURING}, and link to them"


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("profile", ["quick", "full"])
def test_a_suite_is_said_to_take_as_long_as_its_plan(profile: str) -> None:
    said = re.search(rf"--profile {profile}` \D*(\d+) minutes", prose(read(BENCHMARKS)))
    assert said, f"{BENCHMARKS} no longer says how long the {profile} suite takes"
    minutes = plan_of(profile).expected_s / 60
    assert int(said[1]) == pytest.approx(minutes, rel=0.1), f"update {BENCHMARKS}"
