"""Runs a user's command for as long as this process holds a lock or an item."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

from raycons.errors import BadArgument
from raycons.system import processes

POLL_INTERVAL_S = 0.05  # how often to check the command and the lock
TERMINATE_TIMEOUT_S = 2.0  # how long a command may take to end after SIGTERM
TOKEN_VARIABLE = "RAYCONS_TOKEN"


def check_runnable(command: Sequence[str]) -> None:
    """Raise BadArgument if there is no such program."""
    if shutil.which(command[0]) is None:
        raise BadArgument(f"cannot run {command[0]!r}: there is no such program")


def tied_to_parent(command: Sequence[str]) -> list[str]:
    """The command, changed so that it ends with this process, as the lock or the item does."""
    return processes.bound(command)


def wait(process: subprocess.Popen[bytes], must_end: Callable[[], bool]) -> int | None:
    """The command's exit code; None: `must_end` was true before, and the command was ended."""
    while True:
        with suppress(subprocess.TimeoutExpired):
            return process.wait(POLL_INTERVAL_S)
        if must_end():
            _terminate(process)
            return None


def _terminate(process: subprocess.Popen[bytes]) -> None:
    _signal_all(process, signal.SIGTERM)
    try:
        process.wait(TERMINATE_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        _signal_all(process, signal.SIGKILL)
        process.wait()


def _signal_all(process: subprocess.Popen[bytes], number: int) -> None:
    """Signal the command and all processes that it started, which a shell would leave running."""
    for pid in (process.pid, *processes.descendants(process.pid)):
        with suppress(ProcessLookupError):
            os.kill(pid, number)


@contextmanager
def handling_signals(received: Callable[[int], None]) -> Iterator[None]:
    """Call `received` for SIGTERM, and for SIGINT, which the terminal also sends to the command."""
    former = {
        number: signal.signal(number, lambda number, frame: received(number))
        for number in (signal.SIGTERM, signal.SIGINT)
    }
    try:
        yield
    finally:
        for number, handler in former.items():
            signal.signal(number, handler)
