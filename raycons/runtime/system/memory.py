"""The memory that this host has left, and turns for the processes that need much of it.

A forked process shares pages with its parent, so the sizes of processes say little. This asks the
host instead, and each control group of this process that has a lower limit, as in a container.
"""

import contextlib
import fcntl
import os
import time
from pathlib import Path
from typing import NamedTuple

import psutil

from raycons.config import MIB

MARGIN_SHARE, MIN_MARGIN_BYTES = 0.02, 64 * MIB  # for what a process takes between two looks
TURN_FILE = "/proc/meminfo"  # any user can lock it, and each host and container has its own
TURN_S = 600.0  # the longest wait, because the holder may be paused


class _Group(NamedTuple):
    limit_bytes: int
    usage: Path
    cache: tuple[str, str]  # the lines of `memory.stat` with what the kernel can reclaim

    def used_bytes(self) -> int:
        stat = dict(map(str.split, self.usage.with_name("memory.stat").read_text().splitlines()))
        return int(self.usage.read_text()) - sum(int(stat.get(name, 0)) for name in self.cache)


class MemoryLimit:
    """Processes are killed once `share` of the memory is in use. `root` is for tests."""

    def __init__(self, share: float, root: Path = Path("/")) -> None:
        self._share = share
        total_bytes = psutil.virtual_memory().total
        self._groups = [each for each in _groups(root) if each.limit_bytes < total_bytes]

    def left_bytes(self) -> int:
        """How much more may be used; negative within the margin before that limit."""
        host = psutil.virtual_memory()
        sizes = [(host.total, host.total - host.available)]
        with contextlib.suppress(OSError):
            sizes += [(each.limit_bytes, each.used_bytes()) for each in self._groups]
        return min(
            int(self._share * total - max(MARGIN_SHARE * total, MIN_MARGIN_BYTES) - used)
            for total, used in sizes
        )


def _groups(root: Path) -> list[_Group]:
    found, lines = [], []
    with contextlib.suppress(OSError):
        lines = (root / "proc/self/cgroup").read_text().splitlines()
    for _, controllers, path in (line.split(":", 2) for line in lines):
        if not controllers:
            mount, limit, usage, prefix = "", "memory.max", "memory.current", ""
        elif "memory" in controllers.split(","):  # version 1
            mount, limit, usage = "memory", "memory.limit_in_bytes", "memory.usage_in_bytes"
            prefix = "total_"
        else:
            continue
        own, cache = Path(path.lstrip("/")), (f"{prefix}active_file", f"{prefix}inactive_file")
        for folder in (root / "sys/fs/cgroup" / mount / each for each in (own, *own.parents)):
            with contextlib.suppress(OSError, ValueError):  # it is not mounted, or has no limit
                found.append(_Group(int((folder / limit).read_text()), folder / usage, cache))
    return found


def take_turn(*, is_alone: bool) -> None:
    """Wait until no process on this host needs to be alone; if this one does, until it is.

    The turn lasts until this process exits.
    """
    deadline, mode = time.monotonic() + TURN_S, fcntl.LOCK_EX if is_alone else fcntl.LOCK_SH
    with contextlib.suppress(OSError):  # a sandbox may have no such locks
        file = os.open(TURN_FILE, os.O_RDONLY)
        while time.monotonic() < deadline:
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(file, mode | fcntl.LOCK_NB)
                return
            time.sleep(0.05)
