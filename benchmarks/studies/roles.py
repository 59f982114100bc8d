"""The CPU time per commit with separate roles, and in ordinary MultiPaxos.

    python -m benchmarks.studies.roles [ACCEPTORS [ROUNDS]]

All clusters run on this host, whose speed changes within seconds, so they alternate in short
rounds. Ordinary MultiPaxos has as many members as the others have acceptors. It prints the rounds
of each cluster as JSON.
"""

import json
import sys
from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial

import uvloop

from raycons.aio import AsyncCluster
from raycons.config import Roles
from raycons.lab.bench.harness.arena import Shape, private_ray, throwaway_cluster
from raycons.lab.bench.harness.connections import open_connections
from raycons.lab.bench.harness.costs import costs_per_commit, read_usage
from raycons.lab.bench.harness.workload import closed_loop
from raycons.lab.bench.keys.loads import write_operation
from raycons.lab.bench.runs import Figures, OneRound, run_cases

CLIENTS = 64
SECONDS = 1.5
WARM_UP_S = 0.3
VALUE_BYTES = 64


async def measure(handles: Sequence[AsyncCluster]) -> Figures:
    """One round, with one client per connection."""
    writes = [write_operation(each, VALUE_BYTES) for each in handles]
    before = await read_usage(handles[0])
    done = await closed_loop(*writes, clients=len(writes), seconds=SECONDS, warm_up_s=WARM_UP_S)
    return costs_per_commit(before, await read_usage(handles[0]), done.total_answers)


async def main(acceptors: int = 3, rounds: int = 5) -> None:
    """Measure the clusters, in reverse order in every other round."""
    shapes = {
        "ordinary": Shape(protocol="multipaxos", replicas=acceptors),
        "without proxies": Shape(
            protocol="multipaxos", roles=Roles(acceptors=acceptors, proxies=0)
        ),
        "two proxies": Shape(protocol="multipaxos", roles=Roles(acceptors=acceptors)),
    }
    async with AsyncExitStack() as stack:
        cases: dict[str, OneRound] = {}
        for name, shape in shapes.items():
            cluster = await stack.enter_async_context(throwaway_cluster(shape, supervised=False))
            handles = await stack.enter_async_context(open_connections(cluster, CLIENTS))
            cases[name] = partial(measure, handles)
        results = await run_cases(cases, rounds, order="mirrored")
    figures = {name: [each.figures for each in result.rounds] for name, result in results.items()}
    sys.stdout.write(f"{json.dumps(figures)}\n")


if __name__ == "__main__":
    with private_ray():
        uvloop.run(main(*map(int, sys.argv[1:])))
