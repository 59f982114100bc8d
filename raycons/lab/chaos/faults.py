"""Faults of the members of a real cluster: killed, paused or disconnected."""

import asyncio
import contextlib
import platform
import signal
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

from raycons.config import WITH_A_LOG
from raycons.errors import ClusterError, Unavailable
from raycons.lab.chaos.agents import NodeAgent, agent_on, check_title
from raycons.lab.chaos.restarts import down_marker
from raycons.runtime.cluster.status import ClusterStatus, ReplicaStatus
from raycons.runtime.member.ray_support.naming import NAMESPACE, member_name

StatusSource = Callable[[], Awaitable[ClusterStatus]]

MAX_LAG_ENTRIES = 1000  # under load, a follower always lags by some entries
POLL_INTERVAL_S = 0.1


class Fault(Protocol):
    """A temporary fault."""

    async def inject(self) -> None:
        """Inject the fault; returns when it is in effect."""

    async def heal(self) -> None:
        """End the fault, as far as possible."""


def agent_beside(replica: ReplicaStatus) -> NodeAgent:
    """The agent that can signal a member. Raises ClusterError if one on this host has ended."""
    if replica.hostname != platform.node():
        return agent_on(replica.node)
    check_title(f"replica {replica.id}", replica.pid, "Member")
    return NodeAgent()


class Kill:
    """Ends a process with SIGKILL; Ray starts a new one."""

    def __init__(self, replica: ReplicaStatus) -> None:
        self._agent, self._pid = agent_beside(replica), replica.pid

    async def inject(self) -> None:
        await self._agent.signal(self._pid, signal.SIGKILL)

    async def heal(self) -> None:
        """Do nothing, because Ray restarts the actor."""


class LastingKill(Kill):
    """Also keeps the member down, in a cluster `with_held_restarts` that has its data in `root`."""

    def __init__(self, replica: ReplicaStatus, root: str) -> None:
        super().__init__(replica)
        self._marker = down_marker(root, replica.id)

    async def inject(self) -> None:
        """Send the signal first, because it is timed. A restart takes far longer than a call."""
        await super().inject()
        await self._agent.call(self._marker.touch)

    async def heal(self) -> None:
        """Let the member start."""
        await self._agent.call(self._marker.unlink, True)


class KillAll:
    """Kills all members, as in a power failure."""

    def __init__(self, replicas: Sequence[ReplicaStatus]) -> None:
        self._kills = [Kill(replica) for replica in replicas]

    async def inject(self) -> None:
        for kill in self._kills:
            with contextlib.suppress(ProcessLookupError):
                await kill.inject()

    async def heal(self) -> None:
        """Do nothing, because Ray restarts the actors."""


class Pause:
    """Pauses a process with SIGSTOP; its connections stay open."""

    def __init__(self, replica: ReplicaStatus) -> None:
        self._agent, self._pid = agent_beside(replica), replica.pid

    async def inject(self) -> None:
        """Pause the process. On a busy host, it can keep running briefly after the signal."""
        await self._agent.signal(self._pid, signal.SIGSTOP)
        await self._agent.await_effect(self._pid, signal.SIGSTOP)

    async def heal(self) -> None:
        """Let the process continue, unless it was killed."""
        with contextlib.suppress(ProcessLookupError):
            await self._agent.signal(self._pid, signal.SIGCONT)


class Partition:
    """Disconnects a member from its peers and optionally its clients, without closing connections.

    The member drops its own messages. This needs a cluster with `fault_injection=True`.
    """

    def __init__(self, cluster: str, replica: int, *, clients: bool = True) -> None:
        import ray

        self._clients = clients
        self._member = ray.get_actor(member_name(cluster, replica), namespace=NAMESPACE)

    async def inject(self) -> None:
        await self._member.fault.remote(True, self._clients)

    async def heal(self) -> None:
        await self._member.fault.remote(False)


def serving_member(status: ClusterStatus) -> ReplicaStatus:
    """The target of a fault that interrupts the clients. Raises Unavailable if there is none."""
    server = status.replica(status.server)
    if server is None:
        raise Unavailable(
            f"no member of cluster {status.name!r} is serving clients, so the fault has no target"
        )
    return server


def is_healthy(status: ClusterStatus, size: int) -> bool:
    """Whether `size` members serve without lag, and follow the leader if the protocol has one.

    Proxy leaders are not checked for the leader, because they learn of it only with new work.
    """
    serving = [
        one
        for one in status.members
        if one.state == "serving"
        and (one.duty == "proxy" or (one.leader, one.term) == (status.leader, status.term))
    ]
    return (
        (status.leader != 0 or status.protocol not in WITH_A_LOG)
        and len(status.members) == len(serving) == size
        and all(replica.lag <= MAX_LAG_ENTRIES for replica in serving)
    )


async def wait_until_healthy(
    status: StatusSource, size: int, *, timeout_s: float = 60.0
) -> ClusterStatus:
    """Wait until all `size` members serve again; returns the status.

    Raises ClusterError at the deadline, with the state of each replica.
    """
    deadline = time.monotonic() + timeout_s
    while True:
        now = await status()
        if is_healthy(now, size):
            return now
        if time.monotonic() >= deadline:
            states = ", ".join(
                f"{one.id} is {one.state}{f' ({one.reason})' if one.reason else ''}"
                for one in now.replicas
            )
            raise ClusterError(
                f"cluster {now.name!r} did not recover within {timeout_s:g} s: leader "
                f"{now.leader or 'unknown'}; {states}"
            )
        await asyncio.sleep(POLL_INTERVAL_S)
