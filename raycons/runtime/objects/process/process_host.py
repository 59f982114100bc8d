"""The host of an object in a member's process. It survives calls that kill or hang the process.

Such a call is in the log, so it would end the member after every restart. If two processes die in
the same call, the next one therefore stops applying entries before it (see `deaths`). That process
still votes, stores entries and reports its status, so an operator can have the call skipped.

A watchdog ends the process if a call hangs. Python cannot interrupt it in any other way.
"""

import contextlib
import faulthandler
import logging
import math
import os
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from time import monotonic, sleep
from typing import IO

import psutil

from raycons.config import KIB, MIB
from raycons.runtime.objects.process.deaths import (
    FILE,
    IN_SNAPSHOT,
    MAX_DEATHS,
    SNAPSHOT_DEATHS,
    DeathRecord,
    map_file,
)
from raycons.runtime.objects.process.garbage import GarbageCollector
from raycons.runtime.objects.process.host import CALL_LIMIT_S, Host
from raycons.runtime.stamps import current_stamp
from raycons.runtime.system import forks, memory, watchdog
from raycons.runtime.system.python import PYTHON

log = logging.getLogger(__name__)

BRIEF_S = 0.003  # the loop waits so long for work on a thread, which is enough for small objects
# What a host that is ten times slower than a laptop upgrades in a second.
BLOCKS_PER_S, STORED_BYTES_PER_S = 20_000, 160 * KIB
FREE_BYTES = 1024 * MIB  # that results leave on a disk, besides as much as they take


class ProcessHost(Host):
    """`directory` is that of the member's store; None if the store is in memory.

    Such a store would end with the process, so it has no watchdog. `memory_share` is the part of
    the memory at which Ray kills workers.
    """

    interrupts = ()  # nobody presses Ctrl-C here, so the method has raised it on every member
    can_fork = forks.CAN_FORK
    step_bytes, step_s = 256 * KIB, 0.005

    def __init__(self, directory: Path | None, memory_share: float = 1.0) -> None:
        super().__init__()
        self.on_wake: Callable[[], object] = lambda: None
        self.garbage = GarbageCollector()
        self._directory = directory
        self._deaths = DeathRecord(map_file(directory))
        self.progress, self.stops = self._deaths.words, self._deaths.stops()
        self.snapshot_deaths = self._deaths.words[SNAPSHOT_DEATHS]
        self.has_died_in_query = self._deaths.has_died_in_query
        self._memory = memory.MemoryLimit(memory_share)
        self._threads = {*threading.enumerate()}  # of Python and Ray
        self._blocks = sys.getallocatedblocks()  # without the object
        self._watchdog: subprocess.Popen[bytes] | None = None

    def keep_watchdog(self) -> None:
        """Start the watchdog, unless it is running."""
        if self._directory is None or (self._watchdog and self._watchdog.poll() is None):
            return
        faulthandler.register(watchdog.TRACE, file=2)
        arguments = self._directory / FILE, os.getpid(), CALL_LIMIT_S
        with contextlib.suppress(OSError):  # the next upkeep tries again
            self._watchdog = subprocess.Popen(
                [*PYTHON, "-I", "-S", watchdog.__file__, *map(str, arguments)],
                stdin=subprocess.PIPE,
                start_new_session=True,
            )

    def close(self) -> None:
        """End the watchdog, and let the next process run the suspected calls again."""
        if self._watchdog is not None:
            self._watchdog.kill()
            self._watchdog.communicate()
        self._directory = self._watchdog = None
        self._deaths.forgive()

    def resume(self, id: int) -> None:
        self._deaths.resume(self.stops.pop(id))

    def note_dropped(self, id: int) -> None:
        self._deaths.forgive_call(id)

    def now(self) -> float:
        return monotonic()

    def stamp(self) -> bytes:
        return current_stamp()

    def start(self, work: Callable[[], None]) -> None:
        thread = threading.Thread(target=work, name="raycons-object", daemon=True)
        thread.start()
        thread.join(BRIEF_S)

    def wait(self, is_done: Callable[[], bool], at_most_s: float = math.inf) -> None:
        deadline = monotonic() + at_most_s
        while not is_done() and monotonic() < deadline:
            sleep(BRIEF_S)

    def fork(self, work: forks.Work, *, is_urgent: bool = False) -> forks.Child | None:

        def unrecorded() -> Iterator[bytes]:  # the file is about the parent
            self.progress, self._deaths = [0, 0], DeathRecord(map_file(None))
            self.on_wake = lambda: None  # uvloop would abort without its files
            yield from work()

        niceness = 0 if is_urgent else forks.NICENESS
        try:
            return forks.Child(unrecorded, self.wake, niceness, self._memory.left_bytes)
        except OSError as error:
            log.warning("event=no-child-process reason=%r", error)
            return None

    def has_user_threads(self) -> bool:
        return any(
            not each.name.startswith(("raycons", "asyncio_", "uvloop_", "Dummy-"))
            for each in {*threading.enumerate()} - self._threads
        )

    def shares_database(self) -> bool:
        files = psutil.Process().open_files() if "sqlite3" in sys.modules else ()
        return any(each.path.endswith("-shm") for each in files)

    def take_turn(self, *, is_alone: bool) -> None:
        with forks.allow_waiting():
            memory.take_turn(is_alone=is_alone)

    def wake(self) -> None:
        self.on_wake()

    def overflow_file(self, size_bytes: int) -> IO[bytes] | None:
        folder = self._directory or tempfile.gettempdir()
        if shutil.disk_usage(folder).free < FREE_BYTES + size_bytes:
            return None
        return tempfile.TemporaryFile(dir=folder, buffering=0)

    @contextlib.contextmanager
    def snapshot_guard(self) -> Iterator[None]:
        words = self._deaths.words
        words[IN_SNAPSHOT] = 1
        try:
            yield
        finally:
            words[IN_SNAPSHOT] = words[SNAPSHOT_DEATHS] = 0

    def copying(self) -> contextlib.AbstractContextManager[object]:
        return self.garbage.paused()

    def whole_object_s(self, stored_bytes: int = 0) -> int:
        """See Host. The work grows with the number of Python objects."""
        blocks = max(0, sys.getallocatedblocks() - self._blocks)
        return max(blocks // BLOCKS_PER_S, stored_bytes // STORED_BYTES_PER_S)

    def allow(self, extra_s: int) -> None:
        self._deaths.words[watchdog.EXTRA_S] = extra_s

    def note_method(self, name: str) -> None:
        self._deaths.note_method(name)

    def note_fault(self, error: BaseException) -> None:
        self._deaths.blame(f"it raised {error!r:.300}", MAX_DEATHS)
        self.stops = self._deaths.stops()

    def note_garbage(self) -> None:
        self.garbage.is_wanted = True
