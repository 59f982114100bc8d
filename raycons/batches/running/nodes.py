"""Whether the node of a dead worker has gone, as in a preemption.

Ray's error does not show it: a node that is shut down kills its workers first, and Ray notices one
that has vanished only after many seconds.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

from raycons.transport.resolving import probe

ANSWER_S = 3.0  # for Ray's head, and for a raylet
SHUTDOWN_S = 0.3  # from the end of a node's workers to that of its raylet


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
    return found, node in untyped._private.state.state.get_draining_nodes()
