"""Measures failovers after the loss of a Ray node, in a temporary Ray."""

from collections.abc import Awaitable, Callable

import msgspec
import uvloop

from raycons.aio import AsyncCluster
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.chaos.nodes import LocalNodes, Nodes, spread_cluster


def on_own_nodes[T](shape: Shape, measure: Callable[[AsyncCluster, Nodes], Awaitable[T]]) -> T:
    """Measure a cluster whose nodes can be killed; each restarts with its disk.

    The calling process must not have joined a Ray.
    """

    async def run() -> T:
        async with spread_cluster(**msgspec.structs.asdict(shape)) as cluster:
            return await measure(cluster, nodes)

    with scratch_directory("nodes") as root, LocalNodes(root, 3) as nodes:
        return uvloop.run(run())
