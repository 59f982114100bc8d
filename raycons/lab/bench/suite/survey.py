"""Measures the hardware of Ray's nodes and the round trips between them, once per run."""

import asyncio
import contextlib
import socket
import statistics
import time
from collections.abc import Callable, Hashable, Sequence
from typing import Any

import ray
from msgspec.structs import replace

from raycons.lab.bench.suite.environment import describe_hardware
from raycons.lab.bench.suite.probes import Probe, probe
from raycons.lab.bench.suite.records import NodeUse
from raycons.lab.chaos.agents import pinned_to
from raycons.runtime.cluster.ray_connection.nodes import ray_nodes
from raycons.runtime.member.ray_support.lookup import started_ray_here

TASK_TIMEOUT_S = 60.0
HANDSHAKES = 5
HANDSHAKE_TIMEOUT_S = 5.0


class NodeSurvey:
    """The facts about each node. A node that does not answer has none, which fails no round."""

    def __init__(self) -> None:
        self._known: dict[Hashable, Any] = {}

    async def probes(self, nodes: Sequence[str]) -> list[Probe]:
        """A probe from each of these nodes, which shows its cores."""
        found = await asyncio.gather(*(self._once(node, probe, None, False) for node in nodes))
        return [one for one in found if one is not None]

    async def describe(self, uses: Sequence[NodeUse]) -> tuple[NodeUse, ...]:
        """Add the hardware and the round trip to the nodes of a round."""
        holders = {use.node for use in uses if use.members}
        # Members that talk through actor calls have no port, but their Ray nodes do.
        ports = {
            node["NodeID"]: (node["NodeManagerAddress"], node["NodeManagerPort"])
            for node in (await asyncio.to_thread(ray_nodes) if uses else ())
            if node["NodeID"] in holders
        }
        described = []
        for use in uses:  # one at a time, because they may share a disk
            others = ports.keys() - {use.node} or ports.keys()
            times = [await self._once(use.node, round_trip_ms, ports[other]) for other in others]
            known = [one for one in times if one is not None]
            rtt_ms = round(statistics.median(known), 3) if known else None
            hardware = await self._once(use.node, describe_hardware)
            described.append(replace(use, hardware=hardware, rtt_ms=rtt_ms))
        return tuple(described)

    async def _once[T](
        self, node: str, function: Callable[..., T], *arguments: Hashable
    ) -> T | None:
        key = node, function, arguments
        if key not in self._known:
            with contextlib.suppress(ray.exceptions.RayError, OSError):
                # Any other driver may have a different RAYCONS_HOME, or be on a different host.
                if started_ray_here() and node == ray.get_runtime_context().get_node_id():
                    call = asyncio.to_thread(function, *arguments)
                else:
                    task: Any = ray.remote(function)
                    call = task.options(**pinned_to(node)).remote(*arguments)
                self._known[key] = await asyncio.wait_for(call, TASK_TIMEOUT_S)
        found: T | None = self._known.get(key)
        return found


def round_trip_ms(address: tuple[str, int]) -> float:
    """The fastest of a few TCP handshakes. The kernel answers them, however busy the server is."""
    family, kind, _, _, resolved = socket.getaddrinfo(*address, type=socket.SOCK_STREAM)[0]
    times_s = []
    for _ in range(HANDSHAKES):
        with socket.socket(family, kind) as connection:
            connection.settimeout(HANDSHAKE_TIMEOUT_S)
            begin = time.perf_counter()
            connection.connect(resolved)
            times_s.append(time.perf_counter() - begin)
    return 1e3 * min(times_s)
