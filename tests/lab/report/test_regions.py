"""The report on a protocol without a leader: its figures by location, and its fairness."""

import base64
import csv
import html
import io
import re
import zipfile
from pathlib import Path
from typing import Any

import pytest

from raycons.lab import Node, Results, load, sweep
from raycons.lab.report.analysis.labeling import (
    BATCHING,
    CLIENT_TIMEOUT,
    CLOSED_CONNECTION,
    labeled,
)
from raycons.lab.report.content.latencies import latency_sections
from raycons.lab.report.first_screen.highlights import highlights
from raycons.lab.report.loading import read
from tests.browser import Browser, needs_browser
from tests.lab.grids.protocols import example
from tests.lab.report.test_own_protocols import terminal

pytestmark = pytest.mark.usefixtures("processes")
Leaderless = example("leaderless.py", "Leaderless")
REGIONS = {"ohio": {"paris": 80, "=1+1": 100}, "paris": {"=1+1": 200}}
SHORT: dict[str, Any] = {"rounds": 1, "seconds": 1, "trials": 2, "backend": "simulated"}


@pytest.fixture(scope="module")
def spread(tmp_path_factory: pytest.TempPathFactory, processes: None) -> Results:
    return sweep(
        ["raft", Leaderless], rtt_ms=REGIONS, locations="all", conflicts=[0, 0.02, 1], clients=24,
        settings={"linger_s": [0.001, 0.02], "batch": [16]}, out=tmp_path_factory.mktemp("spread"),
        **SHORT,
    )  # fmt: skip


@pytest.fixture(scope="module")
def faults(tmp_path_factory: pytest.TempPathFactory, processes: None) -> Results:
    return sweep(
        [Leaderless, "raft"], rtt_ms=REGIONS, clients=2, fault=[None, "kill", "pause"],
        out=tmp_path_factory.mktemp("faults"), **SHORT,
    )  # fmt: skip


def download(page: str, name: str) -> bytes:
    return base64.b64decode(re.findall(rf'download="[^"]*{name}" href="[^,]*,([^"]*)', page)[0])


def test_each_location_has_its_latency_with_the_protocols_side_by_side(spread: Results) -> None:
    by_location, _ = latency_sections(labeled(read(spread.path)))
    assert [(it.title, it.note.split(".")[0]) for it in by_location.pictures] == [
        (f"{figure} latency by location", f"{percent} % conflicts")
        for percent in (0, 2, 100)
        for figure in ("Median", "p99")
    ]
    median, p99, *_ = by_location.pictures
    names = ["Raft", "Leaderless, linger_s=0.001", "Leaderless, linger_s=0.02"]
    assert [key.name for key in median.legend] == names
    assert "A rough p99" in p99.note and "rough" not in median.note
    bars = re.findall(r"<title>(.*?): (\S+), p50 ([\d.]+) ms", median.svg)
    assert [bar[:2] for bar in bars] == [(n, at) for n in names for at in ("ohio", "paris", "=1+1")]
    expected = [80, 160, 180, 81, 81, 101, 100, 100, 120]
    assert [float(bar[2]) for bar in bars] == pytest.approx(expected, rel=0.05)
    table = by_location.tables[0]
    assert table.heads == ["case", "ohio", "paris", "=1+1"]
    assert table.rows[0] == ["Raft, 0 % conflicts", *(bar[2] for bar in bars[:3])]
    assert spread.to_pandas().p50_ms_paris[0] == pytest.approx(160, rel=0.05)


def test_the_distribution_spans_the_operations_of_all_locations(spread: Results) -> None:
    _, distribution = latency_sections(labeled(read(spread.path)))
    assert len(distribution.pictures) == 3
    [ends] = re.findall(
        r"Raft: from 0 at (\S+) ms to 100 at (\S+) ms", distribution.pictures[0].svg
    )
    assert [*map(float, ends)] == pytest.approx([80, 180], rel=0.05)


def test_settings_and_conflicts_are_axes_but_locations_are_not(spread: Results) -> None:
    summary = spread.report().summary.read_text().replace("\\", "")
    axes = summary.split("## Axes\n\n")[1].split("\n\n")[0].splitlines()
    assert sorted(axes) == [
        "- conflict share: 0 %, 2 %, 100 %",
        "- linger_s: 0.001, 0.02",
        "- protocol: Raft, Leaderless",
    ]
    assert "Only Leaderless: batch=16." in summary
    assert "spread evenly over ohio, paris and =1+1." in summary
    cards, pictures, *_ = highlights(labeled(read(spread.path)))
    assert not cards, "the ranking replaces them"
    titles = [picture.title for picture in pictures]
    assert "Median latency against linger_s" in titles
    tail = pictures[titles.index("p99 latency against conflict share")]
    assert re.findall(r">(\d+) %</text>", tail.svg) == ["0", "2", "100"]


def test_a_trend_follows_the_size_although_the_locations_grow_with_it() -> None:
    results = sweep("raft", replicas=[3, 5], rtt_ms=10, locations="all", clients=5, **SHORT)
    assert "Median latency against replicas" in results.report().page.read_text()


@pytest.mark.long
@pytest.mark.parametrize("run", ["spread", "faults"])
def test_a_protocol_has_one_color_in_all_lines_and_bars(
    run: str, request: pytest.FixtureRequest
) -> None:
    page = request.getfixturevalue(run).report().page.read_text()
    keys = re.findall(r'class="key (s\d)(?:(?!</svg>).)*</svg><span>(Raft|Leaderless)', page)
    bars = re.findall(r'<g class="(s\d)"><title>(?:(?!</g>).)*class="name"[^>]*>(\w+)', page)
    assert len(keys) > 5 and bars
    assert {color for color, _ in {*keys, *bars}} == {"s0", "s1"} and len({*keys, *bars}) == 2


def test_the_downloads_have_no_formula_and_all_operations(spread: Results, tmp_path: Path) -> None:
    first = sweep("raft", rtt_ms=REGIONS, leader="=1+1", clients=1, **SHORT)
    [row] = csv.DictReader(io.StringIO(download(first.report().page.read_text(), "csv").decode()))
    assert row["leader_label"] == "'=1+1" and row["leader"] == "3"
    assert first.to_pandas().leader_label[0] == "=1+1"
    zipfile.ZipFile(io.BytesIO(download(spread.report().page.read_text(), "zip"))).extractall(
        tmp_path
    )
    assert load(tmp_path / spread.path.name).samples().equals(spread.samples())


def test_the_report_names_the_member_of_the_clients(faults: Results) -> None:
    summary = faults.report().summary.read_text()
    assert "- Leaderless (clients at ohio)" in summary and "- Raft (leader ohio)" in summary
    assert "Leaderless has no leader, and its clients used ohio." in summary
    assert re.search(r"ms\*\* median failover after a kill of the clients' member", summary)
    assert set(faults.to_pandas().query("protocol == 'Leaderless'").client_member_label) == {"ohio"}


def test_an_uneven_comparison_is_remarked_on_next_to_each_number(faults: Results) -> None:
    report = faults.report()
    lines = report.summary.read_text().splitlines()
    for reason in CLOSED_CONNECTION, CLIENT_TIMEOUT, BATCHING:
        marked = [line for line in lines if f"(uneven: {reason})" in line]
        assert {line[:6] for line in marked} == {"  - **", "| Lead", "  - No"}
        assert f"with Leaderless is uneven: {reason}." in html.unescape(report.page.read_text())
    assert CLOSED_CONNECTION in terminal(faults.path)
    alone = sweep(Leaderless, clients=2, fault="kill", **SHORT)
    assert "uneven" not in alone.report().summary.read_text()


class Forgetful(Node):
    """Answers after 20 ms, except for three requests during the warm-up."""

    operations = ("put",)
    seen = 0

    def on_request(self, request: Any) -> None:
        self.seen += 1
        if not 8 < self.seen < 12:
            self.set_timer("answer", 0.02, request=request)

    def on_answer(self, request: Any) -> None:
        self.reply(request)


def test_clients_that_hung_are_shown_before_the_numbers() -> None:
    results = sweep(Forgetful, clients=4, **SHORT)
    report = results.report()
    warning = "with 4 clients, 3 operations failed or got no response, after waiting up to 5"
    for text in report.page.read_text(), report.summary.read_text():
        assert text.index(warning) < text.index("Highlights")
    assert warning in terminal(results.path)
    latency, _, hung = highlights(read(results.path)).cards[0].figures
    assert latency.figure.startswith("≥") and hung == ("3 operations", "hung or failed under load")


MATRIX = """
const table = document.querySelector("#setup table"), box = (e) => e.getBoundingClientRect();
return [
  [...table.rows].map((row) => [...row.cells].map((cell) => box(cell).right)),
  table.parentElement.scrollWidth - table.parentElement.clientWidth,
]"""


@needs_browser
def test_the_round_trips_are_a_matrix_in_any_window(tmp_path: Path) -> None:
    rtt_ms = {f"region {a}": {f"region {b}": 20 for b in range(a)} for a in range(1, 7)}
    page = sweep("raft", rtt_ms=rtt_ms, clients=1, **SHORT).report().page
    with Browser(tmp_path) as browser:
        for width in 390, 1280, 2560:
            browser.show_as(width, "light")
            browser.open(page)
            (heads, *rows), clipped = browser.run(MATRIX)
            assert len({*heads}) == 8 and rows == [heads] * 7
            assert width == 390 or not clipped
