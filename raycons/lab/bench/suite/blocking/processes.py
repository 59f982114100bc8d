"""Processes that make blocking calls, to one system after the other.

They are forks of one that has imported raycons, and connect without Ray: see `client_processes`.
"""

import asyncio
import itertools
import os
import signal
import time
from array import array
from collections.abc import Callable
from multiprocessing import get_context
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from typing import Any, NamedTuple

from raycons.errors import ClusterError
from raycons.lab.bench.harness.client_processes import EXIT_TIMEOUT_S, MAX_CONCURRENT_STARTS
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.workload import ClosedLoopResult, closed_loop_result
from raycons.lab.bench.suite.blocking.callers import Caller
from raycons.runtime.system.python import safe_spawning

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


class CallingProcesses:
    """As many processes as the largest load has needed."""

    def __init__(self, niceness: int) -> None:
        self._niceness = niceness
        self._running: list[tuple[BaseProcess, Connection]] = []

    async def measure(
        self, load: Load, count: int, warm_up_s: float, seconds: float
    ) -> ClosedLoopResult:
        """Measure a closed loop with `count` processes; raises ClusterError."""
        try:
            self._start(count)
            pipes = [pipe for _, pipe in self._running[:count]]
            for first in range(0, count, MAX_CONCURRENT_STARTS):
                await asyncio.to_thread(_run, pipes[first : first + MAX_CONCURRENT_STARTS], load)
            begin = time.monotonic() + warm_up_s
            load = load._replace(measured_until=begin + seconds)
            timelines = await asyncio.to_thread(_run, pipes, load)
            return closed_loop_result(timelines, begin, load.measured_until)
        except BaseException:
            self.close()  # the next round must not read their answers
            raise

    def close(self) -> None:
        """End the processes."""
        running, self._running = self._running, []
        for process, _ in running:
            process.kill()
        for process, _ in running:
            process.join(EXIT_TIMEOUT_S)

    def _start(self, count: int) -> None:
        context = get_context("forkserver")
        context.set_forkserver_preload([__name__])
        for _ in range(len(self._running), count):
            ours, theirs = context.Pipe()
            process = context.Process(target=_serve, args=(theirs, self._niceness), daemon=True)
            with safe_spawning():
                process.start()
            theirs.close()
            self._running.append((process, ours))


def _run(pipes: list[Connection], load: Load) -> list[Any]:
    deadline = max(time.monotonic(), load.measured_until) + PATIENCE_S
    answers = []
    try:
        for pipe in pipes:
            pipe.send(load)
        for pipe in pipes:
            if not pipe.poll(deadline - time.monotonic()):
                raise ClusterError(f"a call took more than {PATIENCE_S:.0f} s; use fewer processes")
            answers.append(pipe.recv())
    except EOFError, OSError:
        raise ClusterError(
            "a calling process died: use fewer processes if the host lacks memory"
        ) from None
    if failures := [answer for answer in answers if isinstance(answer, str)]:
        raise ClusterError(f"a call failed: {failures[0]}")
    return answers


def _serve(pipe: Connection, niceness: int) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent ends this process
    os.nice(niceness)
    callers: dict[str, Caller] = {}
    written: set[tuple[str, int]] = set()
    keys = [f"blocking-{os.getpid()}-{number}" for number in range(KEYS)]
    while True:
        try:
            load: Load = pipe.recv()
        except EOFError:
            return
        try:
            if load.system not in callers:
                callers[load.system] = load.connect()
            caller, value = callers[load.system], os.urandom(load.value_bytes)
            if load.operation == "read" and (load.system, load.value_bytes) not in written:
                for key in keys:
                    caller.write(key, value)
                written.add((load.system, load.value_bytes))
            pipe.send(_closed_loop(_operation(caller, load.operation, keys, value), keys, load))
        except Exception as error:  # noqa: BLE001 - the parent reports it
            pipe.send(f"{type(error).__name__}: {error}")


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
