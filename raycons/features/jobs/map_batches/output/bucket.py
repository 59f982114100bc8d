"""An output in S3, GCS or Azure, through obstore, with the settings of the archive's buckets.

A file is staged on the worker's own disk. One request with a condition then writes it. obstore
holds such a request in memory, so a large file is uploaded in pieces under a hidden name, and
copied if its name is free. No request with a condition takes more than 5 GB: for such a file, the
look at the name and the write are two steps.
"""

import mmap
import os
import secrets
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from typing import IO, Any

import obstore
from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError

from raycons.errors import FileChanged, FileUnreachable, OutputUnreachable
from raycons.features.buckets.errors import cause_of
from raycons.features.buckets.stores import open_store
from raycons.features.buckets.writes import copy_object, retry_throttled
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.map_batches.core.contract import Overtaken
from raycons.features.jobs.map_batches.core.format import STAGED_SUFFIX

REQUEST = timedelta(minutes=15)  # for one that carries or copies a whole file
SMALL_BYTES = 64 << 20
MAX_REQUEST_BYTES = 5_000_000_000  # what S3 accepts in one upload or copy
PIECE_BYTES, PIECES_AT_ONCE = 16 << 20, 4

_REFUSED = (AlreadyExistsError, PreconditionError, FileNotFoundError)


class BucketStore:
    """A `Store` at an address with s3, gs or az."""

    def __init__(self, url: str) -> None:
        """May block."""
        self.url = url
        try:
            copying = {"copy_if_not_exists": "multipart"} if url.startswith("s3:") else {}
            self._store = open_store(url)
            self._uploads = open_store(url, REQUEST, **copying)
        except Exception as error:  # noqa: BLE001  the libraries have no common class for them
            raise self._error("opened", error) from None

    def make(self) -> None:
        pass

    def list(self) -> dict[str, str]:
        with self._errors("listed"):
            found = obstore.list_with_delimiter(self._store)
        files = {each["path"]: _tag(each) for each in found["objects"] if each["path"]}
        return files | dict.fromkeys(found["common_prefixes"], "")

    def walk(self, folder: str) -> Sequence[str]:
        return [*self.sizes(folder)]

    def sizes(self, folder: str) -> dict[str, int]:
        with self._errors("listed"):
            return {it["path"]: it["size"] for it in obstore.list(self._store, folder).collect()}

    @contextmanager
    def open(self, name: str) -> Iterator[tuple[IO[bytes], str]]:
        with self._errors("read", FileNotFoundError):
            found = obstore.head(self._store, name)
        tag = _tag(found)
        try:
            with File(f"{self.url}/{name}", found["size"], tag).open() as stream:
                yield stream, tag
        except FileChanged as error:
            raise Overtaken(str(error)) from None
        except FileUnreachable as error:
            raise OutputUnreachable(str(error)) from error

    @contextmanager
    def stage(self, folder: str, write: Callable[[IO[bytes]], object]) -> Iterator[_Staged]:
        with self._errors("written"), tempfile.TemporaryFile(prefix="raycons-") as file:
            write(file)
            file.flush()
            yield _Staged(self, file, f"{folder}/{secrets.token_hex(8)}{STAGED_SUFFIX}")

    def copy(self, name: str, target: str) -> None:
        try:
            with self._errors("written", FileNotFoundError):
                if (size := obstore.head(self._store, name)["size"]) <= MAX_REQUEST_BYTES:
                    copy_object(self._uploads, name, target, size, overwrite=True)
                    return
                with (
                    self.open(name) as (stream, _),
                    tempfile.TemporaryFile(prefix="raycons-") as file,
                ):
                    shutil.copyfileobj(stream, file, PIECE_BYTES)
                    _Staged(self, file, "")._upload(target)
        except FileNotFoundError:
            raise Overtaken(f"{self.url}/{name} is gone") from None

    def delete(self, names: Sequence[str]) -> None:
        with self._errors("cleaned up"):
            try:
                retry_throttled(lambda: obstore.delete(self._store, [*names]))
            except FileNotFoundError:  # GCS and Azure stop at the first one that is gone
                for name in names:
                    with suppress(FileNotFoundError):
                        obstore.delete(self._store, name)

    @contextmanager
    def _errors(self, what: str, *passed: type[Exception]) -> Iterator[None]:
        try:
            yield
        except passed:
            raise
        except (BaseError, OSError, NotImplementedError) as error:
            raise self._error(what, error) from None

    def _error(self, what: str, error: Exception) -> OutputUnreachable:
        return OutputUnreachable(f"the output {self.url} cannot be {what}: {cause_of(error)}")


class _Staged:
    def __init__(self, bucket: BucketStore, file: IO[bytes], hidden: str) -> None:
        self._bucket, self._store = bucket, bucket._uploads
        self._file, self._hidden = file, hidden
        self._size = os.fstat(file.fileno()).st_size

    def create(self, name: str) -> None:
        with self._conditional(name):
            if self._size <= SMALL_BYTES:
                self._put(name, "create")
            elif self._size > MAX_REQUEST_BYTES:
                self._compare(name, "")
                self._upload(name)
            else:
                self._upload(self._hidden)
                # After any other error the copy may still run; the last step deletes its source.
                try:
                    copy_object(self._store, self._hidden, name, self._size, overwrite=False)
                except _REFUSED:
                    self._bucket.delete([self._hidden])
                    raise
                self._bucket.delete([self._hidden])

    def replace(self, name: str, tag: str) -> None:
        with self._conditional(name):
            found = self._compare(name, tag)
            if self._size > MAX_REQUEST_BYTES:
                self._upload(name)
            else:  # GCS compares versions, and the others ETags
                self._put(name, {key: found[key] for key in ("e_tag", "version") if found[key]})

    def _put(self, name: str, mode: Any) -> None:
        # Mapped, so that the system can drop what was sent. obstore's threads may still hold it
        # after the call, so it is not closed here.
        content = mmap.mmap(self._file.fileno(), 0, access=mmap.ACCESS_READ) if self._size else b""
        retry_throttled(lambda: obstore.put(self._store, name, memoryview(content), mode=mode))

    def _upload(self, name: str) -> None:
        self._file.seek(0)
        obstore.put(
            self._store, name, self._file, chunk_size=PIECE_BYTES, max_concurrency=PIECES_AT_ONCE
        )

    def _compare(self, name: str, tag: str) -> Any:
        """The object's metadata; raises Overtaken unless it has this tag, or is absent for ""."""
        found: Any = {"e_tag": ""}
        with suppress(FileNotFoundError):
            found = obstore.head(self._store, name)
        if _tag(found) != tag:
            raise Overtaken(f"{self._bucket.url}/{name} has changed")
        return found

    @contextmanager
    def _conditional(self, name: str) -> Iterator[None]:
        with self._bucket._errors("written"):
            try:
                yield
            except _REFUSED as error:
                raise Overtaken(f"{self._bucket.url}/{name}: {cause_of(error)}") from None


def _tag(metadata: Any) -> str:
    return str(metadata["e_tag"] or "").strip('"')  # Azure quotes it in a header, and not in a list
