"""Checks that the files of an open RocksDB still exist.

A process can use a deleted file for as long as it keeps it open, so reads and writes show nothing.
"""

import os
from pathlib import Path

from rocksdict import Rdict

CURRENT = "CURRENT"  # contains the name of the manifest, which lists the tables


def missing_table_file(db: Rdict, path: Path) -> Path | None:
    """A file that the database in `path` needs, but that is gone. Raises OSError."""
    try:
        missing = _live_files(db, path).difference(os.listdir(path))
        if missing:  # RocksDB itself may have replaced them since they were listed
            missing &= _live_files(db, path)
    except FileNotFoundError, NotADirectoryError:
        return path / CURRENT
    return path / min(missing) if missing else None


def _live_files(db: Rdict, path: Path) -> set[str]:
    manifest = os.fsdecode((path / CURRENT).read_bytes()).strip()
    return {manifest, *(table["name"].lstrip("/") for table in db.live_files())} - {""}
