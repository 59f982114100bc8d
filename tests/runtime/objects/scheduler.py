"""A class that waits and sets timers."""

from collections import deque
from functools import cached_property
from typing import Any

import raycons


class Scheduler:
    def __init__(self) -> None:
        self.waiting: deque[Any] = deque()
        self.running: dict[int, Any] = {}
        self.claims = self.version = 0

    def submit(self, *tasks: Any) -> None:
        self.waiting += tasks
        self.version += 1

    @raycons.when(lambda self: self.waiting)
    def claim(self, lease_s: float = 10) -> tuple[int, Any]:
        self.claims += 1
        self.running[self.claims] = self.waiting.popleft()
        self.heartbeat(self.claims, lease_s)
        return self.claims, self.running[self.claims]

    def heartbeat(self, claim: int, lease_s: float = 10) -> None:
        if claim in self.running:
            raycons.current_call().set_timer(self._expire, lease_s, claim)

    def finish(self, claim: int) -> None:
        raycons.current_call().cancel_timer(self._expire, claim)
        self.running.pop(claim, None)

    def _expire(self, claim: int) -> None:
        self.waiting.appendleft(self.running.pop(claim))

    @raycons.query
    @raycons.when(lambda self, seen: self.version > seen)
    def changes(self, seen: int) -> int:
        return self.version

    @raycons.when(lambda self, least, *, scale: len(self.waiting) >= least / scale)
    @raycons.query
    def backlog(self, least: int = 2, *, scale: int = 1) -> int:
        return len(self.waiting)

    def run(self, function: Any) -> Any:
        return function(self)

    @raycons.query
    def read(self, function: Any) -> Any:
        return function(self)

    @property
    def size(self) -> int:
        return len(self.waiting)

    @cached_property
    def first_size(self) -> int:
        return len(self.waiting)
