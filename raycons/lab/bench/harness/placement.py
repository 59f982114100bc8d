"""Counts the hosts of a suite, and keeps the processes of comparisons on this one."""

import asyncio
from typing import Any

from raycons.lab.bench.harness.hosts import HostReservation
from raycons.lab.bench.suite.plan import NotMeasurable, Plan
from raycons.lab.bench.suite.setups import ClusterCase
from raycons.runtime.cluster.ray_connection.nodes import ray_nodes


def on_this_node() -> dict[str, Any]:
    """Options that make a task or actor run on the node of this process."""
    import ray
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    node = ray.get_runtime_context().get_node_id()
    return {"num_cpus": 0, "scheduling_strategy": NodeAffinitySchedulingStrategy(node, soft=False)}


def host_count() -> int:
    """The number of hosts in the Ray that this process has joined."""
    return len({node["NodeManagerAddress"] for node in ray_nodes() if node["Alive"]})


async def reserve_hosts(reservation: HostReservation, plan: Plan) -> int:
    """Acquire the nodes for all rounds of a plan, and count their hosts."""
    wanted = (each.wanted_nodes for each in plan.cases if isinstance(each, ClusterCase))
    eligible = await reservation.acquire(plan.hosts, max(wanted, default=1))
    nodes = await asyncio.to_thread(ray_nodes)
    return len({node["NodeManagerAddress"] for node in nodes if node["NodeID"] in eligible})


async def require_single_host() -> None:
    """Raise NotMeasurable if Ray has several hosts, because a cluster would be spread over them."""
    count = await asyncio.to_thread(host_count)
    if count > 1:
        raise NotMeasurable(
            f"this Ray cluster has {count} hosts, and raycons spreads its members over them, "
            "while the other systems run on one: the ratio would reflect the network; compare on "
            "one host, without --ray and --name"
        )
