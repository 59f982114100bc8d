"""An output in a folder, usually on NFS, Lustre or the like.

Rules of this file
- A staged file is synced, and then linked. A link fails if the name exists, also on NFS.
- To replace a file, a writer revokes the staged files of all others, compares the tag, and renames.
  Of two writers, at least one finds the other's file, so at most one renames after the same tag.
  A lock would stay with a worker that is frozen, and not every shared file system has locks.
- NFS remembers listings for up to a minute, but not after this host has changed the directory.
"""

import errno
import os
import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

from raycons.errors import BadArgument, OutputUnreachable
from raycons.features.buckets.addresses import MOUNTED_BUCKETS
from raycons.features.jobs.map_batches.core.contract import Overtaken
from raycons.features.jobs.map_batches.core.format import PARTS, STAGED_SUFFIX
from raycons.runtime.store.host import sync_directory
from raycons.runtime.system import disks


class FolderStore:
    """A `Store` in the folder with the absolute path `url`."""

    def __init__(self, url: str) -> None:
        self.url = url
        self._root = Path(url)

    def make(self) -> None:
        mount = disks.mount_of(self._root)
        if mount is not None and mount.kind in MOUNTED_BUCKETS:
            raise BadArgument(
                f"the output {self.url} appears to be in a bucket that is mounted as a folder "
                f"({mount.kind} at {mount.point}), where readers could see a partially written "
                "file: use the bucket's URL, such as s3://bucket/path"
            )
        with self._errors("created"):
            missing = [each for each in (self._root, *self._root.parents) if not each.exists()]
            (self._root / PARTS).mkdir(parents=True, exist_ok=True)
            for folder in (self._root, *(each.parent for each in missing)):
                sync_directory(folder)

    def list(self) -> dict[str, str]:
        found = {}
        with self._errors("listed"):
            for entry in _entries(self._root):
                with suppress(FileNotFoundError):  # deleted meanwhile
                    found[entry.name] = "" if entry.is_dir() else _tag(entry.stat())
        return found

    def walk(self, folder: str) -> Sequence[str]:
        found: list[str] = []
        with self._errors("listed"):
            for entry in _entries(self._root / folder):
                name = f"{folder}/{entry.name}"
                if not entry.name.startswith("."):
                    found += self.walk(name) if entry.is_dir() else [name]
        return found

    def sizes(self, folder: str) -> dict[str, int]:
        found = {}
        for name in self.walk(folder):
            with self._errors("listed"), suppress(FileNotFoundError):  # deleted meanwhile
                found[name] = (self._root / name).stat().st_size
        return found

    @contextmanager
    def open(self, name: str) -> Iterator[tuple[IO[bytes], str]]:
        with self._errors("read", FileNotFoundError), (self._root / name).open("rb") as stream:
            yield stream, _tag(os.fstat(stream.fileno()))

    @contextmanager
    def stage(self, folder: str, write: Callable[[IO[bytes]], object]) -> Iterator[_Staged]:
        path = self._root / folder / f"{secrets.token_hex(8)}{STAGED_SUFFIX}"
        try:
            with self._errors("written"):
                with self._create(path) as sink:
                    write(sink)
                    sink.flush()
                    disks.sync(sink.fileno())
                yield _Staged(self._root, path)
        finally:
            with suppress(OSError):
                path.unlink(missing_ok=True)
                path.parent.rmdir()

    def copy(self, name: str, target: str) -> None:
        """See Store. A link is enough, because no file is modified in place."""
        folders = [self._root / each for each in reversed(Path(target).parents)]
        with self._errors("written"):
            for folder in folders[1:]:
                folder.mkdir(exist_ok=True)
            try:
                with suppress(FileExistsError):
                    os.link(self._root / name, self._root / target)
                for folder in folders:
                    sync_directory(folder)
            except FileNotFoundError:
                raise Overtaken(f"{self.url}/{name} is gone") from None

    def delete(self, names: Sequence[str]) -> None:
        paths = [self._root / name for name in names]
        with self._errors("cleaned up"):
            for path in paths:
                path.unlink(missing_ok=True)
            for folder in {path.parent for path in paths}:
                if folder == self._root:  # old rows must not return beside their successors
                    sync_directory(folder)
                else:
                    with suppress(OSError):  # it has other files
                        folder.rmdir()

    def _create(self, path: Path) -> IO[bytes]:
        while True:
            path.parent.parent.mkdir(exist_ok=True)  # raises if the output itself is gone
            with suppress(FileNotFoundError):  # another process has removed the empty folder
                with suppress(FileExistsError):
                    path.parent.mkdir()
                return path.open("xb")

    @contextmanager
    def _errors(self, what: str, *passed: type[OSError]) -> Iterator[None]:
        try:
            yield
        except passed:
            raise
        except OSError as error:
            raise OutputUnreachable(
                f"the output {self.url} cannot be {what} on {os.uname().nodename}: {error}"
            ) from error


class _Staged:
    def __init__(self, root: Path, path: Path) -> None:
        self._root, self._path = root, path

    def create(self, name: str) -> None:
        target = self._root / name
        try:
            if target.parent not in (self._root, self._path.parent):
                target.parent.mkdir(exist_ok=True)
            os.link(self._path, target)
        except (FileExistsError, FileNotFoundError) as error:
            raise Overtaken(f"{target} was not written: {error.strerror}") from None
        sync_directory(target.parent)
        if target.parent == self._path.parent:  # which may be new
            sync_directory(target.parent.parent)

    def replace(self, name: str, tag: str) -> None:
        target = self._root / name
        for entry in _entries(self._path.parent):
            if entry.name.endswith(STAGED_SUFFIX) and entry.name != self._path.name:
                Path(entry).unlink(missing_ok=True)
        _refresh(target.parent)
        try:
            if _tag(target.stat()) != tag:
                raise Overtaken(f"{target} has changed")
            self._path.replace(target)
        except FileNotFoundError as error:
            raise Overtaken(f"{target} was not replaced: {error.strerror}") from None
        sync_directory(target.parent)


def _tag(stat: os.stat_result) -> str:
    return f"{stat.st_ino}-{stat.st_mtime_ns}-{stat.st_size}"


def _entries(folder: Path) -> list[os.DirEntry[str]]:
    """What is in a folder now; nothing if it is missing."""
    _refresh(folder)
    try:
        with os.scandir(folder) as entries:
            return [*entries]
    except FileNotFoundError:
        return []


def _refresh(folder: Path) -> None:
    """Have this host ask the server again what is in a folder.

    A file that appears and goes would do, too, but trips the readers that list the folder.
    """
    try:
        os.utime(folder)
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.EROFS, errno.EACCES, errno.EPERM):
            raise
