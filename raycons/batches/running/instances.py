"""Keeps instances of a user's class, each in a Ray actor, while there is work for them.

An actor may wait for a GPU for hours, or for ever. So they start in the background, and the runs go
to those that are ready.
"""

from __future__ import annotations

import asyncio
import time
from asyncio import Future, Task, TimerHandle
from collections import Counter, deque
from collections.abc import Awaitable
from typing import Any, Protocol

from raycons.batches.running.worker import CannotRun

IDLE_S = 10.0  # an instance without work ends after this time, or after that of its start if longer
RETRY_S = 30.0  # after a failed start, if other instances work


class ActorFactory(Protocol):
    """Makes and ends the actors."""

    def make(self) -> Any:
        """A new actor, which Ray starts when there is room."""

    def load(self, actor: Any) -> Awaitable[object]:
        """Wait until it has an instance; raises what prevents that."""

    def end(self, actor: Any) -> None:
        """End its process, which frees its resources."""


class ActorPool:
    """At most `most` actors with an instance, each with at most `concurrency` runs."""

    def __init__(self, actors: ActorFactory, most: int, concurrency: int = 1) -> None:
        self._actors = actors
        self._most = most
        self._concurrency = concurrency
        self._runs: Counter[Any] = Counter()  # by actor
        self._ready: dict[Any, float] = {}  # actors with an instance, and how long they may be idle
        self._free: dict[Any, TimerHandle] = {}  # those without a run
        self._starting: dict[Any, Task[None]] = {}
        self._waiting: deque[Future[Any]] = deque()  # runs
        self._retry_at = 0.0
        self._is_retired = False

    async def take(self) -> Any:
        """A free actor; raises what kept the last one from starting if there is none."""
        if self._free:
            actor, idle = self._free.popitem()
            idle.cancel()
            self._runs[actor] = 1
            return actor
        actor = min(self._ready, key=self._runs.__getitem__, default=None)
        if actor is not None and self._runs[actor] < self._concurrency:
            self._runs[actor] += 1
            return actor
        waiting: Future[Any] = asyncio.get_running_loop().create_future()
        self._waiting.append(waiting)
        wanted = min(len(self._waiting), self._most - len(self._ready))
        is_time = not self._ready or time.monotonic() >= self._retry_at
        if len(self._starting) < wanted and is_time:
            actor = self._actors.make()
            self._starting[actor] = asyncio.create_task(self._start(actor))
        return await waiting

    def give_back(self, actor: Any) -> None:
        """The run of this actor has ended. Does nothing for an actor that was ended."""
        if actor in self._ready:
            self._runs[actor] -= 1
            self._offer(actor)

    def _offer(self, actor: Any) -> None:
        """Give an actor the waiting runs for which it has room."""
        while self._waiting and self._runs[actor] < self._concurrency:
            waiting = self._waiting.popleft()
            if not waiting.done():
                self._runs[actor] += 1
                waiting.set_result(actor)
        if self._runs[actor]:
            return
        if self._is_retired:
            self.drop(actor)
        else:
            loop = asyncio.get_running_loop()
            self._free[actor] = loop.call_later(self._ready[actor], self.drop, actor)

    def drop(self, actor: Any) -> None:
        """End an actor."""
        if self._ready.pop(actor, None) is not None:
            self._free.pop(actor, None)
            self._runs.pop(actor, None)
            self._actors.end(actor)

    @property
    def is_gone(self) -> bool:
        """Whether it was retired, and its last run has ended."""
        return self._is_retired and not self._ready

    def retire(self) -> None:
        """End the waiting runs, and each actor as soon as it has no run."""
        self._is_retired = True
        for actor, task in self._starting.items():
            task.cancel()
            self._actors.end(actor)
        self._starting.clear()
        for actor, idle in [*self._free.items()]:
            idle.cancel()
            self.drop(actor)
        self._fail(CannotRun("the work was stopped"))

    def end(self) -> None:
        """End all actors, and the waiting runs."""
        self.retire()
        for actor in [*self._ready]:
            self.drop(actor)

    async def _start(self, actor: Any) -> None:
        began_at = time.monotonic()
        try:
            await self._actors.load(actor)
        except Exception as error:  # noqa: BLE001  the user's class may raise anything
            del self._starting[actor]
            self._actors.end(actor)
            self._retry_at = time.monotonic() + RETRY_S
            if not self._ready:
                self._fail(error)
        else:
            del self._starting[actor]
            self._retry_at = 0.0
            self._ready[actor] = max(IDLE_S, time.monotonic() - began_at)
            self._offer(actor)

    def _fail(self, error: Exception) -> None:
        while self._waiting:
            waiting = self._waiting.popleft()
            if not waiting.done():
                waiting.set_exception(error)
