r"""The file of a backup, which any later version can read.

    b"raycons backup 1\n"
    length (4 bytes), a BackupHeader in msgpack
    length (4 bytes), a piece of the state, compressed with zlib; any number of them
    0 (4 bytes), BLAKE2b of everything before it (32 bytes)

A piece is a msgpack list of (table, key, value), with the records of the members' stores. So a new
format of stores needs one migration, for stores and backups alike.
"""

import operator
import os
import struct
import tempfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import closing
from hashlib import blake2b
from pathlib import Path
from typing import IO, Self

import msgspec

from raycons.errors import BadArgument, StoreCorrupt, StoreFormatMismatch
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.store.directory import FORMAT
from raycons.runtime.store.host import sync_directory
from raycons.runtime.system import disks

MAGIC = b"raycons backup 1\n"
DIGEST_BYTES = 32
_LENGTH = struct.Struct(">I")
_AT_ONCE = 1024 * 1024  # bytes that are read to check a file


class BackupHeader(msgspec.Struct, frozen=True, kw_only=True):
    """The origin of a backup, and the last log entry that it includes."""

    cluster: str
    uuid: str
    settings: str  # `ClusterSettings` in JSON
    made_at: float  # seconds since 1970
    store_format: int
    version: int  # of the group's commands
    revision: int
    index: int
    term: int
    time_us: int


class BackupWriter:
    """Writes a backup beside `file`, and moves it there once it is complete and on disk."""

    def __init__(self, file: Path) -> None:
        """Raises BadArgument unless `file` is missing or a regular file."""
        self.file = file
        if file.exists() and not file.is_file():  # a move would replace even a device
            raise BadArgument(
                f"{file} is not a regular file: pass the path of a regular file, or a new path"
            )
        self._digest = blake2b(digest_size=DIGEST_BYTES)
        try:
            # Its name is new: another backup into the same file may be in progress.
            aside, name = tempfile.mkstemp(".part", f".{file.name}.", file.parent)
        except FileNotFoundError:
            raise BadArgument(f"{file}: there is no such directory; create it first") from None
        self._aside = Path(name)
        self._out: IO[bytes] = open(aside, "wb")  # noqa: SIM115  # `__exit__` closes it
        self._write(MAGIC)

    def begin(self, header: BackupHeader) -> None:
        self._frame(msgspec.msgpack.encode(header))

    def add(self, piece: bytes) -> None:
        self._frame(zlib.compress(piece, 1))

    def finish(self) -> int:
        """Complete the file; returns its size in bytes."""
        self._write(_LENGTH.pack(0))
        self._out.write(self._digest.digest())
        self._out.flush()
        disks.sync(self._out.fileno())
        size_bytes = self._out.tell()
        os.replace(self._aside, self.file)
        sync_directory(self.file.parent)
        return size_bytes

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        try:
            self._out.close()  # writes what is buffered, which fails again on a full disk
        finally:
            self._aside.unlink(missing_ok=True)

    def _frame(self, data: bytes) -> None:
        self._write(_LENGTH.pack(len(data)) + data)

    def _write(self, data: bytes) -> None:
        self._digest.update(data)
        self._out.write(data)


class BackupReader:
    """Reads a backup; raises BadArgument for another file, StoreCorrupt for a damaged one."""

    def __init__(self, file: Path) -> None:
        self._file = file
        try:
            self._in: IO[bytes] = open(file, "rb")  # noqa: SIM115  # `close` closes it
        except OSError as error:
            raise BadArgument(f"{file}: {error.strerror}") from None
        try:
            self._check_magic()
            self.header = self._header()
        except BaseException:
            self.close()
            raise
        self._first_piece = self._in.tell()

    def check(self, progress: Callable[[int], None] = lambda _: None) -> None:
        """Raise StoreCorrupt unless the file is whole; `progress` gets the bytes checked so far."""
        if not self._matches_digest(progress):
            raise self._corrupt_error()

    def count(self) -> int:
        number = 0
        self._in.seek(self._first_piece)
        while length := self._length():
            self._in.seek(length, os.SEEK_CUR)
            number += 1
        return number

    def chunks(self) -> Iterator[bytes]:
        self._in.seek(self._first_piece)
        while frame := self._frame():
            yield zlib.decompress(frame)

    @property
    def position(self) -> int:
        """The bytes that were read."""
        return self._in.tell()

    @property
    def size_bytes(self) -> int:
        return os.fstat(self._in.fileno()).st_size

    def close(self) -> None:
        self._in.close()

    def _check_magic(self) -> None:
        magic = self._in.read(len(MAGIC))
        if magic == MAGIC:
            return
        is_similar = sum(map(operator.eq, magic, MAGIC, strict=False)) > len(MAGIC) // 2
        if is_similar and (MAGIC.startswith(magic) or self._matches_digest()):
            raise self._corrupt_error()
        raise BadArgument(f"{self._file} is not a backup of this or an earlier version of raycons")

    def _matches_digest(self, progress: Callable[[int], None] = lambda _: None) -> bool:
        """Whether the file has the digest of `MAGIC` and of what follows its own first line."""
        end = self.size_bytes - DIGEST_BYTES
        digest = blake2b(MAGIC, digest_size=DIGEST_BYTES)
        self._in.seek(len(MAGIC))
        while (left := end - self._in.tell()) > 0:
            digest.update(self._in.read(min(left, _AT_ONCE)))
            progress(self._in.tell())
        return digest.digest() == self._in.read()

    def _corrupt_error(self) -> StoreCorrupt:
        return StoreCorrupt(f"{self._file} is damaged or incomplete: use another backup")

    def _header(self) -> BackupHeader:
        try:
            header = msgspec.msgpack.decode(self._frame(), type=BackupHeader)
        except struct.error, ValueError, msgspec.MsgspecError:
            raise StoreCorrupt(f"{self._file} is damaged: its header cannot be read") from None
        if header.store_format != FORMAT or header.version > VERSION:
            self.check()  # a flipped bit looks the same
            raise StoreFormatMismatch(
                f"{self._file} was made by a newer version of raycons, with format "
                f"{header.store_format}.{header.version}; this one reads up to "
                f"{FORMAT}.{VERSION}"
            )
        return header

    def _frame(self) -> bytes:
        return self._in.read(min(self._length(), self.size_bytes))  # the length may be damaged

    def _length(self) -> int:
        (length,) = _LENGTH.unpack(self._in.read(_LENGTH.size))
        return int(length)


def read_header(file: Path) -> BackupHeader:
    """The header of a backup that is whole; raises as `BackupReader`."""
    with closing(BackupReader(file)) as reader:
        reader.check()  # the header has no checksum of its own
        return reader.header
