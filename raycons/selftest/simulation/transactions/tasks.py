"""Coroutines in virtual time, without an event loop: all that they await is a pause."""

from collections.abc import Coroutine, Generator
from typing import Any

from raycons.lab.simulation.world import World


class Pause:
    """Await it to let time pass."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds

    def __await__(self) -> Generator[Pause]:
        yield self


class Process:
    """Runs coroutines until it crashes."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.paused_until = 0.0
        self._tasks: set[Coroutine[Pause, None, None]] = set()

    def start(self, task: Coroutine[Pause, None, None]) -> None:
        """Run a coroutine beside the others."""
        self._tasks.add(task)
        self._continue(task)

    def crash(self) -> None:
        """End all coroutines. Requests that have left the process are not affected."""
        self.paused_until = 0.0
        tasks, self._tasks = self._tasks, set()
        for task in tasks:
            task.close()

    def _continue(self, task: Any) -> None:
        if task not in self._tasks:
            return
        if self.world.now < self.paused_until:
            self.world.at(self.paused_until, self._continue, task)
            return
        try:
            pause = task.send(None)
        except StopIteration:
            self._tasks.remove(task)
        else:
            self.world.after(pause.seconds, self._continue, task)
