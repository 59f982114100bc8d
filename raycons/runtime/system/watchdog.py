"""A program that kills its parent if one operation of the parent runs for too long.

    python -I -S watchdog.py FILE PARENT SECONDS

A thread cannot do this, because the operation may hold the interpreter's lock, as in a regex
search. A timer cannot either, because it also expires while the host or the process is paused. So
this program counts the seconds in which both run. It exits when its standard input closes.

The parent maps the file into memory, and updates the 64-bit words that are named below.
"""

import os
import select
import signal
import struct
import sys
import time

RUNNING = 0  # the id of the operation, or 0
EXTRA_S = 1024  # how much longer it may run
KILLED_AFTER_S = 1025  # this program writes it before the kill
WORD_BYTES = 8
TRACE = signal.SIGUSR2  # asks the parent for its traceback

_WORD = struct.Struct("q")


def watch(file: int, parent: int, limit_s: int) -> None:
    """Return once the parent has ended, or was killed."""

    def word(position: int) -> int:
        return int(_WORD.unpack(os.pread(file, WORD_BYTES, position * WORD_BYTES))[0])

    id = seconds = 0
    while not select.select([sys.stdin], [], [], 1.0)[0] and os.getppid() == parent:
        before, id = id, word(RUNNING)
        seconds = seconds + (not _is_paused(parent)) if id and id == before else 0
        if seconds >= limit_s + word(EXTRA_S):
            os.pwrite(file, _WORD.pack(seconds), KILLED_AFTER_S * WORD_BYTES)
            os.kill(parent, TRACE)
            time.sleep(0.1)
            if os.getppid() == parent:
                os.kill(parent, signal.SIGKILL)
            return


def _is_paused(pid: int) -> bool:
    try:
        with open(f"/proc/{pid}/stat", "rb") as stat:
            return stat.read().rpartition(b")")[2].split()[0] in (b"T", b"t")
    except OSError:  # macOS
        return False


if __name__ == "__main__":
    watch(os.open(sys.argv[1], os.O_RDWR), int(sys.argv[2]), int(sys.argv[3]))
