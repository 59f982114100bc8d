"""Writes the report of a suite's directory, even if some files are damaged."""

import base64
import io
import re
import zipfile
from html.parser import HTMLParser
from pathlib import Path
from typing import Any
from unittest.mock import ANY

import msgspec
import numpy as np
import pytest

from raycons.charts.plot import Line, Point, plot
from raycons.cli import main
from raycons.errors import BadArgument
from raycons.lab.bench.suite.records import Case, Result
from raycons.lab.report import write
from raycons.lab.report.content.peers import ratios
from raycons.lab.report.content.sections import sections
from raycons.lab.report.content.text import methodology
from raycons.lab.report.elements.curves import panels
from raycons.lab.report.first_screen.headlines import completeness, headlines
from raycons.lab.report.loading import read
from raycons.lab.report.output.archive import pack
from tests.lab.report.suites import SuiteBuilder, fill

SECTIONS = (
    "throughput", "rate", "mix", "election", "simulated-election", "failover", "growth", "watch",
    "map", "peer",
)  # fmt: skip


@pytest.fixture(scope="module")
def full(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory of a suite with something of every family."""
    path = tmp_path_factory.mktemp("full") / "run"
    fill(path, pace=1.3)
    return path


class Outline(HTMLParser):
    """What a page consists of; fails where elements are not closed in their order."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.elements: list[tuple[str, dict[str, str | None]]] = []
        self._open: list[str] = []
        self.feed(text)
        assert not self._open

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.elements.append((tag, dict(attrs)))
        if tag not in ("meta", "img", "path", "rect"):
            self._open.append(tag)

    def handle_startendtag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.elements.append((tag, dict(attrs)))

    def handle_endtag(self, tag: str) -> None:
        assert self._open.pop() == tag

    def values(self, attribute: str) -> list[str]:
        return [str(have[attribute]) for _, have in self.elements if attribute in have]


def written(directory: Path, before: Path | None = None) -> tuple[str, str]:
    report = write(directory, before, directory.parent / "out" / "report.html")
    return report.page.read_text(), report.summary.read_text()


@pytest.mark.slow
def test_a_page_has_a_section_for_each_family_and_nothing_from_elsewhere(full: Path) -> None:
    page, summary = written(full)
    outline = Outline(page)
    names = outline.values("id")
    assert len(set(names)) == len(names)
    assert set(SECTIONS) < set(names)
    for address in outline.values("href"):
        assert address.startswith("data:") or address.removeprefix("#") in names
    assert not outline.values("src")
    assert len(page) < 5_000_000
    assert page.index('id="highlights"') < page.index('id="throughput"')
    assert "## Growth" in summary
    assert "| raycons | 0.1.0, revision 0a1b2c3 |" in summary
    assert "| 1,000 entries | 3 | " in summary


@pytest.mark.slow
def test_every_picture_has_a_description(full: Path) -> None:
    pictures = [have for tag, have in Outline(written(full)[0]).elements if tag == "svg"]
    assert len(pictures) > 15
    for have in pictures:
        assert have.get("aria-hidden") or len(str(have["aria-label"])) > 40


def test_the_report_of_an_interrupted_run_says_how_to_resume_it(tmp_path: Path) -> None:
    maker = SuiteBuilder(tmp_path / "run")
    for clients in (1, 64):
        maker.load("throughput", "raycons, Raft", 1.0, clients)
    assert "All 2 planned cases were measured." in written(tmp_path / "run")[1]
    maker.planned["throughput"]["throughput-1"] += 1
    maker.begin()
    for text in written(tmp_path / "run"):
        assert "1 of 2 planned cases were measured in full so far" in text
        assert "raycons bench suite --profile quick --out" in text
    reading = read(tmp_path / "run")
    assert reading.suite is not None
    peers = reading._replace(suite=msgspec.structs.replace(reading.suite, profile="peers"))
    assert "so far; rerun the same command to measure the rest" in completeness(peers)


def test_a_family_that_was_not_measured_is_left_out(tmp_path: Path) -> None:
    SuiteBuilder(tmp_path / "run").load("throughput", "raycons, Raft", 1.0, 64)
    names = Outline(written(tmp_path / "run")[0]).values("id")
    assert "throughput" in names
    assert not set(SECTIONS[1:]) & set(names)


@pytest.mark.slow
def test_an_unmeasured_case_is_listed_with_its_remedy(full: Path) -> None:
    for text in written(full):
        assert "apt-get install zookeeper" in text
        assert re.search(r"\d+ of \d+ planned cases were measured", text)


@pytest.mark.slow
def test_one_round_is_not_described_as_several(tmp_path: Path, full: Path) -> None:
    SuiteBuilder(tmp_path / "run", rounds=1).load("throughput", "raycons, Raft", 1.0, 64)
    for once, often in zip(written(tmp_path / "run"), written(full), strict=True):
        assert "several rounds" in often
        assert "several rounds" not in once
        assert "measured once" in once


@pytest.mark.slow
def test_figures_of_a_slow_disk_are_marked(full: Path) -> None:
    reading = read(full)
    assert reading.suite is not None
    slow = msgspec.structs.replace(reading.suite.environment, sync_ms=430.0)
    suite = msgspec.structs.replace(reading.suite, environment=slow)
    assert "RAYCONS_HOME" not in " ".join(methodology(reading))
    assert "took 430 ms for a sync" in methodology(reading._replace(suite=suite))[-1]


def test_a_cluster_of_several_machines_is_not_described_as_one_machine(
    full: Path, tmp_path: Path
) -> None:
    maker = SuiteBuilder(tmp_path / "run")
    maker.load("throughput", "raycons, Raft", 1.0, 64)
    suite = maker.records.suite()
    assert suite is not None
    spread = msgspec.structs.replace(suite.environment, machines=3)
    maker.records.begin(msgspec.structs.replace(suite, environment=spread))
    for text in written(tmp_path / "run", full):
        assert "laptop, one of 3 hosts with 2 cores" in text
        assert "The hosts differ, which may explain changes: machines." in text


@pytest.mark.slow
def test_the_raw_data_can_be_taken_from_the_page_and_reported_again(
    full: Path, tmp_path: Path
) -> None:
    [link] = [a for a in Outline(written(full)[0]).values("href") if "application/zip" in a]
    with zipfile.ZipFile(io.BytesIO(base64.b64decode(link.partition(",")[2]))) as archive:
        archive.extractall(tmp_path)
    again = read(tmp_path / "run")
    assert again.results == read(full).results


def test_samples_that_are_too_large_are_left_out_and_named(full: Path) -> None:
    whole = pack(full)
    small = pack(full, max_bytes=len(whole.content) // 2)
    assert len(small.content) <= len(whole.content) // 2 + 20_000  # the zip's own directory
    assert not whole.left_out
    assert {file.suffix for file in small.left_out} == {".npz"}


def test_names_from_records_cannot_write_html_or_markdown(tmp_path: Path) -> None:
    SuiteBuilder(tmp_path / "run").load("throughput", "<script>|x|\n# y", 1.0, 64)
    page, summary = written(tmp_path / "run")
    assert "<script" not in page
    assert "\n# y" not in summary
    assert "\\|x\\|" in summary


# --- against another run --------------------------------------------------------------------------


@pytest.mark.slow
def test_a_comparison_with_another_run_lists_the_changes(full: Path, tmp_path: Path) -> None:
    fill(tmp_path / "before", pace=1.0)
    page, summary = written(full, tmp_path / "before")
    assert 'id="against"' in page
    told = re.search(r"Of (\d+) metrics common to both runs: (\d+) better, (\d+) within", summary)
    assert told is not None
    shared, better, same = map(int, told.groups())
    assert shared == better + same
    assert better > 50  # all loads are 30 % faster
    assert same > 20  # elections, mixes and growth are what they were
    backwards = written(tmp_path / "before", full)[1]
    assert f"{better} worse" in backwards


def test_rounds_of_another_length_are_pointed_out(tmp_path: Path) -> None:
    for name, seconds in (("quick", 1.5), ("full", 5.0)):
        SuiteBuilder(tmp_path / name, seconds=seconds).load("throughput", "raycons, Raft", 1.0, 64)
    told = "The settings differ, which may explain changes: 1.5 seconds, now 5 seconds."
    assert told in written(tmp_path / "full", tmp_path / "quick")[1]
    assert "The rounds differ" not in written(tmp_path / "full", tmp_path / "full")[1]


def test_runs_without_a_case_in_common_compare_with_nothing(full: Path, tmp_path: Path) -> None:
    SuiteBuilder(tmp_path / "run").load("throughput", "raycons, Raft", 1.0, 3)
    assert "no case in common" in written(tmp_path / "run", full)[0]


# --- bad input ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("damage", "told"),
    [
        ("nothing", "there is no directory"),
        ("empty", "it contains no measurements; run a benchmark first: raycons bench suite --out"),
        ("planned", "no case has been measured yet; run a benchmark first"),
        ("other format", "has format 9"),
    ],
)
def test_a_directory_without_a_report_in_it_is_refused(
    tmp_path: Path, damage: str, told: str, capsys: pytest.CaptureFixture[str]
) -> None:
    directory = tmp_path / "run"
    if damage == "planned":
        SuiteBuilder(directory).begin()
    elif damage != "nothing":
        directory.mkdir()
    if damage == "other format":
        (directory / "suite.json").write_text('{"format": 9}')
    assert main.run(["report", str(directory)]) == 2
    error = capsys.readouterr().err
    assert told in error
    assert str(directory) in error
    assert not (directory / "report.html").exists()


@pytest.mark.parametrize("place", ["suite.json", "results", "samples"])
def test_what_is_left_of_a_damaged_directory_is_reported(tmp_path: Path, place: str) -> None:
    maker = SuiteBuilder(tmp_path / "run")
    for fault in ("kill", "pause"):
        maker.case("election", "raycons, Raft", {"fault": fault}, {"p50_ms": 9.0}, np.ones(3))
    file = tmp_path / "run" / place
    if file.is_dir():
        file = next(file.glob("election-1.*"))
    file.write_bytes(file.read_bytes()[:-9])
    for text in written(tmp_path / "run"):
        assert f"{file.name} cannot be read" in text
        assert "median failover after a kill" in text


@pytest.mark.slow
def test_the_command_names_its_files(full: Path, capsys: pytest.CaptureFixture[str]) -> None:
    page = full.parent / "of the command.html"
    assert main.run(["report", str(full), "--out", str(page), "--format", "json"]) == 0
    assert f'"page":"{page}"' in capsys.readouterr().out
    assert page.exists()
    assert page.with_suffix(".md").exists()
    with pytest.raises(BadArgument, match=r"must end in \.html"):
        write(full, None, full / "report.pdf")


# --- pictures -------------------------------------------------------------------------------------


def case(**parameters: Any) -> Case:
    return Case(name="x", family="election", subject="raycons", parameters=parameters)


def test_many_lines_are_dealt_out_by_what_has_the_fewest_values() -> None:
    cases = [case(timeout=timeout, vote=vote) for timeout in range(6) for vote in ("on", "off")]
    assert panels(cases[:8]) == [list(range(8))]
    assert panels(cases) == [list(range(0, 12, 2)), list(range(1, 12, 2))]
    alone = [case(number=number) for number in range(11)]
    assert panels(alone) == [list(range(6)), [6, 7, 8, 9, 10]]


def test_peers_are_compared_round_by_round_and_more_is_better(full: Path) -> None:
    results = read(full).results
    throughput = {one.other.case.subject: one.spread for one in ratios(results, "p50_ms")}
    assert throughput["etcd"].median == pytest.approx(1 / 0.09, rel=0.05)
    assert throughput["physical bound"].median == pytest.approx(1 / 2.1, rel=0.05)


@pytest.mark.slow
@pytest.mark.parametrize(("later_s", "is_compared"), [(0.9, True), (3600.0, False)])
def test_a_peer_that_was_installed_later_is_not_compared(
    later_s: float, is_compared: bool, full: Path
) -> None:
    def later(result: Result) -> Result:
        if result.case.subject != "etcd":
            return result
        rounds = [msgspec.structs.replace(one, at_s=one.at_s + later_s) for one in result.rounds]
        return msgspec.structs.replace(result, rounds=tuple(rounds))

    reading = read(full)
    reading = reading._replace(results=[later(result) for result in reading.results])
    subjects = {one.other.case.subject for one in ratios(reading.results, "p50_ms")}
    assert "physical bound" in subjects
    assert ("etcd" in subjects) == is_compared
    words = " ".join(words for part in sections(reading) for words in part.words)
    assert ("etcd, 3 cases: measured at a different time from raycons" in words) != is_compared


def test_a_headline_compares_writes_though_reads_were_measured_last(tmp_path: Path) -> None:
    maker = SuiteBuilder(tmp_path / "run")
    for operation, share in (("write", 0.1), ("read", 0.5)):
        for clients in (1, 64):
            maker.load("peer", "raycons, Raft", 1.0, clients, operation=operation)
            maker.load("peer", "etcd", share, clients, operation=operation)
    told = [(one.figure, one.words) for one in headlines(read(tmp_path / "run").results)]
    assert told == [(ANY, "as many writes as etcd, with 64 batching clients")]
    assert float(told[0][0].split()[0]) == pytest.approx(10, rel=0.05)


def test_a_headline_prefers_blocking_processes_to_coroutines(tmp_path: Path) -> None:
    maker = SuiteBuilder(tmp_path / "run")
    for subject, share in (("raycons, Raft", 1.0), ("etcd", 0.1)):
        maker.load("peer", subject, share, 64)
        for count in (1, 16):
            maker.load("peer", subject, share, count, processes=count)
    assert {one.words for one in headlines(read(tmp_path / "run").results)} == {
        "as many writes as etcd, with 16 blocking processes",
    }


@pytest.mark.parametrize("values", [(0.0, 0.0), (5.0, 5.0), (1e-6, 1e6), (-2.0, 3.0)])
def test_a_plot_holds_any_values(values: tuple[float, float]) -> None:
    points = [Point(value, value, value, value) for value in values]
    svg = plot("title", "x", "y", [Line("line", points)])
    places = [float(place) for place in re.findall(r"translate\((\S+) \S+\)", svg)]
    assert len(places) == 2
    assert all(0 <= place <= 420 for place in places)
