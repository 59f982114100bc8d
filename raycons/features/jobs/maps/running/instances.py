"""Keeps the Ray actors of a batch while there is work: for a user's class, or for `concurrency`.

An actor may wait for a GPU for hours, or for ever. So they start in the background, and the runs go
to those that are ready.
"""

import asyncio
import time
from asyncio import Future, Task, TimerHandle
from collections import Counter, deque
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from raycons.features.jobs.maps.core.planner import DRAIN_S
from raycons.features.jobs.maps.running.worker import CannotRun

IDLE_S = 10.0  # an instance without work ends after this time, or after that of its start if longer
RETRY_S = 30.0  # after a failed start, if other instances work
MAX_RUNS = 128  # in one actor, each of which takes a thread


class ActorFactory(Protocol):
    """Makes and ends the actors."""

    def create(self) -> Any:
        """A new actor, which Ray starts when there is room."""

    def load(self, actor: Any) -> Awaitable[object]:
        """Wait until it has an instance; raises what prevents that."""

    def kill(self, actor: Any) -> None:
        """End its process, which frees its resources."""


class ActorPool:
    """At most `most` actors with an instance, each with room for `room` runs."""

    def __init__(self, actors: ActorFactory, most: int, room: int = 1) -> None:
        self.most = most
        self._actors = actors
        self._room = room
        self._runs: Counter[Any] = Counter()  # by actor
        self._ending: Counter[Any] = Counter()  # those of them that take no room
        self._reserved: dict[Any, TimerHandle] = {}  # actors whose run is to be the only one
        self._ready: dict[Any, float] = {}  # actors with an instance, and how long they may be idle
        self._free: dict[Any, TimerHandle] = {}  # those without a run
        self._starting: dict[Any, Task[None]] = {}
        self._waiting: deque[Future[Any]] = deque()  # runs
        self._waiting_alone: deque[Future[Any]] = deque()
        self._replaced: set[Any] = set()  # actors that end after their runs
        self._retry_at = 0.0
        self._is_retired = False

    async def acquire(self, *, alone: bool = False) -> Any:
        """An actor with room for a run; `alone`: one without other runs.

        No run waits longer than DRAIN_S for that, or because of it: a unit may run for hours.
        Raises what kept the last one from starting if there is none.
        """
        loop = asyncio.get_running_loop()
        waiting: Future[Any] = loop.create_future()
        (self._waiting_alone if alone else self._waiting).append(waiting)
        for actor in sorted(self._ready, key=self._runs.__getitem__):
            if not waiting.done():
                self._assign_runs(actor)
        self._start_another()
        patience = loop.call_later(DRAIN_S, self._accept_company, waiting)
        try:
            return await waiting
        finally:
            patience.cancel()

    @property
    def is_shared(self) -> bool:
        """Whether an actor can have several runs."""
        return self._room > 1

    @property
    def has_free(self) -> bool:
        """Whether an actor has an instance and no run, so that `acquire` returns at once."""
        return bool(self._free)

    def make_room(self, actor: Any) -> None:
        """A run of this actor is in its last calls, and takes no room any more."""
        if actor in self._ready:
            self._ending[actor] += 1
            self._assign_runs(actor)

    def release(self, actor: Any, *, has_made_room: bool = False) -> None:
        """The run of this actor has ended. Does nothing for an actor that was ended."""
        if actor in self._ready:
            self._runs[actor] -= 1
            self._ending[actor] -= has_made_room
            if not self._runs[actor]:
                self._unreserve(actor)
            self._assign_runs(actor)

    def replace(self, actor: Any, *, is_urgent: bool) -> None:
        """End an actor after its runs. Unless it `is_urgent`, the others work alone for a while."""
        if actor in self._ready:
            if not is_urgent:
                self._retry_at = time.monotonic() + RETRY_S
                asyncio.get_running_loop().call_later(RETRY_S + 1.0, self._start_another)
            self._replaced.add(actor)
            self._assign_runs(actor)

    def restart(self, is_pending: Callable[[Any], bool]) -> None:
        """Create the actors again that still wait for Ray, because their options have changed."""
        for actor in [*filter(is_pending, self._starting)]:
            self._starting.pop(actor).cancel()
            self._actors.kill(actor)
            self._start_another()

    def _accept_company(self, waiting: Future[Any]) -> None:
        if waiting in self._waiting_alone and self._ready and not self._reserved:
            self._waiting_alone.remove(waiting)
            self._waiting.appendleft(waiting)
            for actor in [*self._ready]:
                self._assign_runs(actor)

    def _reserve(self, actor: Any) -> None:
        loop = asyncio.get_running_loop()
        self._reserved[actor] = loop.call_later(DRAIN_S, self._end_reservation, actor)

    def _unreserve(self, actor: Any) -> None:
        if timer := self._reserved.pop(actor, None):
            timer.cancel()

    def _end_reservation(self, actor: Any) -> None:
        """Its run has shown that it does not kill at once. The next suspect may join it."""
        del self._reserved[actor]
        while self._waiting_alone and self._has_room(actor):
            if self._assign(actor, self._waiting_alone.popleft()):
                self._reserve(actor)
        self._assign_runs(actor)

    def _start_another(self) -> None:
        wanted = min(len(self._waiting) + len(self._waiting_alone), self.most - len(self._ready))
        is_time = not self._ready or time.monotonic() >= self._retry_at
        if len(self._starting) < wanted and is_time and not self._is_retired:
            actor = self._actors.create()
            self._starting[actor] = asyncio.create_task(self._start(actor))

    def _assign_runs(self, actor: Any) -> None:
        """Give an actor the waiting runs for which it has room."""
        if actor in self._replaced:
            if not self._runs[actor]:
                self.kill(actor)
            return
        while self._waiting_alone and not self._runs[actor]:
            if self._assign(actor, self._waiting_alone.popleft()):
                self._reserve(actor)
        while self._waiting and self._has_room(actor):
            self._assign(actor, self._waiting.popleft())
        if self._runs[actor] or actor in self._free:
            return
        if self._is_retired:
            self.kill(actor)
        else:
            loop = asyncio.get_running_loop()
            self._free[actor] = loop.call_later(self._ready[actor], self.kill, actor)

    def _has_room(self, actor: Any) -> bool:
        runs = self._runs[actor]
        is_full = runs - self._ending[actor] >= self._room or runs >= MAX_RUNS
        return not is_full and actor not in self._reserved and actor not in self._replaced

    def _assign(self, actor: Any, waiting: Future[Any]) -> bool:
        if waiting.done():
            return False
        if idle := self._free.pop(actor, None):
            idle.cancel()
        self._runs[actor] += 1
        waiting.set_result(actor)
        return True

    def kill(self, actor: Any) -> None:
        if self._ready.pop(actor, None) is not None:
            self._free.pop(actor, None)
            self._runs.pop(actor, None)
            self._ending.pop(actor, None)
            self._replaced.discard(actor)
            self._unreserve(actor)
            self._actors.kill(actor)
            self._start_another()

    @property
    def is_gone(self) -> bool:
        """Whether it was retired, and its last run has ended."""
        return self._is_retired and not self._ready

    def drain(self) -> None:
        """End the waiting runs, and each actor as soon as it has no run."""
        self._is_retired = True
        for actor, task in self._starting.items():
            task.cancel()
            self._actors.kill(actor)
        self._starting.clear()
        for actor, idle in [*self._free.items()]:
            idle.cancel()
            self.kill(actor)
        self._fail(CannotRun("the work was stopped"))

    def close(self) -> None:
        """End all actors, and the waiting runs."""
        self.drain()
        for actor in [*self._ready]:
            self.kill(actor)

    async def _start(self, actor: Any) -> None:
        began_at = time.monotonic()
        try:
            await self._actors.load(actor)
        except Exception as error:  # noqa: BLE001  the user's class may raise anything
            del self._starting[actor]
            self._actors.kill(actor)
            self._retry_at = time.monotonic() + RETRY_S
            if not self._ready:
                self._fail(error)
        else:
            del self._starting[actor]
            self._retry_at = 0.0
            self._ready[actor] = max(IDLE_S, time.monotonic() - began_at)
            self._assign_runs(actor)

    def _fail(self, error: Exception) -> None:
        for line in (self._waiting, self._waiting_alone):
            while line:
                if not (waiting := line.popleft()).done():
                    waiting.set_exception(error)
