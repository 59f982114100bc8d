"""Temporary directories on a real disk, if there is one.

On many systems the default directory for temporary files is in memory, where a sync takes no time,
so measurements there say nothing about a disk.
"""

from __future__ import annotations

import contextlib
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

from raycons.system.disks import PROC, mount_of

IN_MEMORY = frozenset({"tmpfs", "ramfs"})
CANDIDATES = (Path("/var/tmp"),)  # its files survive a reboot, so it is on a disk


def file_system(path: Path, proc: Path = PROC) -> str:
    """The type of the file system that holds `path`; "" if that is unknown."""
    mount = mount_of(path, proc)
    return mount.kind if mount else ""


def scratch_root() -> Path:
    """The parent of all temporary directories: on a disk, if one is found."""
    usual = Path(tempfile.gettempdir())
    for place in (usual, *CANDIDATES):
        if place.is_dir() and file_system(place.resolve()) not in IN_MEMORY:
            return place
    return usual


@contextlib.contextmanager
def scratch_directory(purpose: str) -> Iterator[Path]:
    """Create a directory, which is removed with its content at the end."""
    path = Path(tempfile.mkdtemp(prefix=f"raycons-{purpose}-", dir=scratch_root()))
    try:
        yield path
    finally:
        shutil.rmtree(path, ignore_errors=True)
