"""Measures how many permits a second a limiter gives to several processes, and how fast one."""

import itertools
import time

import numpy as np
from numpy.typing import NDArray

import raycons
from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.processes import ProcessPool
from raycons.lab.bench.measures import percentile_ms
from raycons.lab.bench.runs import Figures, Progress, Report, run_case
from raycons.runtime.member.clock import boottime

WINDOW_S = 1.0
START_DELAY_S = 0.2  # until all processes have the order to begin
SEQUENTIAL_CALLS = 200
SEQUENTIAL_GAP_S = 0.005

Times = NDArray[np.float64]  # for each permit, when its call began and when it returned


class LimiterClient:
    """A process that takes permits one by one; all are on one host, so they share its clock."""

    def __init__(self, cluster: str, limit: int) -> None:
        self._cluster = raycons.connect(cluster)
        self._limit = limit

    def ready(self) -> None:
        """Open the session, which takes a commit of its own."""
        self._cluster.limiter("bench/ready", 10 * SEQUENTIAL_CALLS, per=WINDOW_S).take()

    @collector_paused()
    def saturate(self, name: str, begin: float, end: float) -> Times:
        """Take permits between these times, as fast as they come."""
        limiter = self._cluster.limiter(name, self._limit, per=WINDOW_S)
        time.sleep(max(0.0, begin - boottime()))
        times = []
        while (called := boottime()) < end and limiter.take(timeout=end - called):
            times.append((called, boottime()))
        return np.array(times).reshape(-1, 2)

    @collector_paused()
    def lone(self, name: str) -> list[float]:
        """The seconds that each call takes, far below the limit."""
        took_s = []
        for _ in range(SEQUENTIAL_CALLS):
            time.sleep(SEQUENTIAL_GAP_S)
            called = boottime()
            with self._cluster.limiter(name, 10 * SEQUENTIAL_CALLS, per=WINDOW_S):
                took_s.append(boottime() - called)
        return took_s


def max_in_window(times: Times, per_s: float) -> int:
    """The most calls that began and returned within one window of `per_s` seconds.

    A call gets its permit at some moment between the two, so this is never more than the truth.

    >>> max_in_window(np.array([(0, 0.1), (0.5, 0.6), (0.2, 1.05), (1.1, 1.3)]), 1.0)
    2
    """
    short = times[times[:, 1] - times[:, 0] < per_s]
    # A call is in the windows that begin after `per_s` before its return, and not after its start.
    enters, leaves = np.sort(short[:, 1] - per_s), np.sort(short[:, 0])
    inside = np.searchsorted(enters, leaves) - np.searchsorted(leaves, leaves)
    return int(inside.max(initial=0))


def steady_rate(returned: Times, limit: int, seconds: float) -> float:
    """The permits a second, from the times at which calls returned within `seconds`, in order.

    At the limit they come in bursts, so a plain count would hide how late each burst is. But
    only the count shows a stall before the first burst or after the last.

    >>> steady_rate(np.array([0, 0, 1.25, 1.25, 2.5, 2.5]), 2, 3.0)
    1.6
    """
    counted = len(returned) / seconds
    if len(returned) < 2 * limit:
        return counted
    return min(counted, limit / float(np.mean(returned[limit:] - returned[:-limit])))


async def limiter_report(
    cluster: AsyncCluster,
    *,
    limit: int,
    processes: int,
    seconds: float,
    rounds: int,
    progress: Progress,
) -> Report:
    """In each round, all processes take what they can; then one takes a few permits alone."""
    numbers = itertools.count()

    async def one_round() -> Figures:
        number, before = next(numbers), await _commit_index(cluster)
        begin = boottime() + START_DELAY_S
        times = np.concatenate(
            await pool.call("saturate", f"bench/{number}", begin, begin + seconds)
        )
        commits = max(1, await _commit_index(cluster) - before)
        lone_s = await pool.in_use[0].call("lone", f"bench/lone/{number}")
        return {
            "permits_per_second": steady_rate(np.sort(times[:, 1]), limit, seconds),
            "in_a_window": max_in_window(times, WINDOW_S),
            "permits_per_commit": len(times) / commits,
            **{f"lone_p{at}_ms": percentile_ms(lone_s, at) for at in (50, 99)},
        }

    with ProcessPool(LimiterClient, cluster.name, limit) as pool:
        pool.use_local_actors(processes)
        await pool.connect("ready", [()] * processes)
        result = await run_case(one_round, rounds, progress)
    if (most := max(result.values("in_a_window"))) > limit:
        raise AssertionError(f"{most} permits were taken in one second; the limit is {limit}")
    return {
        **result.spreads(permits_per_second=0),
        "most_in_a_window": most,
        **result.spreads(permits_per_commit=1, lone_p50_ms=3, lone_p99_ms=3),
        "limit": limit,
        "processes": processes,
        "seconds": seconds,
        "rounds": rounds,
    }


async def _commit_index(cluster: AsyncCluster) -> int:
    return int((await cluster.client.inspect())["commit"])
