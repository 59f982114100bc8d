"""Information about other processes from the kernel."""

from __future__ import annotations

import ctypes
import os
from pathlib import Path

_PIDFD_OPEN = 434  # the number of this system call on all processors that Ray supports


def start_time(pid: int) -> int | None:
    """The start of a process in clock ticks since boot; None if it ended, even if not reaped."""
    try:
        fields = _stat(pid)
    except OSError:
        return None
    return None if fields[0] == "Z" else int(fields[19])


def parent(pid: int) -> int:
    """The id of the parent process, or of its replacement; raises OSError."""
    return int(_stat(pid)[1])


def watch(pid: int) -> int:
    """Open a file descriptor that becomes readable when the process ends; raises OSError.

    Conda's Python lacks `os.pidfd_open`, because it is built for older kernels.
    """
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    watched: int = ctypes.CDLL(None, use_errno=True).syscall(_PIDFD_OPEN, pid, 0)
    if watched < 0:
        raise OSError(ctypes.get_errno(), f"cannot watch process {pid}")
    return watched


def _stat(pid: int) -> list[str]:
    """The fields after the process's name, which may contain spaces."""
    stat = Path(f"/proc/{pid}/stat").read_text()
    return stat[stat.rindex(")") + 2 :].split()
