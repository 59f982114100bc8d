"""The study of a replicated class pairs its rounds, and all its parts reach the manual's table."""

import asyncio
import subprocess
import sys
from typing import Any

import msgspec
import pytest

from benchmarks.studies.state_machine import Figures, Measurement, alternate
from tests.cli.sandbox import Sandbox
from tests.docs.pages import ROOT, rows
from tools.figures import features
from tools.figures.pages import markdown


def table_of(output: str) -> list[list[str]]:
    def bench(kind: Any, arguments: str, turn: int = 1) -> Any:
        return output

    return rows(markdown(features.state_machine(bench)), "measure")


def test_rounds_alternate_and_each_has_its_own_ratio() -> None:
    order = []

    def measurement(name: str, rates: list[int], **more: float) -> Measurement:
        async def measure() -> Figures:
            order.append(name)
            return {"rate": rates.pop(0), **more}

        return measure

    ours, theirs = measurement("a", [10, 40, 90], elections=0), measurement("b", [20, 10, 30])
    found = asyncio.run(alternate(3, ours, {"peer": theirs}))
    assert "".join(order) == "abbaab"
    assert table_of("\n".join(msgspec.json.encode(row).decode() for row in found)) == [
        ["rate", "40 (10 to 90)", "peer", "20 (10 to 30)", "3 (0.50 to 4)"],
        ["elections", "0", "", "", ""],
    ]


@pytest.mark.long
@pytest.mark.timeout(900)
def test_all_parts_run_at_a_small_size(sandbox: Sandbox) -> None:
    sizes = "--rounds 1 --seconds 1 --calls 2000 --entries 2000"
    command = [sys.executable, "-m", "benchmarks.studies.state_machine", *sizes.split()]
    output = subprocess.check_output(command, cwd=ROOT, env=sandbox.environment, text=True)
    table = table_of(output)
    assert {row[2] for row in table} == {"`kv.put`", "PySyncObj", "a new cluster", ""}
    assert all(row[4] for row in table if row[2])


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_study_of_a_large_object_runs_at_a_small_size(sandbox: Sandbox) -> None:
    sizes = "--rounds 1 --entries 20000 --minutes 0.1"
    command = [sys.executable, "-m", "benchmarks.studies.large_object", *sizes.split()]
    output = subprocess.check_output(command, cwd=ROOT, env=sandbox.environment, text=True)
    table = {row[0]: row for row in table_of(output)}
    assert table["20,000 entries: longest call, ms"][2] == "PySyncObj"
    assert "20,000 entries, new member: until it has caught up, s" in table


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_study_of_waiting_runs_briefly(sandbox: Sandbox) -> None:
    sizes = "--rounds 1 --seconds 1 --idle-seconds 1"
    command = [sys.executable, "-m", "benchmarks.studies.waiting", *sizes.split()]
    output = subprocess.check_output(command, cwd=ROOT, env=sandbox.environment, text=True)
    table = {row[0]: row[1] for row in table_of(output)}
    assert 2 <= float(table["100 independent workers: attempts per task"]) <= 3
    assert float(table["a timer's lateness, least, ms"]) >= 0
