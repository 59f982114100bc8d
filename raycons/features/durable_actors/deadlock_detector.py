"""Looks whether the calls of an actor wait for a method that cannot end; see `deadlocks`."""

import asyncio
import logging
from collections.abc import Callable, Collection
from typing import Any

from raycons.features.autostart import NAMESPACE
from raycons.features.durable_actors.core import ActorCall
from raycons.features.durable_actors.deadlocks import WaitCycle, WaitEdge, find_cycle
from raycons.features.durable_actors.methods import MethodThread
from raycons.features.durable_actors.waits import AwaitedCall
from raycons.runtime.ray_internals.gcs import actor_name
from raycons.runtime.ray_internals.objects import actor_id
from raycons.util.backoff import doubled

log = logging.getLogger(__name__)

POLL_S = 0.1
MAX_BACKOFF_S = 10.0  # between questions to other actors: most methods wait with good reason
REPLY_TIMEOUT_S = 10.0  # how long another actor may take to answer


class DeadlockDetector:
    """Finds cycles with this actor; on the event loop of `ActorRunner`."""

    def __init__(
        self,
        name: str,
        methods: MethodThread,
        tasks: Callable[[ActorCall], Collection[str]],
        end: Callable[[WaitCycle], None],
    ) -> None:
        """`tasks` has the ids that Ray gave a call, and `end` answers the call that closes a cycle
        with an error.
        """
        self._name = name
        self._methods = methods
        self._tasks = tasks
        self._end = end
        self._looks = False
        self._seen: ActorCall | None = None  # the method that ran at the last look
        self._search: asyncio.Task[None] | None = None
        self._pause_s = 0.0  # until other actors are asked again
        self._asked_at = 0.0

    def start(self) -> None:
        """Look regularly while calls wait for their turn."""
        if not self._looks:
            self._looks = True
            asyncio.get_running_loop().call_later(POLL_S, self._poll)

    def _poll(self) -> None:
        self._looks = False
        running = self._methods.running
        if running is None or not self._methods.queue():
            return
        self.start()
        if running is not self._seen:
            self._seen, self._pause_s = running, 0.0
        elif self._search is None and self._methods.awaited_calls():
            self._search = asyncio.create_task(self._find_cycle(running))

    async def _find_cycle(self, running: ActorCall) -> None:
        now = asyncio.get_running_loop().time()
        may_ask = now >= self._asked_at + self._pause_s
        if may_ask:
            self._asked_at = now
            self._pause_s = doubled(self._pause_s + POLL_S / 2, MAX_BACKOFF_S)
        try:
            waits = self._methods.awaited_calls()
            cycle = await find_cycle(
                [self._wait_edge(running, True)], waits, _forward_probe if may_ask else _no_cycle
            )
            if cycle is not None and self._methods.running is running:
                if cycle.is_ended_by(_own_id()):
                    self._end(cycle)
        finally:
            self._search = None

    async def continue_search(self, task: str, steps: list[WaitEdge]) -> WaitCycle | None:
        """Continue the search of another actor, whose method waits for the call `task` of this."""
        running = self._methods.running
        if running is None:
            return None
        is_queued = task not in self._tasks(running)
        if is_queued and not any(task in self._tasks(call) for call in self._methods.queue()):
            return None  # it has ended, and will be answered
        return await find_cycle(
            [*steps, self._wait_edge(running, is_queued)],
            self._methods.awaited_calls(),
            _forward_probe,
        )

    def _wait_edge(self, running: ActorCall, has_queue: bool) -> WaitEdge:
        return WaitEdge(_own_id(), f"{self._name}.{running.method}", has_queue)


def _own_id() -> str:
    import ray

    return ray.get_runtime_context().get_actor_id() or ""


async def _no_cycle(awaited: AwaitedCall, steps: list[WaitEdge]) -> WaitCycle | None:
    return None


async def _forward_probe(awaited: AwaitedCall, steps: list[WaitEdge]) -> WaitCycle | None:
    """Have the actor that runs a call continue the search, if it is a durable one."""
    try:
        async with asyncio.timeout(REPLY_TIMEOUT_S):
            host = await asyncio.to_thread(_host_with, awaited.actor)
            if host is None:
                return None
            answer = host.follow.options(max_task_retries=0).remote(awaited.task, steps)
            found: WaitCycle | None = await answer
            return found
    except Exception as error:  # noqa: BLE001  it may have ended; the next search asks again
        log.info("event=actor-not-asked actor=%s error=%r", awaited.actor, error)
        return None


def _host_with(id: str) -> Any:
    """The Ray actor with this id if it runs a durable one. May block."""
    import ray

    name = actor_name(id)
    try:
        found: Any = ray.get_actor(name, namespace=NAMESPACE)
    except ValueError:
        return None
    return found if actor_id(found) == id else None
