"""The rounds of `raycons demo --compare`, on a simulated host that keeps slowing down."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from benchmarks.equal_rows import SecondRow
from raycons.errors import ClusterError
from raycons.lab.bench.demo import comparison
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.suite.latencies import measurement
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.bench.suite.setups import Setup
from raycons.lab.report.differences import differences
from raycons.lab.report.loading import read
from tests.lab.report.suites import ENVIRONMENT

SETUPS = Setup(Shape()), SecondRow(Shape()), Setup(Shape(protocol="multipaxos"))
RATES = {"raft": 10_000, "multipaxos": 7_000}


class Host:
    """Takes the place of a `LoadRunner`. Each measurement is 1 % slower than the one before."""

    def __init__(self) -> None:
        self.started: set[Setup] = set()
        self.measured: list[LoadCase] = []
        self.broken: Setup | None = None
        self.min_seconds = 0.0

    async def cluster_of(self, planned: LoadCase) -> None:
        self.started.add(planned.setup)
        if planned.setup == self.broken:
            raise ClusterError("its cluster did not start")

    @contextlib.asynccontextmanager
    async def connected(self, planned: LoadCase) -> AsyncIterator[Any]:
        await self.cluster_of(planned)
        yield partial(self.measure, planned, 0)

    async def measure(self, planned: LoadCase, number: int) -> Measurement:
        assert self.started == {*SETUPS}
        if planned.seconds < self.min_seconds:
            raise ClusterError("no operation completed")
        self.measured.append(planned)
        rate = RATES[planned.shape.protocol] * 0.99 ** len(self.measured)
        return measurement(np.full(5, 0.001), operations_per_second=rate)


@pytest.fixture
def host(monkeypatch: pytest.MonkeyPatch) -> Host:
    host = Host()
    monkeypatch.setattr(comparison, "LoadRunner", lambda: contextlib.nullcontext(host))
    monkeypatch.setattr(comparison, "describe_environment", lambda: ENVIRONMENT)
    for name, value in {"SETUPS": SETUPS, "ROUNDS": 5, "KILLS": 0, "PAUSES": 0}.items():
        monkeypatch.setattr(comparison, name, value)
    return host


def compare(folder: Path) -> list[comparison.ProtocolResult]:
    run = comparison.compare_protocols(ResultStore(folder), lambda step: None)
    return asyncio.run(run).protocols


def test_only_the_real_difference_is_claimed(host: Host, tmp_path: Path) -> None:
    first, second, _ = (row.operations_per_second for row in compare(tmp_path))
    assert second == pytest.approx(first, rel=0.03)
    assert [planned.clients for planned in host.measured] == [1, 1, 1, 8, 8, 8, 64, 64, 64] * 5
    equal, slower = (effects[0] for _, effects in differences(read(tmp_path)))
    assert equal.startswith("Within the noise: throughput")
    assert slower.startswith("Exceeds the noise: throughput -")


def test_only_probed_rounds_have_the_long_warm_up(host: Host, tmp_path: Path) -> None:
    compare(tmp_path)
    warm_ups_s = [planned.warm_up_s for planned in host.measured]
    assert warm_ups_s == [comparison.PROBED_WARM_UP_S] * 9 + [comparison.WARM_UP_S] * 36


@pytest.mark.parametrize("stall_s", [0.3, 5.0])
def test_a_round_without_a_write_is_repeated_for_longer(
    host: Host, tmp_path: Path, stall_s: float
) -> None:
    host.min_seconds = stall_s
    assert all(row.operations_per_second and not row.problems for row in compare(tmp_path))


def test_a_cluster_that_does_not_start_fails_only_its_row(host: Host, tmp_path: Path) -> None:
    host.broken = SETUPS[0]
    failed, *others = compare(tmp_path)
    assert "did not start" in failed.problems[0] and not failed.operations_per_second
    assert all(row.operations_per_second and not row.problems for row in others)
