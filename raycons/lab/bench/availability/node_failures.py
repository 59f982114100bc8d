"""Measures failovers after the loss of a Ray node, in a temporary Ray."""

from collections.abc import Callable

import msgspec
import uvloop

from raycons.lab.bench.harness.arena import Shape, private_multi_node_ray
from raycons.lab.bench.runs import FailoverReport, failover_report
from raycons.lab.chaos.nodes import spread_cluster


def lose_nodes(
    shape: Shape, count: int, progress: Callable[[int], None] = lambda done: None
) -> FailoverReport:
    """Kill the leader's node `count` times; each node restarts with its disk.

    The calling process must not have joined a Ray.
    """

    async def run() -> FailoverReport:
        async with spread_cluster(**msgspec.structs.asdict(shape)) as cluster:
            return await failover_report(
                cluster, fault="node", count=count, progress=progress, nodes=nodes
            )

    with private_multi_node_ray() as nodes:
        return uvloop.run(run())
