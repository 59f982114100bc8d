"""Whether the node of a dead worker has gone, and which nodes new workers should avoid.

Ray's error does not show a preemption: a node that is shut down kills its workers first, and Ray
notices one that has vanished only after many seconds.
"""

import asyncio
from collections import Counter
from collections.abc import Set
from contextlib import suppress
from typing import Any

from raycons.runtime.ray_internals.gcs import draining_nodes
from raycons.runtime.transport.resolving import probe
from raycons.util.backoff import doubled

ANSWER_S = 3.0  # for Ray's head, and for a raylet
SHUTDOWN_S = 0.3  # from the end of a node's workers to that of its raylet
AVOID_S, MAX_AVOID_S = 60.0, 3600.0  # doubles each time that a node is avoided
NODE_LABEL = "ray.io/node-id"


async def is_gone(node: str) -> bool:
    """Whether the node with this id is dead, is being drained, or accepts no connection."""
    if not node:
        return False
    await asyncio.sleep(SHUTDOWN_S)
    with suppress(Exception):  # without Ray's head, nothing speaks for it
        found, is_draining = await asyncio.wait_for(
            asyncio.to_thread(_inspect_node, node), ANSWER_S
        )
        if not found["Alive"] or is_draining:
            return True
        try:
            async with asyncio.timeout(ANSWER_S):
                await probe(found["NodeManagerAddress"], found["NodeManagerPort"])
        except OSError:  # also a TimeoutError
            return True
    return False


def _inspect_node(node: str) -> tuple[dict[str, Any], bool]:
    import ray

    untyped: Any = ray
    (found,) = (each for each in untyped.nodes() if each["NodeID"] == node)
    return found, node in draining_nodes()


class AvoidedNodes:
    """The nodes that get no new workers for a while, because theirs fail while others work.

    >>> nodes = AvoidedNodes()
    >>> nodes.add("a", healthy={"b"}, now=0.0)
    >>> nodes.applied_to({"num_gpus": 1})
    {'num_gpus': 1, 'label_selector': {'ray.io/node-id': '!in(a)'}}
    >>> nodes.expire(now=59.0), nodes.expire(now=60.0), nodes.applied_to({})
    (False, True, {})
    """

    def __init__(self) -> None:
        self._until: dict[str, float] = {}
        self._times: Counter[str] = Counter()

    def add(self, node: str, healthy: Set[str], now: float) -> None:
        """Avoid a node, if a healthy one is left."""
        if node not in self._until and healthy - {node, *self._until}:
            self._until[node] = now + doubled(AVOID_S, MAX_AVOID_S, times=self._times[node])
            self._times[node] += 1

    def expire(self, now: float) -> bool:
        """Use the nodes again whose time is over; returns whether there are any."""
        before, self._until = self._until, {it: at for it, at in self._until.items() if at > now}
        return len(self._until) < len(before)

    def applied_to(self, options: dict[str, Any]) -> dict[str, Any]:
        """The options of a worker that avoids them, unless the user has chosen its node."""
        selector = options.get("label_selector") or {}
        places = options.get("scheduling_strategy"), options.get("placement_group")
        is_placed = NODE_LABEL in selector or not all(isinstance(it, str | None) for it in places)
        if is_placed or not self._until:
            return options
        avoided = {NODE_LABEL: f"!in({','.join(self._until)})"}
        return options | {"label_selector": selector | avoided}
