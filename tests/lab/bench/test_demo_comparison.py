"""The rounds of `raycons demo --compare`, on a simulated host that keeps slowing down."""

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from msgspec.structs import replace

from raycons.errors import ClusterError
from raycons.lab.bench.demo import comparison
from raycons.lab.bench.demo.time_slices import PROBED_WARM_UP_S
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.suite.latencies import measurement
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.bench.suite.setups import Setup
from raycons.lab.report.analysis.differences import differences
from raycons.lab.report.first_screen.highlights import highlights
from raycons.lab.report.loading import read
from tests.lab.report.suites import ENVIRONMENT


class SecondRow(Setup, frozen=True):
    """An equal cluster under another name."""

    @property
    def subject(self) -> str:
        return f"{super().subject} again"

    @property
    def suffix(self) -> str:
        return f"{super().suffix}-again"


SETUPS = Setup(Shape()), SecondRow(Shape()), Setup(Shape(protocol="multipaxos"))
SLICES = comparison.SLICES
RATES = {"raft": 10_000, "multipaxos": 7_000}


class Host:
    """Takes the place of a `LoadRunner`. Each measurement is 0.2 % slower than the one before."""

    def __init__(self) -> None:
        self.started: set[Setup] = set()
        self.measured: list[LoadCase] = []
        self.broken: Setup | None = None
        self.min_seconds = 0.0
        self.noise: Callable[[], float] = lambda: 1.0
        self.leader: Callable[[], int] = lambda: 1
        self.crashed: Callable[[LoadCase], bool] = lambda planned: False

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
        if self.crashed(planned):
            raise RuntimeError("its members crashed")
        self.measured.append(planned)
        rate = RATES[planned.shape.protocol] * 0.998 ** len(self.measured) * self.noise()
        measured = measurement(np.full(5, 0.001), operations_per_second=rate, failed=0)
        return replace(measured, leader=self.leader())


@pytest.fixture
def host(monkeypatch: pytest.MonkeyPatch) -> Host:
    host = Host()
    monkeypatch.setattr(comparison, "LoadRunner", lambda: contextlib.nullcontext(host))
    monkeypatch.setattr(comparison, "describe_environment", lambda: ENVIRONMENT)
    for name, value in {"SETUPS": SETUPS, "ROUNDS": 3, "KILLS": 0, "PAUSES": 0}.items():
        monkeypatch.setattr(comparison, name, value)
    return host


def compare(folder: Path) -> list[comparison.ProtocolResult]:
    run = comparison.compare_protocols(ResultStore(folder), lambda step: None)
    return asyncio.run(run).protocols


def test_only_the_real_difference_is_claimed(host: Host, tmp_path: Path) -> None:
    first, second, _ = (row.operations_per_second for row in compare(tmp_path))
    assert second == pytest.approx(first, rel=0.03)
    equal, slower = (effects[0] for _, effects in differences(read(tmp_path)))
    assert equal.startswith("Within the noise: throughput")
    assert slower.startswith("Exceeds the noise: throughput -")


def test_the_clusters_alternate_within_a_round(host: Host, tmp_path: Path) -> None:
    compare(tmp_path)
    turns = [host.measured[start : start + 3] for start in range(0, len(host.measured), 3)]
    assert all({load.setup for load in turn} == {*SETUPS} for turn in turns)
    clients = [{load.clients for load in turn} for turn in turns]
    assert clients == ([{1}] * SLICES + [{8}] * SLICES + [{64}] * SLICES) * 3
    assert {load.seconds for load in host.measured} == {comparison.LOAD_S / SLICES}


def test_a_round_pools_its_slices(host: Host, tmp_path: Path) -> None:
    """The host is twice as fast in one slice of each round."""
    speeds = itertools.cycle([1.0] * 3 * (SLICES - 1) + [2.0] * 3)
    host.noise = lambda: next(speeds) / 0.998 ** len(host.measured)
    raft, *_ = compare(tmp_path)
    mean = RATES["raft"] * (SLICES + 1) / SLICES
    assert raft.operations_per_second == pytest.approx(dict.fromkeys((1, 8, 64), mean), abs=0.1)
    assert f"split into {SLICES} alternating time slices" in highlights(read(tmp_path)).note
    records = ResultStore(tmp_path)
    for result in records.results():
        if result.rounds:
            assert [*records.sample_counts(result.case.name).values()] == [5 * SLICES] * 3


def test_a_new_leader_between_two_slices_is_recorded(host: Host, tmp_path: Path) -> None:
    host.leader = lambda: 1 if len(host.measured) <= 3 else 2
    compare(tmp_path)
    first = next(ResultStore(tmp_path).results())
    assert [one.leader_changed for one in first.rounds] == [True, False, False]


@pytest.mark.slow
def test_each_load_is_probed_once_and_the_largest_in_each_round(host: Host, tmp_path: Path) -> None:
    compare(tmp_path)
    probed = [load.clients for load in host.measured if load.warm_up_s == PROBED_WARM_UP_S]
    assert probed == [1] * 3 + [8] * 3 + [64] * 3 * 3


def test_a_cluster_that_fails_in_a_round_keeps_its_earlier_ones(host: Host, tmp_path: Path) -> None:
    first_round = 9 * SLICES
    host.crashed = lambda load: load.setup == SETUPS[2] and len(host.measured) > first_round + 5
    *others, failed = compare(tmp_path)
    assert "its members crashed" in failed.problems[0]
    assert all(row.operations_per_second and not row.problems for row in others)
    results = [one for one in ResultStore(tmp_path).results() if one.rounds]
    assert [len(one.rounds) for one in results] == [3] * 6 + [1] * 3


@pytest.mark.slow
@pytest.mark.parametrize("stall_s", [0.3, 5.0])
def test_a_slice_without_a_write_is_repeated_for_longer(
    host: Host, tmp_path: Path, stall_s: float
) -> None:
    host.min_seconds = stall_s
    assert all(row.operations_per_second and not row.problems for row in compare(tmp_path))


def test_a_cluster_that_does_not_start_fails_only_its_row(host: Host, tmp_path: Path) -> None:
    host.broken = SETUPS[0]
    failed, *others = compare(tmp_path)
    assert "did not start" in failed.problems[0] and not failed.operations_per_second
    assert all(row.operations_per_second and not row.problems for row in others)
