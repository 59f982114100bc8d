"""Runs a user's command for as long as this process holds a lock or an item."""

import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from raycons.errors import BadArgument
from raycons.runtime.system import processes, reaper

POLL_INTERVAL_S = 0.05  # how often to check the command and the lock
TERMINATE_TIMEOUT_S = reaper.GRACE_S  # how long a command may take to end after SIGTERM
TOKEN_VARIABLE = "RAYCONS_TOKEN"


def check_runnable(command: Sequence[str]) -> None:
    """Raise BadArgument if there is no such program."""
    if shutil.which(command[0]) is None:
        raise BadArgument(f"cannot run {command[0]!r}: there is no such program")


def start(command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    """Start the command with `Popen`'s options; the result ends with the last of its processes."""
    # The reaper inherits the mask, so these signals wait until it is ready for them.
    former = signal.pthread_sigmask(signal.SIG_BLOCK, {reaper.ASK, reaper.END})
    try:
        # The command ends with this process, as the lock or the item does.
        return subprocess.Popen(processes.bound(command), **options)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, former)


def wait(
    process: subprocess.Popen[bytes],
    must_end: Callable[[], bool],
    signals: Sequence[int] = (),
) -> int | None:
    """The command's exit code; None: `must_end` was true before, and the command was ended.

    The command gets each SIGTERM among `signals`, to which a handler may add meanwhile.
    """
    passed_on = 0
    while True:
        if signals.count(signal.SIGTERM) > passed_on:
            passed_on += 1
            process.send_signal(reaper.ASK)
        with suppress(subprocess.TimeoutExpired):
            return process.wait(POLL_INTERVAL_S)
        if must_end():
            process.send_signal(reaper.END)
            process.wait()
            return None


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
