"""The processes that a call has started, so that they end when the call is overdue.

`starts` reports the call's children. Their descendants are found through their parents, or, if a
parent has ended, by a variable in the environment that they have inherited.
"""

import itertools
import os
import secrets
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

import psutil

from raycons.runtime.system import processes

CALL_VARIABLE = "RAYCONS_CALL"
MAX_SEARCHES = 5  # a process may start another between a search and its end

_PROGRAM = secrets.token_hex(4)
_numbers = itertools.count()


class Children:
    """The processes of one call; safe from any thread."""

    def __init__(self) -> None:
        self.on_first: Callable[[], object] | None = None  # called when the first one has started
        self._number = next(_numbers)
        self._has_any = False
        self._are_killed = False
        self._started: dict[int, int] = {}  # the start time of each: an id may be used again
        self._threads: list[int] = []  # see `own_thread`

    @property
    def mark(self) -> str:
        """Their value of `CALL_VARIABLE`."""
        return f"{_PROGRAM}-{os.getpid()}-{self._number}"

    @contextmanager
    def own_thread(self) -> Iterator[None]:
        """In this block, the thread works for this call and no other."""
        self._threads.append(thread := threading.get_ident())
        try:
            yield
        finally:
            self._threads.remove(thread)

    def would_own(self) -> bool:
        """Whether a process that begins here, in the call's context, is the call's.

        A task or thread that has outlived the overdue call may serve all later ones.
        """
        return not self._are_killed or threading.get_ident() in self._threads

    def add(self, pid: int) -> None:
        """The call has started this process. After `kill`, that ends at once."""
        self._has_any = True
        self._note(pid)
        on_first, self.on_first = self.on_first, None
        if on_first is not None:
            on_first()
        if self._are_killed:
            self.kill()

    def add_descendants(self) -> None:
        """Note what the processes have started so far; not all can be found after their end."""
        for pid in self._living():
            for descendant in processes.descendants(pid):
                self._note(descendant)

    def kill(self) -> None:
        """Kill them all, with their descendants."""
        self._are_killed = True
        killed: set[int] = set()
        for _ in range(MAX_SEARCHES if self._has_any else 0):
            for pid in _marked_with(self.mark):
                self._note(pid)
            self.add_descendants()
            if not (found := [pid for pid in self._living() if pid not in killed]):
                break
            for pid in found:  # parents first, or a shell would go on with its next command
                with suppress(OSError):
                    os.kill(pid, signal.SIGKILL)
            killed.update(found)

    def _note(self, pid: int) -> None:
        if (started := processes.start_time(pid)) is not None:
            self._started[pid] = started

    def _living(self) -> list[int]:
        return [pid for pid, at in self._started.copy().items() if processes.start_time(pid) == at]


def _marked_with(mark: str) -> list[int]:
    since = processes.start_time(os.getpid()) or 0  # an environment is dearer to read
    younger = (pid for pid in psutil.pids() if (processes.start_time(pid) or 0) >= since)
    return [pid for pid in younger if processes.environment(pid).get(CALL_VARIABLE) == mark]
