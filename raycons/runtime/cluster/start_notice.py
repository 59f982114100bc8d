"""Says in a terminal what a slow start waits for.

    with StartNotice("prod"):
        waits_for("prod", "Ray to start")

The steps of a start run in several threads, and some of them block. So they only leave a note,
and a thread of the notice prints it.
"""

import contextlib
import sys
import threading
import time
from typing import Self

from raycons.util import thread_locks

FIRST_S = 2.0  # a quicker start says nothing
STEP_S = 1.0  # after the first line, a quicker step is not worth another one
LOOK_S = 0.1

_notices: dict[str, StartNotice] = {}  # by cluster


def waits_for(cluster: str | None, what: str) -> None:
    """The start of this cluster, or of each one, waits for `what`; "": another display says it."""
    for name, notice in [*_notices.items()]:
        if cluster in (None, name):
            notice.note(what, time.monotonic())


def is_watched(cluster: str) -> bool:
    """Whether a terminal shows what the start of this cluster waits for."""
    return cluster in _notices


class StartNotice:
    """The lines of one start. Without a terminal it does nothing."""

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._began_at = time.monotonic()
        self._step = "", self._began_at  # what it waits for, and since when
        self._said = ""
        self._ended = thread_locks.Event()

    def __enter__(self) -> Self:
        with contextlib.suppress(AttributeError, ValueError):  # there is no stderr, or it is closed
            if sys.stderr.isatty() and _notices.setdefault(self._cluster, self) is self:
                threading.Thread(target=self._print, name="raycons-start", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        if _notices.get(self._cluster) is self:
            del _notices[self._cluster]

    def note(self, what: str, now: float) -> None:
        if what != self._step[0]:
            self._step = what, now

    def line(self, now: float) -> str:
        """What is to be printed now; mostly nothing."""
        what, since = self._step
        due_at = since + STEP_S if self._said else self._began_at + FIRST_S
        if not what or what == self._said or now < due_at:
            return ""
        self._said = what
        return f"raycons: cluster {self._cluster!r} is waiting for {what}\n"

    def _print(self) -> None:
        with contextlib.suppress(OSError, ValueError):  # the terminal is gone
            while not self._ended.wait(LOOK_S):
                if line := self.line(time.monotonic()):
                    sys.stderr.write(line)
                    sys.stderr.flush()
