"""The bench of a partition: the age of answers, and what is kept."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock, Mock, patch

import numpy as np
import pytest
from rich.console import Console

from raycons.cli.bench.partition import _render_report
from raycons.errors import ClusterError
from raycons.lab.bench.availability import partition_report
from raycons.lab.bench.availability.partition import (
    SIDES,
    WRITES,
    Cut,
    Line,
    _AcknowledgedWrites,
    read_levels,
)
from raycons.lab.bench.availability.partition_report import CapReport, begin_records, cap_report
from raycons.lab.bench.suite.records import ResultStore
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


def cut(began_s: float, healed_s: float) -> Cut:
    return Cut(began_s, healed_s, [line for side in SIDES for line in requests(side)])


def measure(directory: Path, outcome: Cut | Exception) -> CapReport:
    """The report of a single partition with this outcome."""
    status = Mock(voters=(1, 2, 3), server=1, leader=1, protocol="raft")
    cluster = Mock(status=AsyncMock(return_value=status))
    load = {"seconds": 4.0, "rate": 20.0, "max_lag_s": 1.0}
    records = begin_records(str(directory), **load)
    with patch.object(partition_report, "run_partition", AsyncMock(side_effect=[outcome])):
        return asyncio.run(cap_report(cluster, leader=True, records=records, **load))


@pytest.mark.usefixtures("processes")
def test_a_partition_between_two_requests_is_no_outage(tmp_path: Path) -> None:
    report = measure(tmp_path / "cap", cut(1.01, 1.04))
    assert {one.answered_percent for one in report.served} == {None}
    console = Console(record=True)
    console.print(_render_report(report))
    assert console.export_text().count("no requests") == len(report.served)
    records = ResultStore(tmp_path / "cap")
    assert not any(result.values("unanswered_percent") for result in records.results())
    assert not write(records.path, None, tmp_path / "report.html").problems


@pytest.mark.usefixtures("processes")
def test_what_was_measured_is_drawn_by_a_report(tmp_path: Path) -> None:
    measure(tmp_path / "cap", cut(1.0, 4.0))
    report = measure(tmp_path / "cap", cut(1.0, 5.0))  # a second partition replaces the first
    with pytest.raises(ClusterError, match="no leader"):  # a failed one does not
        measure(tmp_path / "cap", ClusterError("no leader"))
    results = ResultStore(tmp_path / "cap").results()
    assert [result.values("healed_at_s") for result in results] == [[5.0]] * 10
    share = {(one.side, one.level): one.answered_percent for one in report.served}
    assert share["minority", "stale"] == share["majority", WRITES] == 100
    assert share["minority", WRITES] == 1.4  # the request at the moment of the cut
    page = write(tmp_path / "cap", None, tmp_path / "report.html").page.read_text()
    assert page.count("<figure>") == 6
    assert "Clients with the minority: completed requests" in page
    assert "All 10 planned cases were measured." in page
