"""The free space of a store's disk, and a reserve for when there is none.

A full disk cannot be freed without space: deletions go to the log, and tables are rewritten without
the deleted data. So members refuse data while some space is left (`member.disk_space`). Another
program may take that space. Each store therefore reserves part of the disk with a file, which it
releases when almost nothing is left, and creates again when there is space.
"""

import contextlib
import enum
import fcntl
import os
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from raycons.runtime.store import wal
from raycons.runtime.store.host import sync_directory
from raycons.runtime.store.permissions import FILE, SHARED_FILE, is_shared
from raycons.runtime.system import disks

MIB = 1024 * 1024
RESERVE = "reserve"
TURN = ".reclaiming"  # locked by the one member that rewrites its tables
# The size of the reserve, and the space that must be free besides, on any disk of more than 2 GiB.
# Rewriting tables uses part of it for a while.
RESERVE_BYTES = 32 * MIB
SPARE_BYTES = 256 * MIB
# A deleted value is written to the log, to a buffer's table, and again when tables are rewritten.
COPIES = 4


class SpaceLevel(enum.IntEnum):
    """The free space of a disk, in three steps."""

    NONE = 0  # none for more data: the rest is for deleting
    SCARCE = 1  # there is some, but members should free what they do not need
    ENOUGH = 2


class FreeSpace(NamedTuple):
    """What is left of a disk."""

    room: SpaceLevel
    deletable_bytes: int  # the size of the values that may be deleted now
    freeing: bool  # whether the space of earlier deletions is still being freed
    free_bytes: int
    spare_bytes: int  # of these, how many should stay free

    @property
    def margin_bytes(self) -> int:
        """The room that the store needs to write out its buffers, or to merge their tables."""
        return self.spare_bytes // 4  # the size of four buffers, on any disk (`tuning`)

    @property
    def writable_bytes(self) -> int:
        """The size of a value that fits besides the spare room."""
        return max(0, self.free_bytes - self.spare_bytes) // COPIES

    @property
    def takes_calls(self) -> bool:
        """Whether small calls of a user's object fit. They may use half of the spare room."""
        return self.free_bytes > self.spare_bytes // 2


class SpaceReserve:
    """The reserve of the store in `directory`, which must exist. Methods raise OSError."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._file = directory / RESERVE
        disk = os.statvfs(directory)
        size_bytes = disk.f_blocks * disk.f_frsize
        self.bytes = min(RESERVE_BYTES, size_bytes // 64)
        self.spare_bytes = min(SPARE_BYTES, size_bytes // 4)
        self.free_bytes = 0  # at the last look

    def check_free_space(self) -> SpaceLevel:
        """Check the free space, and release or create the reserve accordingly."""
        disk = os.statvfs(self._directory)
        free_bytes = self.free_bytes = disk.f_bavail * disk.f_frsize
        held = self._file.exists()
        if free_bytes < self.spare_bytes:
            if held and free_bytes < self.bytes:
                self._file.unlink()
            return SpaceLevel.NONE
        if not held:
            # More than its own size, because other members on this disk are about to create theirs.
            if free_bytes < self.spare_bytes + 4 * self.bytes:
                return SpaceLevel.NONE
            self._take()
        return SpaceLevel.SCARCE if free_bytes < 2 * self.spare_bytes else SpaceLevel.ENOUGH

    def deletable_bytes(self, *, freeing: bool) -> int:
        """The size of the values that may be deleted now; `freeing`: tables are being rewritten."""
        kept_bytes = self.spare_bytes // 2 if freeing else 0
        return max(0, self.free_bytes - kept_bytes) // COPIES

    def _take(self) -> None:
        descriptor = os.open(self._file, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, FILE)
        try:
            disks.reserve(descriptor, self.bytes)
        except OSError:
            with contextlib.suppress(OSError):
                self._file.unlink()
            raise
        finally:
            os.close(descriptor)
        sync_directory(self._directory)


def why_unwritable(folder: Path) -> str:
    """Why no store can be created in `folder` now; "" if one can."""
    try:
        with tempfile.TemporaryFile(dir=folder, buffering=0) as probe:
            probe.write(b"probe")
        fits = shutil.disk_usage(folder).free > wal.PREALLOCATED * wal.SEGMENT_BYTES
    except OSError as error:
        return f"cannot write to {folder} ({error.strerror})"
    return "" if fits else f"has no space left for a store in {folder}"


def run_exclusively(root: Path, work: Callable[[], None]) -> None:
    """Do the work, unless another member in this data root is doing its own.

    The work needs free space, which may be enough for only one of them.
    """
    turn = root / TURN
    try:
        descriptor = os.open(turn, os.O_RDONLY | os.O_CLOEXEC)  # it may be another user's
    except FileNotFoundError:
        mode = SHARED_FILE if is_shared(root) else FILE
        descriptor = os.open(turn, os.O_RDONLY | os.O_CREAT | os.O_CLOEXEC, mode)
        os.fchmod(descriptor, mode)  # whatever the umask
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        work()
    except BlockingIOError:
        return
    finally:
        os.close(descriptor)
