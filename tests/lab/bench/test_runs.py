"""The cases of a single command, and the ratios in a comparison."""

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator
from typing import Any
from unittest.mock import AsyncMock, Mock

import numpy as np
import pytest

from raycons.errors import ClusterError
from raycons.lab.bench import runs
from raycons.lab.bench.harness.workload import ClosedLoopResult
from raycons.lab.bench.keys import bound
from raycons.lab.bench.runs import run_blocking_cases, run_case
from raycons.lab.bench.suite.records import Spread


def test_the_cases_alternate_in_their_order() -> None:
    turns, progress = itertools.count(), Mock()
    cases = dict.fromkeys("cab", lambda: {"turn": next(turns)})
    results = run_blocking_cases(cases, 7, progress)
    assert [results[name].values("turn") for name in "cab"] == [
        [*range(n, 21, 3)] for n in range(3)
    ]
    assert [call.args for call in progress.mock_calls] == [(done, 21) for done in range(22)]
    assert results["c"].spreads(turn=0, other=0) == {"turn": Spread(9, 0, 18), "other": None}


def test_the_first_failure_ends_a_command() -> None:
    cases = {"failing": Mock(side_effect=ClusterError("no leader")), "next": Mock()}
    with pytest.raises(ClusterError, match="no leader"):
        run_blocking_cases(cases, 2, Mock())
    cases["next"].assert_not_called()


@pytest.mark.parametrize(("min_seconds", "rounds"), [(0, 3), (2.5, 3), (4.5, 5)])
def test_rounds_are_added_until_the_time_has_passed(
    min_seconds: float, rounds: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    one_second = AsyncMock(return_value={})
    monkeypatch.setattr(runs, "time", Mock(monotonic=lambda: one_second.await_count))
    assert len(asyncio.run(run_case(one_second, 3, min_seconds=min_seconds)).rounds) == rounds


@pytest.mark.parametrize("operation", ["write", "read"])
def test_the_ratio_is_the_median_of_the_rounds_ratios(
    operation: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    @contextlib.asynccontextmanager
    async def trio() -> AsyncIterator[int]:
        begun.append("trio")
        yield 1234

    begun: list[str] = []
    ours = [
        ClosedLoopResult(64, n, 1, np.full(n, ms / 1e3)) for n, ms in ((50, 2), (20, 1), (40, 3))
    ]
    bounds = [{"operations_per_second": n, "p50_ms": ms} for n, ms in ((100, 1), (200, 1), (50, 2))]
    monkeypatch.setattr(bound, f"{operation}_load", AsyncMock(side_effect=ours))
    monkeypatch.setattr(bound, "measure", AsyncMock(side_effect=bounds))
    monkeypatch.setattr(bound, "three_replicas", trio)
    monkeypatch.setattr(bound, "require_single_host", AsyncMock())
    options: Any = {"operation": operation, "clients": 64, "rounds": 3, "progress": Mock()}
    compared = asyncio.run(bound.compare_report(Mock(), **options))
    assert compared["throughput_ratio"] == Spread(0.5, 0.1, 0.8)
    assert compared["p50_ratio"] == Spread(1.5, 1.0, 2.0)
    assert compared["bound_operations_per_second"] == Spread(100, 50, 200)
    assert [each["bound"] for each in compared["samples"]] == bounds
    assert begun == ["trio"]  # one for all rounds
