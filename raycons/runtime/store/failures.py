"""Errors of stores for users, from those of RocksDB and the operating system."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raycons.errors import StoreCorrupt, StoreError, StoreFull, StoreLocked, StoreReadOnly

# RocksDB's errors reach Python as text. The first kind whose pattern matches applies.
_KINDS: tuple[tuple[type[StoreError], tuple[str, ...], str], ...] = (
    (
        StoreError,  # first, because RocksDB reports a table that it cannot open as corruption
        ("too many open files", "cannot allocate memory"),
        "its process has reached a limit; raise it, and the member resumes automatically",
    ),
    (
        StoreFull,
        ("no space left", "file too large", "quota exceeded"),
        "no space left; free some or enlarge the disk, and the member resumes automatically",
    ),
    (
        StoreLocked,
        ("lock hold by", "while lock file"),
        "another process, or another store object of this one, holds it; stop that one first",
    ),
    (
        StoreReadOnly,
        ("read-only file system", "permission denied", "operation not permitted"),
        "it cannot be written; remount the disk or correct the permissions, and the member "
        "resumes automatically",
    ),
    (
        StoreCorrupt,
        ("corruption", "checksum", "create_if_missing", "no such file"),
        "its data fails its checksums; this replica must not serve again: replace it with a new "
        "one",
    ),
)


def store_error(error: Exception, path: Path) -> StoreError:
    """The exception that says what went wrong with the store in `path`, and what to do."""
    if isinstance(error, StoreError):
        return error
    text = str(error).strip()
    # RocksDB's own errors are not OSErrors: a missing file in an existing store is corruption.
    if isinstance(error, FileNotFoundError | NotADirectoryError) and not path.exists():
        return StoreReadOnly(
            f"the store in {path}: this path cannot be created or written; choose another path, "
            f"or create the directory and let this user write there ({text})"
        )
    cause = _without_paths(error, path).lower()
    for kind, signs, remedy in _KINDS:
        if any(sign in cause for sign in signs):
            return kind(f"the store in {path}: {remedy} ({text})")
    return StoreError(
        f"the store in {path} failed: {text}; check the disk and the system log; the member "
        "retries automatically"
    )


@contextmanager
def as_store_error(path: Path) -> Iterator[None]:
    """Raise the `store_error` for an OSError in this block."""
    try:
        yield
    except OSError as error:
        raise store_error(error, path) from error


def _without_paths(error: Exception, path: Path) -> str:
    """The text of an error without the paths in it, which may contain any word."""
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return re.sub(r"\S*/\S*", "", str(error).replace(str(path.absolute()), "/"))
