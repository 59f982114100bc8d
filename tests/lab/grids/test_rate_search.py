"""`rate="auto"`, on a model of a cluster."""

import asyncio
from functools import partial
from pathlib import Path

import pytest

from raycons.lab import load
from raycons.lab.bench.suite.loads.search import search_rates
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.grids.planning import plan_grid
from tests.lab.report.suites import fill_plan, serve


@pytest.mark.parametrize("capacity", [2, 20, 249, 1100, 3333, 15_000, 90_000])
def test_the_search_finds_the_capacity_despite_a_stall(capacity: int) -> None:
    offered = []

    async def measure(rate: float, seconds: float) -> Measurement:
        offered.append(rate)
        return await serve(0 if len(offered) == 1 else capacity, rate)

    found = asyncio.run(search_rates(measure))
    assert 0.9 * capacity < found.figures["operations_per_second"] <= capacity
    assert found.limited_by == "member"
    assert len(offered) <= 22


def test_each_rate_has_its_row_and_its_samples(tmp_path: Path) -> None:
    fill_plan(tmp_path, plan_grid({"rate": "auto", "fault": [None, "kill"]}))
    rows, samples = load(tmp_path).to_pandas().query("fault == 'none'"), load(tmp_path).samples()
    assert rows.query("sustained == True").groupby("round").rate.max().tolist() == [8e3, 4e3, 2e3]
    assert {*rows.query("sustained == False").limited_by} == {"member"}
    medians = samples.groupby(["round", "rate"]).latency_ms.median()
    assert medians.tolist() == pytest.approx(rows.p50_ms.tolist(), abs=0.01)
    assert samples.failover_ms.count() == 6


def test_two_busy_seconds_cost_at_most_two_steps_whenever_they_come() -> None:
    async def search(busy_from_s: float) -> float | None:
        now_s = 0.0

        async def measure(rate: float, seconds: float) -> Measurement:
            nonlocal now_s
            is_busy = busy_from_s - seconds < now_s < busy_from_s + 2
            now_s += seconds
            return await serve(1000 if is_busy else 6800, rate)

        return (await search_rates(measure, seconds=1)).confirmed_rate

    assert {asyncio.run(search(at_s)) for at_s in range(20)} <= {5660, 6170, 6730}


def test_long_runs_correct_a_bracket_that_is_too_low() -> None:
    capacity = 2000

    async def measure(rate: float, seconds: float) -> Measurement:
        nonlocal capacity
        if seconds == 5:
            capacity = 6800
        return await serve(capacity, rate)

    assert asyncio.run(search_rates(measure, seconds=1)).confirmed_rate == 6730


def test_the_search_ends_at_the_highest_rate_that_can_be_offered() -> None:
    assert 450_000 < asyncio.run(search_rates(partial(serve, 1e9))).confirmed_rate <= 500_000
