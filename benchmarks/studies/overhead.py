"""The CPU time that users wait for before anything is measured, next to that of bare Ray actors.

Run it with `python benchmarks/studies/overhead.py`, which takes about three minutes. It counts this
process and all processes of a private Ray. Another release's Python measures that release.
"""

# ruff: noqa: T201 - the figures are its output

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import resource
import statistics
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import psutil
import ray

import raycons
from raycons.lab.bench.harness.arena import Shape, private_ray, throwaway_cluster
from raycons.lab.bench.harness.connections import open_connections
from raycons.lab.bench.suite.loads.processes import ClientProcessPool

SAMPLE_S = 0.2
SETTLE_S = 1.0  # for the processes of the last step to exit
CONNECTIONS = 64
SWEEP_ROUNDS = 3  # the first one also surveys the host

Usage = Counter[str]  # milliseconds of CPU time, by process name


class Meter:
    """Samples the CPU time of this process and its descendants, so that those that exit count."""

    def __init__(self) -> None:
        self._used_ms: Counter[psutil.Process] = Counter()
        self._names: dict[psutil.Process, str] = {}
        self._sampling_s = 0.0
        self._lock = threading.Lock()
        threading.Thread(target=self._keep_sampling, daemon=True).start()

    @contextlib.contextmanager
    def adding_to(self, usage: Usage) -> Iterator[None]:
        """Add the CPU time of the block to `usage`."""
        before = self._sample()
        yield
        for process, used_ms in (self._sample() - before).items():
            usage[self._names.get(process, "driver")] += used_ms

    def _keep_sampling(self) -> None:
        while True:
            time.sleep(SAMPLE_S)
            self._sample()

    def _sample(self) -> Counter[psutil.Process]:
        with self._lock:
            began_s, driver = time.thread_time(), psutil.Process()
            for process in driver.children(recursive=True):
                with contextlib.suppress(psutil.Error):
                    self._names[process] = process.name().partition(".")[0]
                    self._used_ms[process] = round(1e3 * sum(process.cpu_times()[:2]))
            self._sampling_s += time.thread_time() - began_s
            self._used_ms[driver] = round(1e3 * (time.process_time() - self._sampling_s))
            return self._used_ms.copy()


@contextlib.contextmanager
def bare_actors(count: int) -> Iterator[None]:
    """Actors without raycons, each of which has answered one call."""

    class Bare:
        async def ping(self) -> None:
            pass

    kind: Any = ray.remote(num_cpus=0)(Bare)
    actors = [kind.remote() for _ in range(count)]
    ray.get([actor.ping.remote() for actor in actors])
    yield
    for actor in actors:
        ray.kill(actor)


def start_of(meter: Meter, start: Callable[[], contextlib.AbstractContextManager[Any]]) -> Usage:
    """The start of actors in new processes. Any idle worker would give one of them a head start."""
    usage = Usage()
    with bare_actors(idle_workers()):
        pass
    time.sleep(SETTLE_S)
    with contextlib.ExitStack() as running, meter.adding_to(usage):
        running.enter_context(start())
    return usage


def idle_workers() -> int:
    """How many of Ray's workers wait for a task or an actor."""
    count = 0
    for process in psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.Error):
            count += process.name() == "ray::IDLE"
    return count


def sweep_round(meter: Meter) -> Usage:
    """All that happens between the loads of a sweep's last two rounds."""
    gaps: list[Usage] = []
    between = contextlib.ExitStack()
    open_loop = ClientProcessPool.open_loop

    async def load(*arguments: Any, **named: Any) -> Any:
        between.close()
        results = await open_loop(*arguments, **named)
        gaps.append(Usage())
        between.enter_context(meter.adding_to(gaps[-1]))
        return results

    with patch.object(ClientProcessPool, "open_loop", load), between:
        raycons.lab.sweep(clients=CONNECTIONS, connections=None, rate=100, rounds=SWEEP_ROUNDS)
    assert len(gaps) == SWEEP_ROUNDS, "a round has failed"
    return gaps[-2]


async def connections(meter: Meter, repeats: int) -> list[Usage]:
    """Open the connections to three members."""
    usages = [Usage() for _ in range(repeats)]
    async with throwaway_cluster(Shape()) as cluster:
        for usage in usages:
            await asyncio.sleep(SETTLE_S)
            async with contextlib.AsyncExitStack() as opened:
                with meter.adding_to(usage):
                    await opened.enter_async_context(open_connections(cluster, CONNECTIONS))
    return usages


def command_help() -> Usage:
    """`raycons --help`, with the start of Python."""
    before_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    subprocess.check_output([Path(sys.executable).with_name("raycons"), "--help"])
    used_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before_s
    return Usage(raycons=round(1e3 * used_s))


def measure(repeats: int) -> dict[str, list[Usage]]:
    """Alternate between raycons and bare actors, after one pass that is not counted."""
    meter = Meter()
    steps: dict[str, Callable[[], Usage]] = {
        "5 bare actors": lambda: start_of(meter, lambda: bare_actors(5)),
        "experiment": lambda: start_of(
            meter, lambda: raycons.lab.Experiment("raft", replicas=5, backend="ray")
        ),
        "3 bare actors": lambda: start_of(meter, lambda: bare_actors(3)),
        "sweep round": lambda: sweep_round(meter),
        "raycons --help": command_help,
    }
    usages: dict[str, list[Usage]] = defaultdict(list)
    with private_ray():
        for name, step in [*steps.items()] * (repeats + 1):
            usages[name].append(step())
        usages[f"{CONNECTIONS} connections"] = asyncio.run(connections(meter, repeats + 1))
    return {name: each[1:] for name, each in usages.items()}


def main() -> None:
    """Print the median and the range of each step."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--repeats", type=int, default=4)
    parser.add_argument("--by-process", action="store_true", help="show where the time goes")
    options = parser.parse_args()
    if options.repeats < 1:
        parser.error("--repeats must be at least 1")
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed package is compiled
    usages = measure(options.repeats)
    seconds = {name: [usage.total() / 1e3 for usage in each] for name, each in usages.items()}
    baselines = {"experiment": "5 bare actors", "sweep round": "3 bare actors"}
    for name, each in seconds.items():
        median = statistics.median(each)
        line = f"{name}: {median:.2f} CPU s ({min(each):.2f} to {max(each):.2f})"
        if name in baselines:
            line += f", {median / statistics.median(seconds[baselines[name]]):.2f} times bare"
        print(line)
        if options.by_process:
            for process, used_ms in sum(usages[name], Usage()).most_common():
                print(f"    {used_ms / 1e3 / options.repeats:5.2f} {process}")


if __name__ == "__main__":
    main()
