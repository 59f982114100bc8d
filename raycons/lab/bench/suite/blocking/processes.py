"""Processes that make blocking calls, to one system after the other."""

import asyncio
import itertools
import os
import time
from array import array
from collections.abc import Callable
from typing import NamedTuple

from raycons.errors import ClusterError
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.processes import ProcessPool
from raycons.lab.bench.harness.workload import ClosedLoopResult, closed_loop_result
from raycons.lab.bench.suite.blocking.callers import Caller

KEYS = 100  # of each process
PATIENCE_S = 60.0  # for a process to connect, or to end its last call


class Load(NamedTuple):
    """What each process does in a round."""

    system: str  # a process connects to each system once
    connect: Callable[[], Caller]
    operation: str
    value_bytes: int
    # On the monotonic clock, which all processes share. Without it, a process only prepares.
    measured_until: float = 0.0


async def measure_calls(
    pool: ProcessPool, load: Load, warm_up_s: float, seconds: float
) -> ClosedLoopResult:
    """Measure a closed loop in each `CallingProcess` of the pool; raises ClusterError."""
    try:
        await pool.connect("run", [(load,)] * len(pool.in_use), PATIENCE_S)
        begin = time.monotonic() + warm_up_s
        async with asyncio.timeout(warm_up_s + seconds + PATIENCE_S):
            timelines = await pool.call("run", load._replace(measured_until=begin + seconds))
    except BaseException as error:
        pool.close()  # the next round must not read their answers
        if type(error) is TimeoutError:
            message = f"a call took more than {PATIENCE_S:.0f} s; use fewer processes"
            raise ClusterError(message) from None
        raise
    return closed_loop_result(timelines, begin, begin + seconds)


class CallingProcess:
    """The connections and keys of one process."""

    def __init__(self, niceness: int) -> None:
        os.nice(niceness)
        self._callers: dict[str, Caller] = {}
        self._written: set[tuple[str, int]] = set()
        self._keys = [f"blocking-{os.getpid()}-{number}" for number in range(KEYS)]

    def run(self, load: Load) -> array[float]:
        """Make calls until the load ends; returns the times of the start and of each answer."""
        if load.system not in self._callers:
            self._callers[load.system] = load.connect()
        caller, keys, value = self._callers[load.system], self._keys, os.urandom(load.value_bytes)
        if load.operation == "read" and (load.system, load.value_bytes) not in self._written:
            for key in keys:
                caller.write(key, value)
            self._written.add((load.system, load.value_bytes))
        return _closed_loop(_operation(caller, load.operation, keys, value), keys, load)


def _operation(caller: Caller, name: str, keys: list[str], value: bytes) -> Callable[[str], object]:
    operations: dict[str, Callable[[str], object]] = {
        "write": lambda key: caller.write(key, value),
        "read": caller.read,
        "lock": caller.lock,
        "queue": lambda _: caller.queue(keys[0], value),
    }
    return operations[name]


@collector_paused()
def _closed_loop(operation: Callable[[str], object], keys: list[str], load: Load) -> array[float]:
    timeline = array("d", [time.monotonic()])
    for key in itertools.cycle(keys):
        operation(key)
        timeline.append(time.monotonic())
        if timeline[-1] >= load.measured_until:
            break
    return timeline
