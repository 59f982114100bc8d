"""Detects the death of a Ray node. Ray can take a minute to report a host that has gone silent."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from typing import Any

import ray

from raycons.errors import ClusterError
from raycons.lab.chaos.agents import NodeAgent
from raycons.runtime.member.clock import boottime

PING_S = 0.25
# Silence is counted in intervals, so that a stall of the driver adds only one.
MAX_SILENT_INTERVALS = 40
EXIT_S = 3.0  # the workers of a dead raylet exit within this time of each other


def is_ray_kill(error: Exception) -> bool:
    """Whether an actor's call failed because of `ray.kill`, which Ray reports only as text."""
    return isinstance(error, ray.exceptions.ActorDiedError) and "ray.kill" in str(error)


class WatchedAgent(NodeAgent):
    """An agent that is pinged from its first answer until `close`, unless it is this process."""

    def __init__(self, node: str | None) -> None:
        super().__init__(node)
        # Its result is the time of the node's last answer.
        self.death: asyncio.Future[float] = asyncio.get_running_loop().create_future()
        self._watcher: asyncio.Task[None] | None = None

    async def call[T](self, function: Callable[..., T], *arguments: Any) -> T:
        result = await self.unless_dead(super().call(function, *arguments))
        if self._node and not self._watcher:
            self._watcher = asyncio.create_task(self._watch())
        return result

    async def unless_dead[T](self, call: Awaitable[T]) -> T:
        """The result of a call to this node. Raises ClusterError as soon as the node is dead."""
        if not self._watcher:
            return await call
        task = asyncio.ensure_future(call)
        either: list[asyncio.Future[Any]] = [task, self.death]
        try:
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            error = task.exception() if task.done() else None
            if isinstance(error, ray.exceptions.RayActorError) and not is_ray_kill(error):
                await asyncio.wait([self.death], timeout=EXIT_S)
            if self.death.done():
                raise ClusterError(f"Ray node {self._node} has died")
            return task.result()
        finally:
            task.cancel()

    def close(self) -> None:
        """Stop the pings and kill the actor, so that an autoscaler can remove its node."""
        if self._watcher:
            self._watcher.cancel()
        if self._actor is not None and ray.is_initialized():
            ray.kill(self._actor)

    async def _watch(self) -> None:
        while True:
            heard_s = boottime()
            await asyncio.sleep(PING_S)
            if not ray.is_initialized():  # a call would start another Ray
                return
            if not await self._answers():
                self.death.set_result(heard_s)
                return

    async def _answers(self) -> bool:
        ping = asyncio.ensure_future(super().call(os.getpid))
        try:
            for _ in range(MAX_SILENT_INTERVALS):
                await asyncio.wait([ping], timeout=PING_S)
                if ping.done():
                    return not ping.exception()
            return False
        finally:
            ping.cancel()
