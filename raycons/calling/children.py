"""The processes that a call has started, so that they end when the call is overdue.

Calls share their process, and the system does not record which of them has started a child. Python
has no hook for it either: its audit events come before the child has an id, and uvloop sends none.
So the first time limit of a process wraps the three methods by which libraries start children.
"""

from __future__ import annotations

import asyncio.subprocess
import functools
import os
import signal
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.process import BaseProcess
from subprocess import Popen
from typing import Any

from raycons.system import processes

# A pool starts its workers for whichever call comes first, and breaks for all if one is killed.
_POOLS = ("concurrent.futures.", "multiprocessing.", "joblib.", "loky.")


class Children:
    """The processes of one call; safe from any thread."""

    def __init__(self) -> None:
        self.on_first: Callable[[], object] | None = None  # called when the first one has started
        self.are_killed = False
        self._started: dict[int, int] = {}  # the start time of each: an id may be used again

    def add(self, pid: int) -> None:
        """The call has started this process. After `kill`, that ends at once."""
        self._note(pid)
        on_first, self.on_first = self.on_first, None
        if on_first is not None:
            on_first()
        if self.are_killed:
            self.kill()

    def add_descendants(self) -> None:
        """Note what the processes have started so far, which cannot be found after their end."""
        for pid in self._living():
            for descendant in processes.descendants(pid):
                self._note(descendant)

    def kill(self) -> None:
        """Kill them all, with their descendants."""
        self.are_killed = True
        self.add_descendants()
        for pid in self._living():
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)

    def _note(self, pid: int) -> None:
        if (started := processes.start_time(pid)) is not None:
            self._started[pid] = started

    def _living(self) -> list[int]:
        return [pid for pid, at in self._started.copy().items() if processes.start_time(pid) == at]


@functools.cache
def on_process_start(note: Callable[[int], None]) -> None:
    """From now on, call `note` with the id of each new child, in the context that started it."""

    def wrap(kind: type, name: str) -> None:
        method = getattr(kind, name)

        @functools.wraps(method)
        def start(process: Any, /, *arguments: Any, **named: Any) -> None:
            module = getattr(getattr(process, "_target", None), "__module__", None) or ""
            method(process, *arguments, **named)
            if process.pid and not module.startswith(_POOLS):
                note(process.pid)

        setattr(kind, name, start)

    wrap(Popen, "__init__")
    wrap(asyncio.subprocess.Process, "__init__")  # uvloop does not use `Popen`
    wrap(BaseProcess, "start")
