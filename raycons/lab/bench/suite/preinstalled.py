"""Finds out whether all nodes of a Ray cluster have the raycons of the host that submits a job.

A short job calls `confirm`, with that host's `code_digest` and the number of hosts to wait for.
"""

import asyncio
import hashlib
import sys

from raycons.lab.bench.harness.hosts import wait_for_hosts
from raycons.lab.bench.suite.bare_hosts import PACKAGE
from raycons.lab.chaos.agents import NodeAgent
from raycons.runtime.cluster.ray_connection.connecting import join_or_start_ray
from raycons.runtime.cluster.ray_connection.nodes import ray_nodes

CONFIRMATION = "All nodes have this raycons."


def code_digest() -> str:
    """Identifies the installed code; a version number would miss local edits."""
    digest = hashlib.sha256()
    for file in sorted(PACKAGE.rglob("*.py")):
        digest.update(b"%b\0%b\0" % (bytes(file.relative_to(PACKAGE)), file.read_bytes()))
    return digest.hexdigest()


def confirm(digest: str, hosts: int) -> None:
    """Print `CONFIRMATION` if it is true. Raises ClusterError if a node has no raycons."""
    if code_digest() == digest:
        join_or_start_ray()
        if asyncio.run(_digests_of_nodes(hosts)) == {digest}:
            sys.stdout.write(f"{CONFIRMATION}\n")


async def _digests_of_nodes(hosts: int) -> set[str]:
    await wait_for_hosts(hosts)
    agents = [NodeAgent(node["NodeID"]) for node in ray_nodes() if node["Alive"]]
    return set(await asyncio.gather(*(agent.call(code_digest) for agent in agents)))
