"""Separate roles against ordinary MultiPaxos.

    python -m benchmarks.studies.roles [ACCEPTORS [ROUNDS]]

All clusters run on this host, whose speed changes within seconds. So they alternate in short
rounds, and each ratio compares results of the same round. The output has medians and ranges.
Ordinary MultiPaxos has as many members as the others have acceptors.
"""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Sequence
from contextlib import AsyncExitStack
from statistics import median

import uvloop

from raycons.aio import AsyncCluster
from raycons.config import Roles
from raycons.lab.bench.harness.arena import Shape, private_ray, throwaway_cluster
from raycons.lab.bench.harness.connections import open_connections
from raycons.lab.bench.harness.costs import costs_per_commit, read_usage
from raycons.lab.bench.harness.workload import (
    ClosedLoopResult,
    OpenLoopResult,
    closed_loop,
    open_loop,
)
from raycons.lab.bench.measures import percentile_ms
from raycons.lab.bench.runs import write_operation
from tools.figures.cells import number

ORDINARY = "ordinary"
LOADS = ((1, 0), (8, 25), (64, 0), (256, 0))  # clients, and writes per second; 0: a closed loop
SECONDS = 1.5
WARM_UP_S = 0.3
VALUE_BYTES = 64

Figures = dict[str, float]


async def measure(handles: Sequence[AsyncCluster], rate: int) -> Figures:
    """One round, with one client per connection."""
    writes = [write_operation(each, VALUE_BYTES) for each in handles]
    before = await read_usage(handles[0])
    done: ClosedLoopResult | OpenLoopResult
    if rate:
        done = await open_loop(
            *writes, operations_per_second=rate, seconds=SECONDS, warm_up_s=WARM_UP_S
        )
    else:
        done = await closed_loop(*writes, clients=len(writes), seconds=SECONDS, warm_up_s=WARM_UP_S)
    return {
        "operations_per_second": done.operations_per_second,
        "p50_ms": percentile_ms(done.latencies_s, 50),
        **costs_per_commit(before, await read_usage(handles[0]), done.total_answers),
    }


def ranged(values: Sequence[float]) -> str:
    """The median and the range."""
    return f"{number(median(values))} ({number(min(values))} to {number(max(values))})"


def print_rows(load: str, results: dict[str, list[Figures]]) -> None:
    """Print each result, and its ratio to ordinary MultiPaxos."""
    for name, rounds in results.items():
        values, ratios = defaultdict(list), defaultdict(list)
        for own, ordinary in zip(rounds, results[ORDINARY], strict=True):
            for figure in sorted(own.keys() & ordinary.keys()):
                values[figure].append(own[figure])
                ratios[figure].append(own[figure] / ordinary[figure])
        for figure in values:
            ratio = "" if name == ORDINARY else f", ratio {ranged(ratios[figure])}"
            sys.stdout.write(f"{load}: {name}: {figure}: {ranged(values[figure])}{ratio}\n")


async def main(acceptors: int = 3, rounds: int = 5) -> None:
    """Measure all loads, or only 64 clients with more acceptors than the default."""
    shapes = {
        ORDINARY: Shape(protocol="multipaxos", replicas=acceptors),
        "proxies": Shape(protocol="multipaxos", roles=Roles(acceptors=acceptors)),
        "no proxies": Shape(protocol="multipaxos", roles=Roles(acceptors=acceptors, proxies=0)),
    }
    async with AsyncExitStack() as stack:
        clusters = {
            name: await stack.enter_async_context(throwaway_cluster(shape, supervised=False))
            for name, shape in shapes.items()
        }
        for clients, rate in LOADS if acceptors == Roles().acceptors else [(64, 0)]:
            results: dict[str, list[Figures]] = {name: [] for name in clusters}
            async with AsyncExitStack() as opened:
                turns = [
                    (name, await opened.enter_async_context(open_connections(cluster, clients)))
                    for name, cluster in clusters.items()
                ]
                for _ in range(rounds):
                    for name, handles in turns:
                        results[name].append(await measure(handles, rate))
                    turns.reverse()
            print_rows(f"clients={clients}" + (f", rate={rate}" if rate else ""), results)


if __name__ == "__main__":
    with private_ray():
        uvloop.run(main(*map(int, sys.argv[1:])))
