"""Syncs and reads that reach the disk, reserved space, and mounts."""

import errno
import fcntl
import mmap
import os
import re
from functools import partial
from pathlib import Path
from typing import NamedTuple

from raycons.runtime.system import LINUX

PROC = Path("/proc")
PIECE_BYTES = 1 << 20
SECTOR_BYTES = 512  # the smallest of any disk

_F_FULLFSYNC = 51  # macOS's number for it
_NOT_OFFERED = (errno.ENOTSUP, errno.EOPNOTSUPP, errno.EINVAL, errno.ENOTTY)


class Mount(NamedTuple):
    """A mounted file system: its mount point and type."""

    point: Path
    kind: str


def sync(descriptor: int) -> None:
    """Wait until a file or directory is on the disk. Raises OSError.

    On macOS, `fsync` leaves the data in the drive's cache, where a power loss takes it.
    """
    if not LINUX:
        try:
            fcntl.fcntl(descriptor, _F_FULLFSYNC)
        except OSError as error:
            if error.errno not in _NOT_OFFERED:  # after a real failure, a second sync would lie
                raise
        else:
            return
    os.fsync(descriptor)


def sync_data(descriptor: int) -> None:
    """As `sync`, but the time of the file's last change may be lost."""
    if LINUX:
        os.fdatasync(descriptor)
    else:
        sync(descriptor)


def complete_plain_syncs(descriptor: int) -> None:
    """Wait until all that a library has passed to `fsync` on this file's drive is on the disk.

    On Linux it is there already. On macOS a full sync of any file empties the drive's whole cache.
    """
    if not LINUX:
        sync(descriptor)


def read_uncached(file: Path) -> bytes:
    """The content of a file; on Linux from the disk, as far as it is there. Raises OSError."""
    with file.open("rb") as opened:
        drop_cache(opened.fileno())
        return opened.read()


def drop_cache(descriptor: int) -> None:
    """On Linux, make the next reads of a file reach the disk, as far as the file is there."""
    if LINUX:
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)


def supports_direct_reads(file: Path) -> bool:
    """Whether reads of `file` can bypass the kernel's cache, even if they are only 512 bytes."""
    if not LINUX:
        return False
    try:
        descriptor = os.open(file, os.O_RDONLY | os.O_DIRECT | os.O_CLOEXEC)
        try:
            os.readv(descriptor, [mmap.mmap(-1, SECTOR_BYTES)])  # the buffer must be aligned
        finally:
            os.close(descriptor)
    except OSError:
        return False
    return True


def reserve(descriptor: int, size_bytes: int) -> None:
    """Let an empty file take this much space. Raises OSError if the disk lacks it."""
    if LINUX:
        os.posix_fallocate(descriptor, 0, size_bytes)
        return
    while size_bytes:
        size_bytes -= os.write(descriptor, bytes(min(size_bytes, PIECE_BYTES)))


def mount_of(path: Path, proc: Path = PROC) -> Mount | None:
    """The file system that holds `path`, which need not exist; None if that is unknown."""
    real = path.resolve()
    holding = [mount for mount in _mounts(proc) if real.is_relative_to(mount.point)]
    # If several file systems share a mount point, the last one hides the others.
    return max(reversed(holding), key=lambda mount: len(mount.point.parts), default=None)


def _mounts(proc: Path) -> list[Mount]:
    if not LINUX:
        import psutil  # slow to import

        return [Mount(Path(it.mountpoint), it.fstype) for it in psutil.disk_partitions(all=True)]
    rows = (line.split(" ") for line in _lines(proc / "mounts"))
    # A space in a path is written as \040.
    unescape = partial(re.sub, r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)))
    return [Mount(Path(unescape(row[1])), row[2]) for row in rows if row[2:]]


def kinds_without_device(proc: Path = PROC) -> set[str]:
    """The types of file systems that need no block device; only Linux lists them."""
    lines = _lines(proc / "filesystems")
    return {line.removeprefix("nodev").strip() for line in lines if line.startswith("nodev")}


def boot_id() -> str:
    """A random value of the running kernel, which no image of a disk contains; "" on macOS."""
    return "".join(_lines(PROC / "sys/kernel/random/boot_id"))


def _lines(file: Path) -> list[str]:
    try:
        return os.fsdecode(file.read_bytes()).splitlines() if LINUX else []
    except OSError:
        return []
