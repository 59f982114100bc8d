"""Closed and open loops, on a clock that the test controls."""

import asyncio
import time
import tracemalloc
from collections.abc import Awaitable, Callable
from itertools import pairwise
from typing import Any

import numpy as np
import pytest

from raycons.errors import Unavailable
from raycons.lab.bench.harness.workload import (
    ClosedLoopResult,
    OpenLoopResult,
    closed_loop,
    open_loop,
    summarize,
)


class ManualClock:
    """Time that passes only in operations."""

    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


def test_counts_what_completes_after_the_warm_up() -> None:
    clock = ManualClock()
    numbers: list[int] = []

    async def operation(number: int) -> None:
        numbers.append(number)
        clock.now += 0.1

    load = asyncio.run(closed_loop(operation, clients=1, seconds=1.0, warm_up_s=0.55, clock=clock))
    # 15 operations of 0.1 s end before 1.55 s, a 16th is cut by the end; 5 end in the warm-up.
    assert numbers == list(range(len(numbers)))
    assert load.operations == len(numbers) - 5 - 1 == 10
    assert load.latencies_s == pytest.approx([0.1] * 11)
    assert load.operations_per_second == pytest.approx(10)


def test_an_operation_that_spans_the_warm_up_counts_in_full() -> None:
    clock = ManualClock()
    durations = iter([3.0, 0.5, 0.5, 9.0])

    async def operation(_: int) -> None:
        clock.now += next(durations)

    load = asyncio.run(closed_loop(operation, clients=1, seconds=2.0, warm_up_s=2.0, clock=clock))
    assert list(load.latencies_s) == [3.0, 0.5, 0.5]


def test_as_many_operations_are_under_way_as_there_are_clients() -> None:
    clock = ManualClock()
    under_way = most = 0

    async def operation(_: int) -> None:
        nonlocal under_way, most
        under_way += 1
        most = max(most, under_way)
        await asyncio.sleep(0)
        clock.now += 0.01
        under_way -= 1

    asyncio.run(closed_loop(operation, clients=7, seconds=1.0, warm_up_s=0.0, clock=clock))
    assert most == 7


def test_an_error_ends_the_load() -> None:
    async def operation(_: int) -> None:
        raise RuntimeError("broken")

    with pytest.raises(ExceptionGroup, match="unhandled"):
        asyncio.run(closed_loop(operation, clients=2, seconds=1.0))


def test_no_clients_are_refused() -> None:
    async def operation(_: int) -> None: ...

    with pytest.raises(ValueError, match="at least 1"):
        asyncio.run(closed_loop(operation, clients=0, seconds=1.0))


def test_summary_of_known_latencies() -> None:
    latencies = np.arange(1, 101) / 1000.0
    report = summarize(ClosedLoopResult(4, 100, 2.0, latencies))
    assert (report.operations_per_second, report.p50_ms, report.p99_ms) == (50, 50.5, 99.01)
    assert all(a <= b for a, b in pairwise((report.p50_ms, report.p99_ms)))


async def at_rate(
    clock: ManualClock,
    operation: Callable[[int], Awaitable[object]],
    rate: float = 10,
    **arguments: Any,
) -> OpenLoopResult:
    """An open loop in virtual time."""

    async def pause(seconds: float) -> None:
        until = clock.now + seconds
        await asyncio.sleep(0)  # the operations that have begun go on meanwhile
        clock.now = max(clock.now, until)

    return await open_loop(
        operation, operations_per_second=rate, clock=clock, pause=pause, **arguments
    )


def test_latency_counts_from_when_an_operation_was_due() -> None:
    clock = ManualClock()

    async def operation(number: int) -> None:
        if number == 10:  # everything stands still for half a second
            clock.now += 0.5

    load = asyncio.run(at_rate(clock, operation, seconds=2.0, warm_up_s=1.0))
    assert (load.operations, load.unanswered) == (20, 0)
    # Those that were due meanwhile waited for what was left of it.
    expected = [0.5, 0.4, 0.3, 0.2, 0.1, *[0.0] * 15]
    assert load.latencies_s == pytest.approx(expected, abs=0.002)
    assert load.operations_per_second == pytest.approx(10)


def test_what_is_never_answered_counts_until_the_loop_gives_up() -> None:
    clock = ManualClock()

    async def operation(number: int) -> None:
        if number == 3:
            await asyncio.Event().wait()

    load = asyncio.run(at_rate(clock, operation, seconds=1.0, warm_up_s=0.0, patience_s=0.01))
    assert (load.operations, load.unanswered) == (10, 1)
    assert load.latencies_s[3] == pytest.approx(0.6, abs=0.002)


def test_an_open_loop_keeps_its_rate_in_real_time() -> None:
    async def operation(_: int) -> None: ...

    began = time.perf_counter()
    load = asyncio.run(open_loop(operation, operations_per_second=500, seconds=0.2, warm_up_s=0))
    assert (load.operations, load.unanswered) == (100, 0)
    assert time.perf_counter() - began > 0.19


def test_an_error_ends_an_open_loop() -> None:
    async def operation(_: int) -> None:
        raise RuntimeError("broken")

    with pytest.raises(ExceptionGroup, match="unhandled"):
        asyncio.run(at_rate(ManualClock(), operation, seconds=1.0))


@pytest.mark.slow
def test_an_overload_accounts_for_every_operation_in_bounded_memory() -> None:
    clock, sent = ManualClock(), []

    async def operation(number: int) -> None:
        sent.append(number)
        if number < 3:
            raise Unavailable("timed out")
        if number >= 10:
            await asyncio.Event().wait()

    tracemalloc.start()
    try:
        load = asyncio.run(
            at_rate(
                clock, operation, 5e5, seconds=2, warm_up_s=0, patience_s=0.01, max_in_flight=50
            )
        )
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert (load.failed, load.completed, load.unanswered, load.dropped) == (3, 7, 50, 10**6 - 60)
    assert len(sent) == len(load.latencies_s) == 60
    assert peak_bytes < load.operations


def test_an_overload_reports_the_rate_at_which_operations_complete() -> None:
    clock = ManualClock()

    async def operation(_: int) -> None:
        clock.now += 0.001

    load = asyncio.run(at_rate(clock, operation, 60_000, seconds=2, warm_up_s=0.5))
    assert load.operations_per_second == pytest.approx(1000, rel=0.01)
    assert load.dropped > 100_000


def test_a_closed_loop_counts_the_errors_that_it_tolerates() -> None:
    clock = ManualClock()

    async def operation(number: int) -> None:
        clock.now += 1
        if number % 2:
            raise Unavailable("timed out")

    load = asyncio.run(
        closed_loop(
            operation, clients=1, seconds=10, warm_up_s=0, clock=clock, tolerated=(Unavailable,)
        )
    )
    assert (load.operations, load.failed) == (5, 5)
