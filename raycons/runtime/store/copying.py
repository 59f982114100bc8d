"""Copies the database of a store that no process serves. The original may be read-only.

The disk may be failing, and the database does not need all its files: RocksDB's diagnostics, its
obsolete tables, and most segments of the log. So unreadable files are left out. Opening the copy
shows whether one was needed, as it does for a deleted file.
"""

import contextlib
import fcntl
from collections.abc import Iterator
from pathlib import Path

from raycons.errors import StoreError, StoreLocked
from raycons.runtime.store.directory import DATABASE, LOCK
from raycons.runtime.store.free_space import RESERVE
from raycons.runtime.store.host import CHUNK_BYTES, exists
from raycons.runtime.store.permissions import DIRECTORY
from raycons.runtime.store.rocks import LOG_DIRECTORY
from raycons.runtime.store.wal_mark import read_mark


def copy_store(path: Path, copy: Path) -> list[str]:
    """Copy the database of the store in `path` into the new directory `copy`.

    Returns the files that could not be read, with the reasons. Raises StoreLocked if a process
    serves the store, and StoreError if the copy cannot be made.
    """
    try:
        with _shared_lock(path):
            copy.mkdir(DIRECTORY)
            if not exists(path / DATABASE):
                return []
            return _copy_database(path / DATABASE, copy / DATABASE)
    except OSError as error:
        raise StoreError(f"{path} could not be copied: {error}") from error


@contextlib.contextmanager
def _shared_lock(path: Path) -> Iterator[None]:
    """Keep members from opening the store."""
    if not exists(path / LOCK):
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


def _copy_database(source: Path, target: Path) -> list[str]:
    (target / LOG_DIRECTORY).mkdir(DIRECTORY, parents=True)
    unreadable = []
    for file in sorted(source.iterdir()):
        if file.name not in (LOG_DIRECTORY, RESERVE) and (why := _copy(file, target / file.name)):
            (target / file.name).unlink()  # RocksDB would accept the beginning of a manifest
            unreadable.append(f"{file} ({why})")
    log = source / LOG_DIRECTORY
    for file in sorted(log.iterdir()) if exists(log) else ():
        # The readable beginning of a segment stays. Only the mark can show that it is enough.
        if why := _copy(file, target / LOG_DIRECTORY / file.name):
            if file.name.isdecimal() and not read_mark(target / LOG_DIRECTORY):
                raise OSError(f"{file} cannot be read ({why}), and may hold the latest writes")
            unreadable.append(f"{file} ({why})")
    return unreadable


def _copy(source: Path, target: Path) -> str:
    """Copy as much as is readable; returns why the rest is not. Raises OSError for the target."""
    chunks = _chunks(source)
    with target.open("wb") as output:
        while True:
            try:
                chunk = next(chunks, b"")
            except OSError as error:
                return error.strerror or str(error)
            if not chunk:
                return ""
            output.write(chunk)


def _chunks(file: Path) -> Iterator[bytes]:
    with file.open("rb", buffering=0) as opened:
        while chunk := opened.read(CHUNK_BYTES):
            yield chunk
