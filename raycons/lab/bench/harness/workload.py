"""The loads of one process: a closed loop with N clients, and an open loop with a fixed rate.

In a closed loop each client is a coroutine that waits for an answer before it sends the next
request. So there are as many operations in flight as clients, and operations per second = clients /
mean latency.

In an open loop, operations begin at fixed times, whether or not earlier ones have been answered,
like the requests of many independent users. Latency counts from the time at which an operation was
due. So the delays of a stall are included, which avoids "coordinated omission".

Under overload, an open loop limits the operations in flight, and drops those that it cannot send in
time. It only counts them, so its memory does not grow with the offered rate.
"""

import asyncio
import contextlib
import math
import time
from array import array
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from typing import Any

import msgspec
import numpy as np
import numpy.typing as npt

from raycons.errors import OutcomeUnknown, Overloaded, Unavailable
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.measures import percentile_ms, throughput

Clock = Callable[[], float]
Operation = Callable[[int], Awaitable[object]]
Pause = Callable[[float], Awaitable[object]]
# The call behind a latency: its start within the measurement, the index of the operation that was
# called, and the number that it was called with.
CALL = np.dtype([("start_s", np.float64), ("operation", np.int32), ("number", np.int64)])
Calls = npt.NDArray[np.void]

MAX_OPERATIONS_PER_SECOND = 500_000  # more than a process can offer

# Operations due within this time begin together: each wake-up takes about 50 microseconds.
PACE_S = 0.0005
MAX_BURST = 256  # operations per wake-up, so that a client that is behind still reads its replies
MIN_TREND_SAMPLES = 10
BACKLOG_PERIODS = 100  # a load is split into this many, to follow its backlog
BACKLOG_TOLERANCE = 0.15  # of the largest backlog so far
MAX_IN_FLIGHT = 10_000
MAX_LAG_S = 1.0  # an operation that cannot be sent within this time is dropped

OVERLOAD_ERRORS = (Overloaded, Unavailable, OutcomeUnknown)


class ClosedLoopResult(msgspec.Struct, frozen=True):
    """The result of a closed loop."""

    clients: int
    operations: int  # completed during the measurement, after the warm-up
    seconds: float
    # Of those, and of the operations in flight at the end, in the order in which they ended.
    latencies_s: npt.NDArray[np.float64]
    total_answers: int = 0  # including those before and after the measurement
    failed: int = 0  # after the warm-up
    # The finished fractions of the operations in flight at the end, minus those at the start.
    # Without them, clients that move in waves would gain or lose up to a whole wave.
    fractions: float = 0.0
    calls: Calls | None = None  # one for each latency

    @property
    def operations_per_second(self) -> float:
        return throughput(self.operations + self.fractions, self.seconds)

    def percentile_ms(self, percent: float) -> float:
        """A percentile of the latency in milliseconds; NaN if no operation completed."""
        return percentile_ms(self.latencies_s, percent)


class OpenLoopResult(msgspec.Struct, frozen=True):
    """The result of an open loop."""

    operations: int  # due during the measurement, after the warm-up
    failed: int  # they timed out, or were refused for overload
    unanswered: int  # still in flight when the loop gave up
    dropped: int  # never sent
    seconds: float
    answers: int  # that arrived within `seconds`; a backlog that drains later does not count
    total_answers: int  # including those of the warm-up and the backlog
    # Of the operations that were sent, by due time: until they ended, or the loop gave up.
    latencies_s: npt.NDArray[np.float64]
    calls: Calls | None = None  # one for each latency

    @property
    def backlog_growth(self) -> float:
        """By how many seconds per second the latency rose, beyond its scatter.

        It compares the fast operations of the last third with the slow ones of the first.
        """
        first, _, last = np.array_split(self.latencies_s, 3)
        if len(last) < MIN_TREND_SAMPLES:
            return 0.0
        rise_s = float(np.percentile(last, 25) - np.percentile(first, 75))
        return max(0.0, rise_s / (self.seconds / 2))

    @property
    def has_recovered(self) -> bool:
        """Whether a backlog was gone in the second half, and at most a similar stall followed.

        A load that ends in a recurring stall has missing answers and a rising latency, just like an
        overload. But an overloaded system never catches up. And a stall delays its first operations
        the most, whereas an overload delays each one more than the last.
        """
        count = min(BACKLOG_PERIODS, len(self.latencies_s) // MIN_TREND_SAMPLES)
        if not count:
            return False
        # A backlog delays all operations, so a few slow ones do not count.
        levels_s = np.array([np.median(part) for part in np.array_split(self.latencies_s, count)])
        levels_s -= levels_s.min()
        peaks_s = np.maximum.accumulate(levels_s)
        is_clear = levels_s < BACKLOG_TOLERANCE * peaks_s
        is_worst_over = peaks_s[-1] <= (1 + BACKLOG_TOLERANCE) * peaks_s
        if not (is_clear & is_worst_over)[count // 2 :].any():
            return False
        last_s = levels_s[np.flatnonzero(is_clear)[-1] + 1 :]  # the backlog at the end, if any
        # A stall may begin in the middle of the first period.
        return not len(last_s) or bool(last_s[-1] <= (1 + BACKLOG_TOLERANCE) * last_s[:2].max())

    @property
    def completed(self) -> int:
        """The number of operations that were answered, however late."""
        return self.operations - self.failed - self.unanswered - self.dropped

    @property
    def operations_per_second(self) -> float:
        """Answers per second while the load was offered."""
        return throughput(self.answers, self.seconds)


class LoadReport(msgspec.Struct, frozen=True):
    """The summary of a load."""

    operations_per_second: int
    p50_ms: float
    p99_ms: float
    clients: int
    operations: int
    seconds: float


def summarize(load: ClosedLoopResult) -> LoadReport:
    """Round a load's figures to the digits that are reproducible."""
    return LoadReport(
        operations_per_second=round(load.operations_per_second),
        p50_ms=round(load.percentile_ms(50), 3),
        p99_ms=round(load.percentile_ms(99), 3),
        clients=load.clients,
        operations=load.operations,
        seconds=round(load.seconds, 3),
    )


def closed_loop_result(
    timelines: Sequence[Sequence[float]], begin: float, end: float, calls: Sequence[Calls] = ()
) -> ClosedLoopResult:
    """Measure a period. A client's timeline has the time of its start, and then of each answer.

    Operations that are in flight at either end keep their full latency: without them, the slowest
    would be missing. `calls` may have the call behind each answer of each client.

    >>> load = closed_loop_result([[0, 4, 8, 12]], begin=5, end=10)
    >>> load.operations, load.latencies_s.tolist(), load.operations_per_second
    (1, [4.0, 4.0], 0.25)
    """
    ends, latencies, measured, progress = [], [], [], 0.0
    for client, timeline in enumerate(timelines):
        times = np.asarray(timeline, dtype=np.float64)
        overlaps = (times[:-1] < end) & (times[1:] >= begin)
        ends.append(times[1:][overlaps])
        latencies.append(np.diff(times)[overlaps])
        measured += [calls[client][overlaps]] if calls else []
        progress += float(np.ptp(np.interp((begin, end), times, np.arange(len(times)))))
    ended = np.concatenate(ends)
    completed, order = int((ended < end).sum()), np.argsort(ended, kind="stable")
    # While the first operations still fill the server's queue, waiting is no measure of progress.
    is_warm = all(len(timeline) > 1 and timeline[1] <= begin for timeline in timelines)
    return ClosedLoopResult(
        clients=len(timelines),
        operations=completed,
        seconds=round(end - begin, 6),
        latencies_s=np.concatenate(latencies)[order],
        total_answers=sum(len(timeline) - 1 for timeline in timelines),
        fractions=progress - completed if is_warm else 0.0,
        calls=np.concatenate(measured)[order] if calls else None,
    )


def _calls(starts_s: npt.ArrayLike, operations: npt.ArrayLike, numbers: npt.ArrayLike) -> Calls:
    calls = np.empty(np.size(starts_s), CALL)
    calls["start_s"], calls["operation"], calls["number"] = starts_s, operations, numbers
    return calls


async def closed_loop(
    *operations: Operation,
    clients: int,
    seconds: float,
    warm_up_s: float = 0.5,
    clock: Clock | None = None,
    tolerated: tuple[type[Exception], ...] = (),
) -> ClosedLoopResult:
    """Run `clients` coroutines that repeatedly call an operation, and measure the calls.

    Args:
        operations: one for each connection, called with the number of the call, from 0 on. Client
            i uses connection i modulo their number.
        clients: how many coroutines, at least 1.
        seconds: how long to measure, after the warm-up.
        warm_up_s: how long the load runs before the measurement.
        clock: a monotonic clock, in seconds; by default `time.perf_counter`.
        tolerated: the errors that are counted as failed operations. The client's wait continues,
            so the time of a failure is part of its next latency.

    Raises:
        any other error of an operation; the other clients are cancelled.
    """
    if clients < 1:
        raise ValueError(f"clients: expected at least 1, got {clients}")
    clock = clock or time.perf_counter
    timelines = [array("d") for _ in range(clients)]
    numbers = [array("q") for _ in range(clients)]  # of the calls that each had answered
    unserved_s: list[float] = []  # the waits of the clients whose last operation failed
    unserved: list[tuple[float, int, int]] = []  # their calls
    issued = failed = 0

    async def client(index: int, timeline: array[float], answered: array[int]) -> None:
        nonlocal issued, failed
        operation = operations[index]
        timeline.append(now := clock())
        while now < end:
            number = issued
            issued += 1
            try:
                await operation(number)
            except tolerated:
                await asyncio.sleep(0)  # a refusal can come without yielding to the event loop
                now = clock()
                failed += now >= begin
            else:
                timeline.append(now := clock())
                answered.append(number)
        if now > timeline[-1]:
            unserved_s.append(now - timeline[-1])
            unserved.append((timeline[-1] - begin, index, number))

    with collector_paused():
        begin = clock() + warm_up_s
        end = begin + seconds
        async with asyncio.TaskGroup() as group:
            for each, timeline in enumerate(timelines):
                group.create_task(client(each % len(operations), timeline, numbers[each]))
    calls = [
        _calls(np.asarray(timeline)[:-1] - begin, each % len(operations), numbers[each])
        for each, timeline in enumerate(timelines)
    ]
    load = closed_loop_result(timelines, begin, end, calls)
    assert load.calls is not None
    return msgspec.structs.replace(
        load,
        latencies_s=np.append(load.latencies_s, unserved_s),
        calls=np.append(load.calls, np.array(unserved, CALL)),
        failed=failed,
    )


@contextlib.asynccontextmanager
async def in_background(*clients: Coroutine[Any, Any, object]) -> AsyncIterator[None]:
    """Run each client in a task, and cancel them at the end. Their errors are dropped."""
    tasks = [asyncio.create_task(client) for client in clients]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _sleep_precisely(seconds: float) -> None:
    """Sleep in a thread, because the timers of an event loop round to milliseconds."""
    await asyncio.get_running_loop().run_in_executor(None, time.sleep, seconds)


async def open_loop(
    *operations: Operation,
    operations_per_second: float,
    seconds: float,
    warm_up_s: float = 0.5,
    patience_s: float = 5.0,
    max_in_flight: int = MAX_IN_FLIGHT,
    clock: Clock | None = None,
    pause: Pause = _sleep_precisely,
) -> OpenLoopResult:
    """Call an operation at a fixed rate, and measure from when each call was due.

    Args:
        operations: one for each connection, called in turn with the number of the call, from 0 on.
        operations_per_second: the rate.
        seconds: how long to measure, after the warm-up.
        warm_up_s: how long the load runs before the measurement.
        patience_s: how long to wait for answers after the last operation began.
        max_in_flight: with this many unanswered operations, the next ones wait.
        clock: a monotonic clock, in seconds; by default `time.perf_counter`.
        pause: sleeps for a number of seconds.

    Raises:
        any error of an operation except `OVERLOAD_ERRORS`; the other calls are cancelled.
    """
    warming = round(warm_up_s * operations_per_second)
    total = warming + round(seconds * operations_per_second)
    if total <= warming:
        raise ValueError(
            f"operations_per_second={operations_per_second}: none is due within {seconds} s"
        )
    clock = clock or time.perf_counter
    due, ended = array("d"), array("d")  # of each operation that was sent
    succeeded = bytearray()
    under_way: set[asyncio.Task[None]] = set()

    def due_by(at_s: float) -> int:
        return min(total, math.floor((at_s - start) * operations_per_second + 1e-6) + 1)

    async def call(number: int) -> None:
        try:
            await operations[number % len(operations)](number)
            succeeded[number] = True
        except OVERLOAD_ERRORS:
            pass
        ended[number] = clock()

    with collector_paused():
        start = clock()
        async with asyncio.TaskGroup() as group:
            position = 0  # in the schedule
            while position < total:
                await pause(max(start + position / operations_per_second - clock(), PACE_S))
                now = clock()
                first = max(position, due_by(now - MAX_LAG_S))
                position = min(due_by(now), first + min(MAX_BURST, max_in_flight - len(under_way)))
                for each in range(first, position):
                    due.append(start + each / operations_per_second)
                    ended.append(math.nan)
                    succeeded.append(False)
                    task = group.create_task(call(len(due) - 1))
                    under_way.add(task)
                    task.add_done_callback(under_way.discard)
            if under_way:
                await asyncio.wait(under_way, timeout=patience_s)
            for task in under_way:
                task.cancel()
        gave_up = clock()
    due_s, ended_s, ok = np.array(due), np.array(ended), np.array(succeeded, dtype=bool)
    pending = np.isnan(ended_s)
    ended_s[pending] = gave_up
    latencies_s, offered = ended_s - due_s, total - warming
    begin, seconds = (
        start + (warming - 0.5) / operations_per_second,
        offered / operations_per_second,
    )
    measured = due_s >= begin
    numbers = np.flatnonzero(measured)
    # Answers trail the schedule by the shortest latency, which can be longer than the warm-up.
    arrivals_s = ended_s[ok] - begin - latencies_s[ok].min(initial=math.inf)
    return OpenLoopResult(
        operations=offered,
        failed=int((measured & ~ok & ~pending).sum()),
        unanswered=int((measured & pending).sum()),
        dropped=offered - int(measured.sum()),
        seconds=seconds,
        answers=min(offered, int(((arrivals_s >= 0) & (arrivals_s < seconds)).sum())),
        total_answers=int(ok.sum()),
        latencies_s=latencies_s[measured],
        calls=_calls(due_s[measured] - begin, numbers % len(operations), numbers),
    )
