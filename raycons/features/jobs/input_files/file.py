"""One version of one file, which a worker can open."""

import contextlib
import io
import os
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import IO, Any, Literal, Protocol, TypeGuard, overload
from urllib.parse import unquote

from raycons.errors import BadArgument
from raycons.features.jobs.input_files import buckets, folders
from raycons.features.jobs.input_files.versions import Version

_LOCAL_BUFFER_BYTES = 64 << 10
_BUCKET_BUFFER_BYTES = 1 << 20  # a request takes about as long as the transfer of this much
_HIVE_NULL = "__HIVE_DEFAULT_PARTITION__"


@dataclass(frozen=True, order=True)
class File:
    """A file listed by `raycons.files`. A local file works wherever a path does.

    Attributes:
        path: the absolute path, or a URL such as `s3://bucket/scans/1.pdf`.
        size: the size in bytes.
        version: the ETag of a file in a bucket, or a local file's modification time.
    """

    path: str
    size: int
    version: str
    compares_content = False  # no field: it must not make a stored input look changed

    def __getstate__(self) -> dict[str, object]:
        return {"path": self.path, "size": self.size, "version": self.version}

    def __str__(self) -> str:
        return self.path

    def __fspath__(self) -> str:
        if not self.is_local:
            # `Path` replaces the message of a TypeError, and `os.path.exists` hides a ValueError.
            raise NotImplementedError(
                f"{self.path} is in a bucket and has no local path: use file.open() or "
                "`with file.as_local() as path`"
            )
        return self.path

    @property
    def is_local(self) -> bool:
        """Whether the file is on a file system rather than in a bucket."""
        return self.path.startswith("/")

    @property
    def name(self) -> str:
        """The last component of the path."""
        return self.path.rpartition("/")[2]

    @property
    def partitions(self) -> dict[str, str | None]:
        """The Hive-style partition values in the path.

        >>> File("s3://in/year=2026/city=S%C3%A3o Paulo/0.parquet", 0, "").partitions
        {'year': '2026', 'city': 'São Paulo'}
        """
        pairs = (folder.partition("=") for folder in self.path.split("/")[:-1])
        return {
            unquote(name): None if value == _HIVE_NULL else unquote(value)
            for name, sign, value in pairs
            if name and sign
        }

    @overload
    def open(self, mode: Literal["rb"] = "rb") -> IO[bytes]: ...
    @overload
    def open(
        self,
        mode: Literal["r", "rt"],
        encoding: str = ...,
        errors: str | None = ...,
        newline: str | None = ...,
    ) -> IO[str]: ...
    def open(
        self,
        mode: str = "rb",
        encoding: str = "utf-8-sig",
        errors: str | None = None,
        newline: str | None = None,
    ) -> IO[Any]:
        """Open the file for reading, as bytes or, with `"r"`, as text. The stream is seekable.

        Raises:
            FileChanged: the file was modified or deleted after it was listed. Reads check this too.
            FileUnreachable: the file cannot be read.
        """
        if mode not in ("rb", "r", "rt"):
            raise BadArgument(f'mode={mode!r}: input files are read-only, so use "rb" or "r"')
        listed = Version(self.path, self.size, self.version)
        if self.is_local:
            stream = io.BufferedReader(_Stream(self, folders.Reader(listed)), _LOCAL_BUFFER_BYTES)
        else:
            stream = io.BufferedReader(_Stream(self, buckets.Reader(listed)), _BUCKET_BUFFER_BYTES)
        return stream if mode == "rb" else io.TextIOWrapper(stream, encoding, errors, newline)

    def read_bytes(self) -> bytes:
        """Return the file's contents. Raises the same errors as `open`."""
        with self.open() as stream:
            return stream.read()

    def read_text(self, encoding: str = "utf-8-sig", errors: str | None = None) -> str:
        """Return the file's text without a byte order mark. Raises the same errors as `open`."""
        with self.open("r", encoding, errors) as stream:
            return stream.read()

    @contextlib.contextmanager
    def as_local(self) -> Iterator[str]:
        """Provide a local path for libraries and commands that need one.

        A file in a bucket is downloaded to a temporary copy. If a local file changes while the
        block runs, FileChanged is raised when the block exits.
        """
        if self.is_local:
            self.open().close()
            yield self.path
            self.open().close()
            return
        with tempfile.TemporaryDirectory(prefix="raycons-") as folder:
            path = os.path.join(folder, self.name)
            with self.open() as source, open(path, "wb") as copy:
                shutil.copyfileobj(source, copy, 8 * _BUCKET_BUFFER_BYTES)
            yield path


def open_with(file: File, reader: type[buckets.Reader]) -> IO[bytes]:
    """Open a file. In a bucket, this kind of reader replaces the stream's buffer."""
    if file.is_local:
        return file.open()
    # The wrapper only repeats short reads.
    return io.BufferedReader(_Stream(file, reader(Version(file.path, file.size, file.version))), 1)


def reader_of(stream: IO[bytes]) -> object:
    """Return the reader behind an open `File`; None for any other stream."""
    raw = getattr(stream, "raw", None)
    return raw._reader if isinstance(raw, _Stream) else None


def compared_by_content(file: File) -> File:
    """Return an equal file, which a map recognizes by its bytes."""
    marked = File(file.path, file.size, file.version)
    object.__setattr__(marked, "compares_content", True)
    return marked


def are_files(inputs: object) -> TypeGuard[Sequence[File]]:
    """Whether these inputs of a map are from `raycons.files`, also sliced, sorted or filtered."""
    if not isinstance(inputs, Sequence) or not inputs:
        return False
    return all(isinstance(each, File) for each in inputs)


class _Reader(Protocol):
    def read(self, offset: int, size: int) -> bytes: ...
    def close(self) -> None: ...


class _Stream(io.RawIOBase):
    """Has no `fileno`, with which a library would read past the check of the version."""

    def __init__(self, file: File, reader: _Reader) -> None:
        self.name = file.path
        self.mode = "rb"
        self._size = file.size
        self._reader = reader
        self._offset = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        offset += (0, self._offset, self._size)[whence]
        if offset < 0:
            raise OSError(f"{self.name}: cannot seek before the start of the file")
        self._offset = offset
        return offset

    def readinto(self, buffer: Any) -> int:
        data = self._next(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def readall(self) -> bytes:
        return b"".join(iter(lambda: self._next(self._size), b""))

    def close(self) -> None:
        if not self.closed:
            self._reader.close()
        super().close()

    def _next(self, size: int) -> bytes:
        size = min(size, self._size - self._offset)
        data = self._reader.read(self._offset, size) if size > 0 else b""
        self._offset += len(data)
        return data
