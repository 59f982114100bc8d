"""Temporary directories on the disk that a real cluster would use.

On many systems the default directory for temporary files is in memory, where a sync takes no time,
so measurements there say nothing about a disk.
"""

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

from raycons.errors import BadArgument, StoreError
from raycons.runtime.store.filesystem import check_local_file_system
from raycons.runtime.store.host import default_root
from raycons.runtime.store.permissions import DIRECTORY
from raycons.runtime.system.disks import PROC, mount_of

IN_MEMORY = frozenset({"tmpfs", "ramfs"})
CANDIDATES = (Path("/var/tmp"),)  # its files survive a reboot, so it is on a disk
PREFIX, SUFFIX = "raycons-", ".tmp"


def file_system(path: Path, proc: Path = PROC) -> str:
    """The type of the file system that holds `path`; "" if that is unknown."""
    mount = mount_of(path, proc)
    return mount.kind if mount else ""


def scratch_root() -> Path:
    """The system's directory for temporary files: on a disk, if one is found."""
    usual = Path(tempfile.gettempdir())
    for place in (usual, *CANDIDATES):
        if place.is_dir() and file_system(place.resolve()) not in IN_MEMORY:
            return place
    return usual


def store_root() -> Path:
    """The parent of temporary stores: this host's data root, unless it cannot hold any.

    If RAYCONS_HOME is not set, `scratch_root` serves instead if TMPDIR selects it, or if it is on
    the same disk anyway.
    """
    temporary = scratch_root()
    try:
        root = default_root()
        # A command hides the user's data root behind a temporary one, whose name changes.
        if root.match(f"{PREFIX}*{SUFFIX}"):
            return root.parent
        if not os.environ.get("RAYCONS_HOME") and (
            os.environ.get("TMPDIR") or mount_of(root) == mount_of(temporary)
        ):
            return temporary
        check_local_file_system(root)
        root.mkdir(DIRECTORY, parents=True, exist_ok=True)
    except OSError, BadArgument, StoreError:
        return temporary
    return root if os.access(root, os.W_OK | os.X_OK) else temporary


def remove_folder(path: str | Path) -> None:
    """Remove a temporary folder, or a link together with its folder of the same name."""
    link = Path(path)
    with contextlib.suppress(OSError):
        if link.is_symlink() and (folder := link.resolve()).name == link.name:
            shutil.rmtree(folder, ignore_errors=True)
            link.unlink()
    shutil.rmtree(path, ignore_errors=True)


@contextlib.contextmanager
def scratch_directory(purpose: str) -> Iterator[Path]:
    """Create a directory in `store_root`, which is removed with its content at the end."""
    path = Path(tempfile.mkdtemp(SUFFIX, f"{PREFIX}{purpose}-", store_root()))
    try:
        yield path
    finally:
        shutil.rmtree(path, ignore_errors=True)
