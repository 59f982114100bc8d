"""The report of a demonstration: its text, tables and charts agree."""

import asyncio
import re
from pathlib import Path
from unittest.mock import AsyncMock

import numpy as np
import pytest

from raycons.lab.bench.demo.run import demo_plan
from raycons.lab.bench.harness.workload import ClosedLoopResult
from raycons.lab.bench.runs import run_once
from raycons.lab.bench.suite.elections.timeline import failover_measurement
from raycons.lab.bench.suite.latencies import closed_loop_measurement
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.runner import Measurement, begin_suite
from raycons.lab.report.content import failovers
from raycons.lab.report.content.sections import sections
from raycons.lab.report.loading import read
from tests.lab.report.suites import ENVIRONMENT

SILENCE_S = 0.025


@pytest.fixture
def results(tmp_path: Path) -> Path:
    """Of 64 clients that write 50,000 times a second, and wait for 25 ms after a kill."""
    times_s = np.arange(0, 3, 1 / 50_000)
    fault_s = 1.5
    times_s = times_s[(times_s < fault_s) | (times_s > fault_s + SILENCE_S)]
    measured = (
        closed_loop_measurement(ClosedLoopResult(64, 250_000, 5.0, np.full(250_000, 0.00128))),
        Measurement({"p50_ms": 27.5, "max_ms": 30.0}, np.array([SILENCE_S, 0.03])),
        Measurement({"p50_ms": 300.0, "max_ms": 300.0}, np.array([0.3])),
        failover_measurement(times_s, fault_s),
    )
    records, plan = ResultStore(tmp_path), demo_plan()
    begin_suite(records, plan, ENVIRONMENT)
    asyncio.run(run_once(plan.cases, records, AsyncMock(side_effect=measured)))
    return tmp_path


def test_the_silence_of_the_table_is_a_gap_in_the_chart(
    results: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    drawn = {}

    def plot(title: str, *rest: object, **more: object) -> str:
        [line] = rest[2]  # type: ignore[misc]
        drawn[title] = [point.y for point in line.points]
        return ""

    monkeypatch.setattr(failovers, "plot", plot)
    [failover] = [part for part in sections(read(results)) if part.anchor == "failover"]
    assert "25" in failover.tables[0].rows[0]
    assert "64 clients" in failover.pictures[0].note
    from_afar, close_by = drawn.values()
    assert np.median(from_afar) == pytest.approx(50_000, rel=0.01)  # as the verdict says
    assert close_by.count(0) >= 3
    assert np.median(close_by) == pytest.approx(50_000, rel=0.01)


def test_only_figures_that_a_table_has_are_explained(results: Path) -> None:
    for part in sections(read(results)):
        heads = " ".join(head for table in part.tables for head in table.heads)
        for word in re.findall(r"\b([A-Z]\w+):", " ".join(part.words)):
            assert word.lower() in heads, part.title
    assert not any("detection" in words for part in sections(read(results)) for words in part.words)
