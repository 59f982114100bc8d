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

import uvloop

from raycons.aio import AsyncCluster
from raycons.config import Roles
from raycons.lab.bench.harness.arena import Shape, private_ray, throwaway_cluster
from raycons.lab.bench.harness.connections import open_connections
from raycons.lab.bench.harness.costs import costs_per_commit, read_usage
from raycons.lab.bench.harness.workload import closed_loop
from raycons.lab.bench.keys.loads import write_operation

CLIENTS = 64
SECONDS = 1.5
WARM_UP_S = 0.3
VALUE_BYTES = 64

Figures = dict[str, float]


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
    results: dict[str, list[Figures]] = {name: [] for name in shapes}
    async with AsyncExitStack() as stack:
        turns = []
        for name, shape in shapes.items():
            cluster = await stack.enter_async_context(throwaway_cluster(shape, supervised=False))
            handles = await stack.enter_async_context(open_connections(cluster, CLIENTS))
            turns.append((name, handles))
        for _ in range(rounds):
            for name, handles in turns:
                results[name].append(await measure(handles))
            turns.reverse()
    sys.stdout.write(f"{json.dumps(results)}\n")


if __name__ == "__main__":
    with private_ray():
        uvloop.run(main(*map(int, sys.argv[1:])))
