"""Runs functions on any Ray node, mainly to send signals to the members there."""

import asyncio
import os
from collections.abc import Callable
from signal import SIGKILL, SIGSTOP, Signals
from typing import Any
from weakref import WeakValueDictionary

import psutil

from raycons.errors import ClusterError
from raycons.runtime.cluster.ray_connection.connecting import unwrap_ray_error
from raycons.runtime.cluster.ray_connection.shipping import worker_runtime_env
from raycons.runtime.member.clock import boottime
from raycons.runtime.system import processes

CALL_TIMEOUT_S = 60.0  # includes the start of the agent's process
POLL_S = 0.002


class NodeAgent:
    """An actor on `node`, which exits with this object; without a node, this process."""

    def __init__(self, node: str | None = None) -> None:
        import ray

        self._node = node
        self._actor: Any = None
        if node is not None:
            self._actor = ray.remote(_Agent).options(**pinned_to(node)).remote()

    async def call[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a short function on the node. Raises its exception, or ClusterError."""
        import ray

        if self._actor is None:
            return function(*arguments)
        try:
            async with asyncio.timeout(CALL_TIMEOUT_S):
                result: T = await self._actor.call.remote(function, *arguments)
        except ray.exceptions.RayTaskError as error:
            raise unwrap_ray_error(error) from None
        except (ray.exceptions.RayError, TimeoutError) as error:
            raise ClusterError(f"Ray node {self._node} is not responding: {error}") from error
        return result

    async def signal(self, pid: int, number: Signals) -> None:
        """Send a signal to a member. Raises ProcessLookupError if it has exited."""
        await self.call(_signal_member, pid, number)

    async def await_effect(self, pid: int, number: Signals, name: str = "the member") -> None:
        """Wait until a signal has ended, stopped or resumed a member. Raises ClusterError."""
        deadline = boottime() + CALL_TIMEOUT_S
        while not await self.call(_has_effect, pid, number):
            if boottime() > deadline:
                raise ClusterError(f"{name} does not react to {number.name}")
            await asyncio.sleep(POLL_S)


class _Agent:
    def call[T](self, function: Callable[..., T], *arguments: Any) -> T:
        return function(*arguments)


_agents: WeakValueDictionary[str, NodeAgent] = WeakValueDictionary()


def agent_on(node: str) -> NodeAgent:
    """An agent on another node; callers share it for as long as one of them keeps it."""
    return _agents.get(node) or _agents.setdefault(node, NodeAgent(node))


def pinned_to(node: str) -> dict[str, Any]:
    """The options of an actor that must run on this node, however busy it is."""
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    return {
        "num_cpus": 0,
        "scheduling_strategy": NodeAffinitySchedulingStrategy(node, soft=False),
        "runtime_env": worker_runtime_env() or {},
    }


def check_title(what: str, pid: int, actor_class: str) -> None:
    """Raise ClusterError unless the process is an actor of this class: pids are reused."""
    title = " ".join(processes.arguments(pid))
    if not title:
        raise ClusterError(f"{what}: process {pid} is gone")
    if not title.startswith(f"ray::{actor_class}"):  # Ray gives it this title
        raise ClusterError(f"{what}: process {pid} is another program, {title[:40]!r}")


def _signal_member(pid: int, number: Signals) -> None:
    try:
        check_title("the member", pid, "Member")
    except ClusterError as error:
        raise ProcessLookupError(str(error)) from None
    os.kill(pid, number)


def _has_effect(pid: int, number: Signals) -> bool:
    if processes.start_time(pid) is None:
        return True
    if number == SIGKILL:
        return False
    try:
        is_stopped: bool = psutil.Process(pid).status() == psutil.STATUS_STOPPED
    except psutil.NoSuchProcess:
        return True
    return is_stopped == (number == SIGSTOP)
