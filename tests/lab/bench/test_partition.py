"""The bench of a partition: the age of answers, and what is kept."""

from pathlib import Path

import numpy as np
import pytest
from rich.console import Console

from raycons.cli.bench.partition import _render_report
from raycons.lab.bench.availability.partition import (
    SIDES,
    WRITES,
    CapReport,
    Cut,
    Line,
    _AcknowledgedWrites,
    read_levels,
    summarize_side,
)
from raycons.lab.bench.availability.partition_records import begin_records, save_results
from raycons.lab.report import write


def test_an_answer_ages_from_the_acknowledgement_of_the_next_write() -> None:
    writes = _AcknowledgedWrites()
    for revision, at in ((1, 1.0), (3, 4.0), (2, 3.0)):  # the answers came in another order
        writes.add(revision, at)
    assert [writes.age(revision, 5.0) for revision in (0, 1, 2, 3)] == [4.0, 2.0, 1.0, 0.0]
    assert writes.age(2, 3.5) == 0.0  # the next write was not acknowledged yet


def requests(side: str) -> list[Line]:
    asked_s = np.arange(0.0, 7.0, 0.05)
    lines = []
    for level in (WRITES, *read_levels(1.0)):
        refused = (side == "minority") & (level != "stale") & (asked_s > 1) & (asked_s < 5)
        latencies = np.where(refused, np.nan, 0.002)
        lines.append(Line(side, level, np.stack((asked_s, latencies, 0 * latencies), axis=1)))
    return lines


def partition(began_s: float, healed_s: float) -> tuple[CapReport, Cut]:
    cut = Cut(began_s, healed_s, [line for side in SIDES for line in requests(side)])
    report = CapReport(
        served=tuple(summarize_side(line, cut.began_s, cut.healed_s) for line in cut.lines),
        cut_off=1, cut_off_led=True, seconds=4.0, requests_per_second=20.0, timeout_ms=500.0,
        replicas=3, protocol="raft",
    )  # fmt: skip
    return report, cut


@pytest.mark.usefixtures("processes")
def test_a_partition_between_two_requests_is_no_outage(tmp_path: Path) -> None:
    report, cut = partition(1.01, 1.04)
    assert {one.answered_percent for one in report.served} == {None}
    console = Console(record=True)
    console.print(_render_report(report))
    assert console.export_text().count("no requests") == len(report.served)
    records = begin_records(str(tmp_path / "cap"), seconds=4.0, rate=20.0, max_lag_s=1.0)
    save_results(records, report, cut)
    assert not any(result.values("unanswered_percent") for result in records.results())
    assert not write(records.path, None, tmp_path / "report.html").problems


@pytest.mark.usefixtures("processes")
def test_what_was_measured_is_drawn_by_a_report(tmp_path: Path) -> None:
    report, cut = partition(1.0, 5.0)
    for _ in range(2):  # a second partition replaces the first
        records = begin_records(str(tmp_path / "cap"), seconds=4.0, rate=20.0, max_lag_s=1.0)
        save_results(records, report, cut)
    page = write(tmp_path / "cap", None, tmp_path / "report.html").page.read_text()
    assert page.count("<figure>") == 6
    assert "Clients with the minority: completed requests" in page
    assert "All 10 planned cases were measured." in page
