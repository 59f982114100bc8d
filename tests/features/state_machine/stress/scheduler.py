"""A scheduler that numbers its steps, with a method for each way to harm its members."""

import contextlib
import os
import queue
import threading
import time
from collections import deque
from typing import Any

import raycons

LEASE_S = 2.0


class Scheduler:
    def __init__(self, folder: str) -> None:
        self.folder = folder
        self.waiting: deque[Any] = deque()
        self.running: dict[int, tuple[Any, float]] = {}  # by the step of the claim
        self.expired: list[tuple[int, int, float]] = []  # the step, the claim, and its age
        self.steps = self.version = self.hunger_bytes = self.defused = 0
        self.ballast = b""

    def _step(self) -> int:
        self.steps += 1
        return self.steps

    def submit(self, task: Any) -> tuple[int, int]:
        self.waiting.append(task)
        return self._step(), len(self.waiting)

    @raycons.when(lambda self: self.waiting)
    def claim(self) -> tuple[int, Any]:
        call, step = raycons.current_call(), self._step()
        self.running[step] = self.waiting.popleft(), call.time
        call.set_timer(self._expire, LEASE_S, step)
        return step, self.running[step][0]

    def finish(self, claim: int) -> tuple[int, bool]:
        raycons.current_call().cancel_timer(self._expire, claim)
        return self._step(), self.running.pop(claim, None) is not None

    def _expire(self, claim: int) -> None:
        task, since = self.running.pop(claim)
        self.waiting.appendleft(task)
        self.expired.append((self._step(), claim, raycons.current_call().time - since))

    @raycons.query
    def size(self) -> tuple[int, int]:
        return self.steps, len(self.waiting) + len(self.running)

    @raycons.query
    @raycons.when(lambda self, seen: self.steps > seen)
    def changes(self, seen: int) -> tuple[int, int]:
        return self.size()

    @raycons.query
    def field(self, name: str) -> Any:
        return getattr(self, name)

    # --- harm -------------------------------------------------------------------------------------

    def blob(self, size_bytes: int) -> bytes:
        return bytes(size_bytes)

    def grow(self, ballast_bytes: int, hunger_bytes: int) -> None:
        self.ballast, self.hunger_bytes = os.urandom(ballast_bytes), hunger_bytes

    @raycons.query
    def harm(self, *, hangs: bool) -> None:
        with open(f"{self.folder}/harmed", "a") as file:
            file.write(f"{os.getpid()} ")
        queue.Queue().get() if hangs else os._exit(1)

    def arm(self, count: int) -> None:
        for number in range(count):
            raycons.current_call().set_timer(self._explode, 0, self.version, number)

    def _explode(self, version: int, _: int) -> None:
        if version == self.version:
            os._exit(1)
        self.defused += 1

    def __upgrade__(self, version: int) -> None:
        self.version = version + 1

    def __getstate__(self) -> dict[str, Any]:
        _ = b"x" * self.hunger_bytes
        return vars(self)

    def __setstate__(self, state: dict[str, Any]) -> None:
        """The first member that finds the file `gate` restores for as long as `held` exists."""
        vars(self).update(state)
        if threading.current_thread().name == "raycons-object":
            with contextlib.suppress(FileNotFoundError):
                os.rename(f"{self.folder}/gate", held := f"{self.folder}/held")
                while os.path.exists(held):
                    time.sleep(0.1)
