"""The search for the highest rate finds the true limits of model servers."""

import asyncio
from collections import Counter
from typing import NamedTuple

import pytest

from raycons.lab.bench.harness.workload import open_loop
from raycons.lab.bench.suite.loads.measuring import pool_open_loops
from raycons.lab.bench.suite.loads.search import search_rates
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.bench.suite.statistics import is_sustained
from tests.lab.calibration import virtual_time
from tests.lab.calibration.servers import ModelServer, Stall

STEP = 1.095  # the ratio of neighboring rates, which are rounded


class Run(NamedTuple):
    rate: float
    seconds: float
    measured: Measurement


async def offer(server: ModelServer, rate: float, seconds: float) -> Measurement:
    await server.drain()
    load = await open_loop(server, operations_per_second=rate, seconds=seconds, pause=asyncio.sleep)
    return pool_open_loops([load])[0]


def search(server: ModelServer, **options: float) -> tuple[Measurement, list[Run]]:
    runs: list[Run] = []

    async def measure(rate: float, seconds: float) -> Measurement:
        runs.append(Run(rate, seconds, await offer(server, rate, seconds)))
        return runs[-1].measured

    return virtual_time.run(search_rates(measure, **options)), runs


def freezing(at_s: float = 0, capacity: float = 300) -> ModelServer:
    return ModelServer(capacity=capacity, stall=Stall(at_s, seconds=1, every_s=5))


def test_a_steady_server_needs_one_long_run() -> None:
    found, runs = search(ModelServer(capacity=100), seconds=1)
    assert 100 / STEP < found.confirmed_rate <= 100
    assert [run[:2] for run in runs if run.seconds != 1] == [(found.confirmed_rate, 5)]
    assert [step.rate for step in found.steps if step.confirming] == [found.confirmed_rate]
    assert found.figures["operations_per_second"] == pytest.approx(found.confirmed_rate, rel=0.01)
    assert found.figures["p99_ms"] == pytest.approx(10 + 2, abs=0.6)
    assert found.steps[0].rate <= 100 / 4  # a light load


@pytest.mark.slow
@pytest.mark.parametrize("at_s", range(5))
def test_stalls_count_whenever_they_come(at_s: float) -> None:
    server = freezing(at_s)
    found, _ = search(server)
    assert 1 / STEP < found.confirmed_rate / server.sustained_rate < STEP
    assert 950 < found.figures["p99_ms"] < 1400


@pytest.mark.slow
def test_no_run_is_discarded() -> None:
    found, runs = search(freezing(capacity=50))
    assert max(Counter(run.rate for run in runs).values()) > 1
    assert len(found.samples) == sum(len(run.measured.samples) for run in runs)
    for step in found.steps:
        own = [run for run in runs if run.rate == step.rate]
        assert step.seconds == sum(run.seconds for run in own)
        assert step.samples == step.figures["offered"]
        slowest_ms = max(run.measured.figures["max_ms"] for run in own)
        assert step.figures["max_ms"] == pytest.approx(slowest_ms, abs=0.01)


@pytest.mark.slow
@pytest.mark.parametrize("at_s", [0.5, 1.5, 2.5, 3.5, 4.5])
@pytest.mark.parametrize("rate", [30, 37, 45])
def test_a_load_that_ends_in_a_stall_is_no_overload(rate: float, at_s: float) -> None:
    server = freezing(at_s, capacity=50)
    measured = virtual_time.run(offer(server, rate, seconds=10))
    assert is_sustained(measured.figures, rate) == (rate < server.sustained_rate)


def test_a_recovery_does_not_excuse_a_much_lower_throughput() -> None:
    server = ModelServer(stall=Stall(at_s=2, seconds=3, every_s=6))
    figures = virtual_time.run(offer(server, 50, seconds=10)).figures
    assert figures["recovered"] and not is_sustained(figures, 50)


@pytest.mark.parametrize("rate", [95, 105])
def test_a_few_slow_answers_are_no_backlog_to_recover_from(rate: float) -> None:
    server = ModelServer(capacity=100, latencies_s=[0.002] * 199 + [3])
    measured = virtual_time.run(offer(server, rate, seconds=10))
    assert is_sustained(measured.figures, rate) == (rate < server.sustained_rate)


@pytest.mark.parametrize(("stall_s", "capacity"), [(0.5, 25), (1.1, 40), (2, 35)])
def test_a_slowdown_after_a_recovery_is_an_overload(stall_s: float, capacity: float) -> None:
    server = ModelServer(capacity=150, stall=Stall(at_s=1, seconds=stall_s))

    async def slow_down() -> Measurement:
        asyncio.get_running_loop().call_later(7, setattr, server, "capacity", capacity)
        return await offer(server, 50, seconds=10)

    assert not is_sustained(virtual_time.run(slow_down()).figures, 50)


@pytest.mark.slow
def test_the_bound_limits_the_rate() -> None:
    class Batching(ModelServer):
        """Each request of the last 200 ms adds 1 ms, so 50 ms mean 250 per second."""

        async def __call__(self, *_: object) -> None:
            since_s = virtual_time.now() - 0.2
            self.latencies_s = [sum(one.arrived_s > since_s for one in self.log[-200:]) / 1e3]
            await super().__call__()

    found, _ = search(Batching(), max_p99_ms=40)
    assert 200 / STEP < found.confirmed_rate <= 200
    assert found.figures["p99_ms"] <= 40


@pytest.mark.slow
@pytest.mark.parametrize(
    ("server", "options"),
    [
        (freezing(), {"max_p99_ms": 50}),  # short runs between two stalls pass
        (ModelServer(latencies_s=[0.002] * 39 + [0.2]), {"max_p99_ms": 50}),  # as do a few samples
        (ModelServer(refuses_every=10), {}),
    ],
)
def test_there_may_be_no_rate(server: ModelServer, options: dict[str, float]) -> None:
    found, runs = search(server, **options)
    assert (found.confirmed_rate, found.figures) == (0, {"operations_per_second": 0})
    assert sum(run.seconds == 10 for run in runs) <= 8
