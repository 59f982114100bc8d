"""Obtains and holds the hosts of a measurement, which may join late or die.

Unlike a permanent cluster, a temporary one uses nodes that Ray's autoscaler may remove. The driver
owns everything that requests or holds them. `request_resources` would overwrite the user's own
request, and outlive the driver.
"""

import asyncio
import contextlib
import sys
import time
import uuid
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any, Self

from raycons.errors import ClusterError, Unavailable
from raycons.runtime.cluster.eligibility import MARKET, SCALED, Selector, exclusion_notes
from raycons.runtime.cluster.hosts import on_every_node
from raycons.runtime.cluster.ray_connection.nodes import excluded_nodes, ray_nodes
from raycons.runtime.cluster.ray_connection.shipping import noop_task
from raycons.runtime.member.ray_support.lookup import call_in_thread, ray_connection_id
from raycons.runtime.ray_internals.gcs import implicit_resource
from raycons.runtime.ray_internals.process import client_connection

DEATH_TIMEOUT_S = 90.0  # Ray can take a minute to notice the death of a node
JOIN_TIMEOUT_S = 900.0  # a cloud has to boot the hosts and install Ray
POLL_S = 1.0

NODE_ID = "ray.io/node-id"

_held: Counter[str] = Counter()  # how many of this process's reservations hold each node


class HostReservation:
    """Keeps the autoscaler from removing nodes, until the `with` block or the driver ends."""

    def __init__(self) -> None:
        self._nodes: list[str] = []
        self._groups: dict[str, Any] = {}  # one placement group per node, since each can die
        self._driver: object = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        import ray

        while self._groups:
            node, group = self._groups.popitem()
            _held[node] -= 1
            if driver_id() == self._driver:
                with contextlib.suppress(ray.exceptions.RayError):  # the head is down
                    ray.util.remove_placement_group(group)

    async def acquire(self, hosts: int = 1, wanted: int = 1) -> list[str]:
        """Wait for `hosts` nodes, and take up to `wanted` if Ray has more. Raises ClusterError.

        Returns the ids of all fixed nodes, and of as few others as necessary.
        """
        import ray

        fixed, scaled = await _wait_for_nodes(hosts, JOIN_TIMEOUT_S)
        scaled.sort(key=lambda node: node not in self._groups)
        needed = scaled[: max(0, max(hosts, wanted) - len(fixed))]
        for node in needed - self._groups.keys():
            self._driver = driver_id()
            # One byte keeps a node from being idle. It may have no CPU, or tasks may need them all.
            self._groups[node] = ray.util.placement_group(
                [{"memory": 1}], bundle_label_selector=[{NODE_ID: node}]
            )
            _held[node] += 1
        self._nodes = fixed + needed
        return self._nodes

    @property
    def selector(self) -> Selector | None:
        """The setting `hosts` of a cluster on the acquired nodes."""
        return ((NODE_ID, f"in({','.join(self._nodes)})"),) if self._groups else None


def driver_id() -> object:
    """Identifies this process's connection to Ray, also through Ray Client; None without one."""
    import ray

    if not ray.is_initialized():
        return None
    return ray_connection_id() or client_connection()


async def wait_for_hosts(hosts: int = 1, timeout_s: float = JOIN_TIMEOUT_S) -> list[str]:
    """Wait until at least `hosts` of Ray's nodes may hold members, and return the ids of all such.

    That excludes spot and draining nodes. An autoscaler is asked for the missing ones. This process
    must have joined Ray. Raises ClusterError after `timeout_s`.
    """
    fixed, scaled = await _wait_for_nodes(hosts, timeout_s)
    return fixed + scaled


async def _wait_for_nodes(hosts: int, timeout_s: float) -> tuple[list[str], list[str]]:
    """Return the fixed nodes, and those that the autoscaler manages, the held ones first."""
    deadline, announced = time.monotonic() + timeout_s, ""
    alive: set[str] | None = None
    with contextlib.ExitStack() as waiting:
        while True:
            before, alive = alive, await _living_nodes()
            if alive != before:  # this can start a process on the head
                reasons = await excluded_nodes(None)
            excluded = {node: why for node, why in reasons.items() if why != SCALED}
            eligible = alive - excluded.keys()
            if len(eligible) >= hosts:
                fixed = eligible - reasons.keys()
                return sorted(fixed), sorted(eligible - fixed, key=lambda id: (not _held[id], id))
            found = ". ".join(
                [f"Ray has {len(eligible)} that can hold a member", *exclusion_notes(excluded)]
            )
            if time.monotonic() >= deadline:
                raise ClusterError(
                    f"waited {timeout_s:g} s for hosts={hosts}, but {found}. Add nodes, raise the "
                    "autoscaler's max_workers, or ask for fewer; `ray status` lists pending nodes"
                )
            if not announced:
                waiting.enter_context(_demand_for(hosts))
            if found != announced:
                sys.stderr.write(f"raycons: waiting for {hosts} hosts; {found}\n")
                announced = found
            await asyncio.sleep(POLL_S)


@contextlib.contextmanager
def _demand_for(hosts: int) -> Iterator[None]:
    """Create actors that each need their own node, so that an autoscaler adds the missing ones.

    Every node has one unit of any implicit resource, whatever its type declares. Ray Serve limits
    its replicas per node in the same way.
    """
    import ray

    class HostRequest:  # defined in a function, so that its worker need not import raycons
        pass

    untyped: Any = ray
    request = untyped.remote(
        num_cpus=0,
        max_restarts=-1,
        resources={implicit_resource(uuid.uuid4().hex): 1},
        label_selector={MARKET: "!in(spot,Spot,SPOT)"},
    )(HostRequest)
    actors = [request.remote() for _ in range(hosts)]
    try:
        yield
    finally:
        for actor in actors:
            ray.kill(actor)


async def despite_dying_nodes[T](step: Callable[[], Awaitable[T]]) -> T:
    """Run a step that needs an answer from every node, and repeat it if one died meanwhile."""
    while True:
        before = await _living_nodes()
        try:
            return await step()
        except ClusterError:
            deadline = time.monotonic() + DEATH_TIMEOUT_S
            while not all((await on_every_node(noop_task(), ())).values()):
                if time.monotonic() >= deadline:
                    raise
                await asyncio.sleep(POLL_S)
            if before <= await _living_nodes():
                raise


@contextlib.asynccontextmanager
async def naming_hosts() -> AsyncIterator[None]:
    """Add the host's name and address to each node id in the message of a ClusterError."""
    try:
        yield
    except ClusterError as error:
        message = str(error)
        with contextlib.suppress(Unavailable):
            for node in await call_in_thread(ray_nodes):
                host = f"host {node['NodeManagerHostname']}, {node['NodeManagerAddress']}"
                message = message.replace(node["NodeID"], f"{node['NodeID']} ({host})")
        error.args = (message,)
        raise


async def _living_nodes() -> set[str]:
    return {node["NodeID"] for node in await call_in_thread(ray_nodes) if node["Alive"]}
