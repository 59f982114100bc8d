"""Several virtual hosts on this computer, and a fault that disconnects one of them.

Each host has its own Ray node, data directory and address (`raycons.lab.chaos.namespaces`). The
first has Ray's head and the program that injects the faults, so it is never disconnected.

This also drops Ray's own packets. After a long interruption, Ray needs some time to reach the
actors on the host again, so interruptions should last only seconds.
"""

import asyncio
import contextlib
import os
import re
import shutil
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol, Self

from raycons.errors import ClusterError
from raycons.lab.chaos.faults import Fault
from raycons.lab.chaos.namespaces import BOTH_WAYS, SUBNET, Chain, Namespaces
from raycons.lab.chaos.nodes import STORE_BYTES
from raycons.runtime.cluster.ray_connection.connecting import ENVIRONMENT, join_local_cluster
from raycons.runtime.cluster.ray_connection.heads import accepts_connections
from raycons.runtime.ray_internals.host import ray_command
from raycons.runtime.ray_internals.process import reload_ray_settings
from raycons.runtime.system.own import with_variables
from raycons.runtime.system.processes import start_logged
from raycons.runtime.transport.contract import Address
from raycons.util.tasks import wait_until

PORT = 6379
START_TIMEOUT_S = 60.0
POLL_INTERVAL_S = 0.1


class Hosts(Protocol):
    """The hosts of a cluster, for faults."""

    def remote(self) -> frozenset[str]:
        """The addresses of the hosts that may be disconnected."""

    def cut(self, address: str, chains: Sequence[Chain]) -> None:
        """Drop the packets to this host (INPUT) or from it (OUTPUT)."""

    def heal(self, address: str, chains: Sequence[Chain]) -> dict[Chain, int]:
        """Stop dropping packets; returns how many were dropped."""


class HostPartition(NamedTuple):
    """Disconnects a host in one direction or both."""

    hosts: Hosts
    address: str
    chains: Sequence[Chain] = BOTH_WAYS
    first: Fault | None = None  # to inject before; it is not lifted

    async def inject(self) -> None:
        if self.first is not None:
            await self.first.inject()
        await asyncio.to_thread(self.hosts.cut, self.address, self.chains)

    async def heal(self) -> None:
        """Raises ClusterError if no packet was dropped, because the fault then had no effect."""
        dropped = await asyncio.to_thread(self.hosts.heal, self.address, self.chains)
        if idle := [chain for chain in self.chains if not dropped.get(chain)]:
            raise ClusterError(f"the cut of {self.address} dropped nothing in {', '.join(idle)}")


def host_of(address: str) -> str:
    """The host in a member's address.

    >>> host_of("10.77.0.2:40229")
    '10.77.0.2'
    >>> host_of("[fd00::2]:40229")
    'fd00::2'
    """
    return address.rpartition(":")[0].strip("[]")


class LocalHosts:
    """Virtual hosts with a Ray node each; this thread joins their Ray cluster.

    The end of the `with` block removes them.

    Args:
        root: a directory for the hosts' data directories.
        count: the number of hosts, including the head's.
        subnet: the prefix of their addresses.
        late: how many of them, the last ones, have no Ray node until `start`.
        driver: the number of the host whose Ray node this thread uses.
        jobs: whether the head accepts Ray jobs, on its own loopback address. Each host then has
            its own temporary directory, so that a job's temporary clusters tell the hosts apart.
    """

    def __init__(
        self,
        root: Path,
        count: int,
        subnet: str = SUBNET,
        *,
        late: int = 0,
        driver: int = 1,
        jobs: bool = False,
    ) -> None:
        self._root = root
        self._jobs = jobs
        self._space = Namespaces(count, subnet)
        self._early = self._space.addresses[: count - late]
        self._driver = self._space.addresses[driver - 1]
        self._logs = Path()
        self._stack = contextlib.ExitStack()

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            # The path must be short, because it contains sockets.
            self._logs = Path(tempfile.mkdtemp(prefix="rh-", dir="/tmp"))
            stack.callback(shutil.rmtree, self._logs, ignore_errors=True)
            stack.callback(reload_ray_settings)
            stack.enter_context(with_variables(_driver_environment(self._data_root(self._driver))))
            reload_ray_settings()
            stack.enter_context(self._space)
            self._start_all(stack)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def remote(self) -> frozenset[str]:
        """See Hosts: all except the head's."""
        return frozenset(self._space.addresses) - {self._head}

    def cut(self, address: str, chains: Sequence[Chain]) -> None:
        self._space.cut(address, chains)

    def heal(self, address: str, chains: Sequence[Chain]) -> dict[Chain, int]:
        return self._space.heal(address, chains)

    def command(self, address: str, *words: str) -> list[str]:
        """A command line that runs a program on a host, which finds its Ray and its data there."""
        ray = f"RAY_ADDRESS={Address(self._head, PORT)}"
        return self._space.command(
            address, "env", ray, f"RAYCONS_HOME={self._data_root(address)}", *words
        )

    @property
    def _head(self) -> str:
        return self._space.addresses[0]

    def _start_all(self, stack: contextlib.ExitStack) -> None:
        import ray

        stack.enter_context(self._space.entered(self._driver))
        for address in self._early:
            self.start(address)
        stack.callback(ray.shutdown)
        join_local_cluster(str(Address(self._head, PORT)))
        count = len(self._early)
        _wait(lambda: _live_node_count() == count, f"not all of its {count} nodes joined")

    def kill(self, address: str) -> None:
        """End all processes of a host, as a power failure does; not the driver's."""
        self._space.kill(address)

    def start(self, address: str) -> None:
        """Start the Ray node of a host that has none; returns as soon as the head is there."""
        if address != self._head:
            self._start(address, f"--address={Address(self._head, PORT)}")
            return
        self._start(address, "--head", f"--port={PORT}", f"--include-dashboard={self._jobs}")
        is_up = partial(accepts_connections, address, PORT, POLL_INTERVAL_S)
        _wait(is_up, "its head did not accept connections")

    def _start(self, address: str, *arguments: str) -> None:
        number = _host_number(address)
        files = self._logs / number
        (files / "ray_current_cluster").unlink(missing_ok=True)  # of an earlier start
        ray = (*ray_command(), "start", "--block")
        node = (
            *(f"--node-ip-address={address}", "--num-cpus=1", "--disable-usage-stats"),
            *(f"--object-store-memory={STORE_BYTES}", f"--temp-dir={files}"),
        )
        start_logged(
            self._space.command(address, *self._own_scratch(address), *ray, *arguments, *node),
            self._logs / f"{number}.log",
            start_new_session=True,  # protects it from a Ctrl-C in this terminal
            env=os.environ | {"RAYCONS_HOME": str(self._data_root(address))},
        )

    def _own_scratch(self, address: str) -> tuple[str, ...]:
        """The prefix of a command whose TMPDIR has the same path on each host, but other files."""
        if not self._jobs:
            return ()
        shared, own = self._logs / "tmp", self._root / f"tmp-{_host_number(address)}"
        for folder in (shared, own):
            folder.mkdir(exist_ok=True)
        # `ip netns exec` gives the command its own mounts.
        script = 'mount --bind "$0" "$TMPDIR" && exec "$@"'
        return "env", f"TMPDIR={shared}", "sh", "-c", script, str(own)

    def _data_root(self, address: str) -> Path:
        root = self._root / f"host-{_host_number(address)}"
        root.mkdir(exist_ok=True)
        return root


def _driver_environment(data_root: Path) -> dict[str, str]:
    """Environment variables for the driver; no token is needed, as these nodes are isolated."""
    asked = {"RAY_AUTH_MODE": "disabled", "RAY_USAGE_STATS_ENABLED": "0"}
    return {**ENVIRONMENT, **asked, "RAYCONS_HOME": str(data_root)}


def _host_number(address: str) -> str:
    return re.split(r"[.:]", address)[-1]


def _live_node_count() -> int:
    import ray

    return sum(node["Alive"] for node in ray.nodes())  # type: ignore[no-untyped-call]


def _wait(condition: Callable[[], bool], otherwise: str) -> None:
    if not wait_until(condition, START_TIMEOUT_S, POLL_INTERVAL_S):
        raise ClusterError(f"Ray did not start on the virtual hosts: {otherwise}")
