"""Copies the directory of a store that no process serves. The original may be read-only."""

from __future__ import annotations

import contextlib
import fcntl
import shutil
from collections.abc import Iterator
from pathlib import Path

from raycons.errors import StoreError, StoreLocked
from raycons.store.directory import LOCK
from raycons.store.free_space import RESERVE
from raycons.store.permissions import DIRECTORY


def copy_store(path: Path, copy: Path) -> None:
    """Copy the store in `path` to the new directory `copy`, without changing the original.

    Raises StoreLocked if a process serves it, and StoreError if a file cannot be read or written.
    """
    try:
        with _shared_lock(path):
            _copy_directory(path, copy)
    except OSError as error:
        raise StoreError(f"{path} could not be copied: {error}") from error


@contextlib.contextmanager
def _shared_lock(path: Path) -> Iterator[None]:
    """Keep members from opening the store."""
    if not (path / LOCK).exists():
        yield
        return
    with (path / LOCK).open("rb") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            holder = lock.read(32).decode(errors="replace").strip() or "unknown"
            raise StoreLocked(
                f"{path} is held by process {holder}: stop the cluster first, with `raycons down`"
            ) from None
        yield


def _copy_directory(source: Path, target: Path) -> None:
    # `shutil.copytree` would continue after an error, and copy read-only permissions.
    target.mkdir(DIRECTORY)
    for path in source.iterdir():
        if path.is_dir():
            _copy_directory(path, target / path.name)
        elif path.name != RESERVE:
            shutil.copyfile(path, target / path.name)
