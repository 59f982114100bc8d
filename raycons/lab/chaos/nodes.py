"""Several Ray nodes on this computer, and faults that kill one of them or the GCS.

Each node has its own data directory, like a separate host. The first has Ray's head and the
program that injects the faults, so it is never killed. Only its control plane, the GCS, can fail
(`GcsOutage`), because it stores its state on disk.
"""

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Protocol, Self
from uuid import uuid4

from raycons import aio
from raycons.aio import AsyncCluster
from raycons.runtime.cluster.ray_connection.connecting import ENVIRONMENT, join_local_cluster
from raycons.runtime.ray_internals import local_nodes
from raycons.runtime.system.own import with_variables
from raycons.runtime.system.processes import descendants

STORE_BYTES = 80 * 1024 * 1024  # for Ray's objects, which are not used
REPAIR_GRACE_S = 3.0  # longer than Ray needs to restart a member, shorter than a round
OUTAGE_S = (2.0, 20.0)  # the range of its duration; after 60 s Ray ends the processes of its nodes


class Nodes(Protocol):
    """The nodes of a cluster, for faults."""

    def killable(self) -> frozenset[str]:
        """The Ray ids of the nodes that may be killed."""

    def empty_root(self) -> Path:
        """A new data directory for a node."""

    async def kill(self, node: str) -> Path:
        """Kill all processes of a node; returns its data directory."""

    async def add(self, root: Path) -> None:
        """Start a node with this data directory; returns when Ray has registered it."""

    async def kill_gcs(self) -> None:
        """Kill the process of Ray's control plane."""

    async def start_gcs(self) -> None:
        """Restart Ray's control plane with its old state, if it was killed."""


class Reboot:
    """Kills a node, and restarts it with its disk, under a new Ray id."""

    def __init__(self, nodes: Nodes, node: str) -> None:
        self._nodes = nodes
        self._node = node
        self._lost: Path | None = None

    async def inject(self) -> None:
        self._lost = await self._nodes.kill(self._node)

    async def heal(self) -> None:
        """Restart the node, if it was killed."""
        if self._lost is not None:
            await self._nodes.add(self._root(self._lost))

    def _root(self, lost: Path) -> Path:
        return lost


class NodeReplacement(Reboot):
    """Kills a node, and replaces it by one with an empty disk."""

    def _root(self, lost: Path) -> Path:
        return self._nodes.empty_root()


class LocalNodes:
    """A Ray cluster with several nodes, which this process joins.

    The end of the `with` block removes it.

    Args:
        root: a directory for the nodes' data directories.
        count: the number of nodes, including the head.
    """

    def __init__(self, root: Path, count: int) -> None:
        self._root = root
        self._count = count
        self._made = 0
        self._cluster: Any = None
        self._nodes: dict[str, tuple[Any, Path]] = {}  # Ray id -> node and data directory
        self._stack = contextlib.ExitStack()

    def __enter__(self) -> Self:
        os.environ.setdefault("RAY_USAGE_STATS_ENABLED", "0")
        head = self.empty_root()
        self._stack.enter_context(with_variables({"RAYCONS_HOME": str(head)}))
        try:
            self._cluster = local_nodes.start_head(
                _durable_gcs(self._root / "gcs"), include_dashboard=False, **_arguments(head)
            )
            for _ in range(1, self._count):
                self._add(self.empty_root())
            # Another thread adds later nodes, and Ray cannot install its signal handlers there. So
            # nodes end with the `with` block, or a minute after the head.
            local_nodes.skip_signal_handlers(self._cluster)
            join_local_cluster(self._cluster.address)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        import ray

        ray.shutdown()
        if self._cluster is not None:
            self._cluster.shutdown()
        self._stack.close()

    def killable(self) -> frozenset[str]:
        """See Nodes: all except the head."""
        return frozenset(self._nodes)

    def empty_root(self) -> Path:
        self._made += 1
        root = self._root / f"node-{self._made}"
        root.mkdir()
        return root

    async def kill(self, node: str) -> Path:
        ended, root = self._nodes.pop(node)
        # Ray kills only the raylet, and the workers would end up to half a second later.
        raylet = local_nodes.node_process(ended, "raylet").pid
        for process in [raylet, *descendants(raylet)]:
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)
        await asyncio.to_thread(self._cluster.remove_node, ended, allow_graceful=False)
        return root

    async def add(self, root: Path) -> None:
        """See Nodes: this takes some seconds."""
        await asyncio.to_thread(self._add, root)

    async def kill_gcs(self) -> None:
        process = local_nodes.node_process(self._cluster.head_node, "gcs_server")
        process.kill()
        await asyncio.to_thread(process.wait)

    async def start_gcs(self) -> None:
        """See Nodes: it has the same port, so the other processes reconnect."""
        await asyncio.to_thread(local_nodes.restart_gcs, self._cluster.head_node)

    def _add(self, root: Path) -> None:
        node = self._cluster.add_node(**_arguments(root))
        self._nodes[node.node_id] = node, root


def _arguments(root: Path) -> dict[str, Any]:
    """The arguments with which Ray starts a node."""
    return {
        "num_cpus": 1,
        "object_store_memory": STORE_BYTES,
        "env_vars": {"RAYCONS_HOME": str(root), **ENVIRONMENT},
    }


def _durable_gcs(root: Path) -> dict[str, Any]:
    """The settings with which the control plane keeps its nodes and actors after a restart.

    Ray stores this state in its own RocksDB (https://docs.ray.io/en/master/cluster/kubernetes/
    user-guides/kuberay-gcs-rocksdb-ft.html, alpha). By default it is in memory, and lost with the
    process.
    """
    root.mkdir()
    return {"gcs_storage": "rocksdb", "gcs_storage_path": str(root)}


@contextlib.asynccontextmanager
async def spread_cluster(**settings: Any) -> AsyncIterator[AsyncCluster]:
    """Start a cluster whose members use the data directories of their nodes, and destroy it."""
    name = f"chaos-{uuid4().hex[:8]}"
    cluster = await aio.start(name, repair_grace=REPAIR_GRACE_S, **settings)
    try:
        yield cluster
    finally:
        await cluster.close()
        await aio.stop(name, destroy=True)


class GcsOutage:
    """Kills the GCS, and restarts it after a while. Members and connected clients must not notice.

    Without it, Ray starts no processes, finds no actors by name, and notices no failures.

    Args:
        nodes: the cluster's nodes; the first runs the GCS.
        draw: a random number from 0 to 1, which determines the duration.
    """

    def __init__(self, nodes: Nodes, draw: float) -> None:
        self._nodes = nodes
        self._away_s = OUTAGE_S[0] + (OUTAGE_S[1] - OUTAGE_S[0]) * draw
        self._since: float | None = None

    async def inject(self) -> None:
        self._since = time.monotonic()
        await self._nodes.kill_gcs()

    async def heal(self) -> None:
        """Restart the GCS after its outage, if it was killed."""
        if self._since is None:
            return
        try:
            await asyncio.sleep(self._since + self._away_s - time.monotonic())
        finally:  # even after an interrupt, because nothing can be stopped without a control plane
            await self._nodes.start_gcs()
