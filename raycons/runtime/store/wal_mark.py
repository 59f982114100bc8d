"""The mark of a write-ahead log: the number of the last record that a sync has covered.

Damage to the end of the log also destroys the records that would prove it, so the mark has its own
file, `wal.end`, beside the segments' directory. It contains that number and, as a check, its
complement, in 8 bytes each, little endian. Releases up to 0.7.0 wrote their marks into the
segments, as records without a batch.

The mark is updated after each sync, but synced only when the disk is idle. A mark that is old,
unreadable or missing therefore proves less, but is no damage, and the log works without it.
"""

import logging
import os
from pathlib import Path
from struct import Struct

from raycons.runtime.store.host import sync_directory
from raycons.runtime.store.permissions import FILE
from raycons.runtime.system.disks import sync_data

log = logging.getLogger(__name__)

MARK = Struct("<qq")


class Mark:
    """The mark of the log in `directory`, open for writing. Only `sync` raises OSError."""

    is_new = False  # unlike a segment's, its directory entry is synced when it is opened

    def __init__(self, directory: Path, durable: int) -> None:
        self.descriptor = -1
        self._path = _file(directory)
        self._has_warned = False
        try:
            self._open(durable)
        except OSError:
            try:
                self._path.unlink(missing_ok=True)  # a new file avoids a bad block
                self._open(durable)
            except OSError as error:
                self._warn(error)

    @property
    def is_open(self) -> bool:
        """Whether there is a file to sync."""
        return self.descriptor >= 0

    def write(self, durable: int) -> None:
        """Pass a new number to the kernel. After a failure, the old one remains."""
        try:
            # A mapping would save this system call, but it reports a failure with SIGBUS.
            os.pwrite(self.descriptor, MARK.pack(durable, ~durable), 0)
        except OSError as error:
            self._warn(error)

    def sync(self) -> None:
        """Block until the number is on disk."""
        sync_data(self.descriptor)

    def close(self) -> None:
        descriptor, self.descriptor = self.descriptor, -1
        if descriptor >= 0:
            os.close(descriptor)

    def _open(self, durable: int) -> None:
        self.descriptor = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, FILE)
        try:
            os.pwrite(self.descriptor, MARK.pack(durable, ~durable), 0)
            self.sync()  # if this file cannot be synced, it would fail the store after each opening
            sync_directory(self._path.parent)
        except OSError:
            self.close()
            raise

    def _warn(self, error: OSError) -> None:
        if not self._has_warned:
            self._has_warned = True
            log.warning("event=mark-failed path=%s reason=%r", self._path, str(error))


def read_mark(directory: Path) -> int:
    """The newest record that is known to have been on disk; 0 without a readable mark."""
    try:
        with _file(directory).open("rb") as file:
            raw = file.read(MARK.size)
    except OSError:
        return 0
    durable, complement = MARK.unpack(raw.ljust(MARK.size, b"\0"))
    return int(durable) if durable == ~complement else 0


def _file(directory: Path) -> Path:
    return directory.with_suffix(".end")
