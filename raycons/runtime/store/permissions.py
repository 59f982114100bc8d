"""Who may read a data root: only the user whose programs write it.

    root               0700    its files    0600
    root/CLUSTER       0700    all files and directories in it: the same

Several users of a host can share a root, in which each has clusters of their own. Such a root stays
as open as its owner made it; the clusters are closed there, too.

Earlier releases left everything readable. Each start closes what it finds open, except for what
belongs to another user, and for a root that contains anything else than clusters.
"""

import contextlib
import os
import stat
from pathlib import Path

DIRECTORY = 0o700
FILE = 0o600
SHARED_FILE = 0o644  # for files of a shared root that every user of it needs

WORLD_WRITABLE = ("host-id", ".reclaiming")
ROOT_FILES = (*WORLD_WRITABLE, "local-ray.json", "local-ray.log")


def restrict_new_files() -> None:
    """Close all that this process creates from now on, also the files of RocksDB's threads.

    Only for a process that does nothing but serve a store.
    """
    os.umask(0o077)


def private_opener(path: str, flags: int) -> int:
    """An `opener` for `open`: a new file is for this user alone."""
    return os.open(path, flags | os.O_CLOEXEC, FILE)


def restrict_directory(root: Path, cluster: str) -> None:
    """Close the directory of a cluster, and the data root if it is this user's alone."""
    if _is_accessible_to_others(root / cluster):
        # From the bottom, so that a closed directory means that its content is closed as well.
        for directory, _, files in os.walk(root / cluster, topdown=False):
            for file in files:
                _restrict(Path(directory, file), FILE)
            _restrict(Path(directory), DIRECTORY)
    restrict_root(root)


def restrict_root(root: Path) -> None:
    """Close a data root and its files, if it is this user's alone."""
    with contextlib.suppress(OSError):
        if is_shared(root):  # perhaps only since the last start
            for name in WORLD_WRITABLE:
                with contextlib.suppress(OSError):  # another user's, or missing
                    (root / name).chmod(SHARED_FILE)
        elif _is_accessible_to_others(root) and all(map(_is_ours, os.scandir(root))):
            for name in ROOT_FILES:
                _restrict(root / name, FILE)
            _restrict(root, DIRECTORY)


def is_shared(root: Path) -> bool:
    """Whether other users may write into a data root; raises OSError.

    With `umask 002`, each user usually has a group of their own, which does not count.
    """
    found = root.stat()
    if found.st_uid != os.geteuid() or found.st_mode & stat.S_IWOTH:
        return True
    return bool(found.st_mode & stat.S_IWGRP) and found.st_gid != os.getegid()


def _is_ours(entry: os.DirEntry[str]) -> bool:
    """Whether an entry of a data root is raycons's, and this user's."""
    if entry.stat(follow_symlinks=False).st_uid != os.geteuid():
        return False
    if not entry.is_dir(follow_symlinks=False):
        return entry.name in ROOT_FILES
    ours = ("replica-", "cluster.json", "recordings")  # a host of a synod may have only the last
    return any(name.startswith(ours) for name in os.listdir(entry.path))


def _is_accessible_to_others(path: Path) -> bool:
    """Whether this user owns it, and others have any right to it."""
    try:
        found = path.lstat()
    except OSError:
        return False
    others = found.st_mode & (stat.S_IRWXG | stat.S_IRWXO)
    return bool(others) and found.st_uid == os.geteuid() and not stat.S_ISLNK(found.st_mode)


def _restrict(path: Path, mode: int) -> None:
    with contextlib.suppress(OSError):  # it was removed meanwhile, or the disk is read-only
        if _is_accessible_to_others(path):
            path.chmod(mode)
