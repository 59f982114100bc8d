"""An archive in a folder, usually on NFS, Lustre or the like.

Rules of this file:

- An object is written under a hidden name and synced, and then linked or renamed. A link fails if
  the name exists, also on NFS: that is "write if absent".
- NFS remembers listings, and that a file is absent, for up to a minute; but not after this host has
  changed the directory. So each look begins with such a change.
- Only a claim creates the folder, and only if its parent exists. So a mistyped path, or a volume
  that is not mounted, is an error and no empty archive.
"""

import asyncio
import contextlib
import errno
import os
import secrets
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raycons.errors import ArchiveError
from raycons.features.archive.core.contract import Full, Listed, Unreachable
from raycons.features.archive.stores.prefetch import Prefetching
from raycons.features.buckets.addresses import MOUNTED_BUCKETS
from raycons.runtime.store.host import replace_file, sync_directory, write_synced
from raycons.runtime.store.permissions import DIRECTORY
from raycons.runtime.system.disks import mount_of

REQUEST_S = 30.0  # a mount whose server is away blocks for ever
THREADS = 8
NO_ROOM = (errno.ENOSPC, errno.EDQUOT)
FSTAB = Path("/etc/fstab")


class Folder(Prefetching):
    """A `Bucket` in the folder with the absolute path `url`."""

    server = ""

    def __init__(self, url: str, *, is_reader: bool = False) -> None:
        """May block. Raises ArchiveError for a volume that is not mounted, or is a bucket."""
        super().__init__()
        self.url = url
        self._root = Path(url)
        self._is_reader = is_reader  # see `open_bucket`
        self._threads = ThreadPoolExecutor(THREADS, "raycons-archive")
        _check_mount(self._root)

    async def _get(self, name: str) -> bytes | None:
        return await self._do("read", self._read, self._root / name)

    async def put(self, name: str, content: bytes) -> None:
        await self._do("written", self._replace, self._root / name, content)

    async def create(self, name: str, content: bytes) -> bool:
        return await self._do("written", self._create, self._root / name, content)

    async def list(self, folder: str = "") -> Sequence[Listed]:
        return await self._do("listed", self._list, folder)

    async def delete(self, names: Sequence[str]) -> None:
        await self._do("cleaned up", self._delete, [self._root / name for name in names])

    async def _do[T](self, what: str, work: Callable[..., T], *arguments: object) -> T:
        failure = f"the archive {self.url} cannot be {what} on {os.uname().nodename}"
        done = asyncio.get_running_loop().run_in_executor(self._threads, work, *arguments)
        try:
            return await asyncio.wait_for(done, REQUEST_S)
        except TimeoutError as error:
            cause = str(error) or f"its file system has not answered for {REQUEST_S:.0f} s"
            raise Unreachable(f"{failure}: {cause}") from error
        except OSError as error:
            kind = Full if error.errno in NO_ROOM else ArchiveError
            raise kind(f"{failure}: {error}") from error

    def _read(self, file: Path) -> bytes | None:
        if not self._is_reader:
            _refresh(file.parent)
        try:
            return file.read_bytes()
        except FileNotFoundError:
            return None

    def _replace(self, file: Path, content: bytes) -> None:
        _make(file.parent)
        replace_file(file, content)

    def _create(self, file: Path, content: bytes) -> bool:
        _make(self._root)
        _make(file.parent)
        aside = _hidden(file.parent)
        try:
            write_synced(aside, content)
            os.link(aside, file)
        except FileExistsError:
            return False
        except OSError as error:
            if error.errno in NO_ROOM and file.exists():
                return False
            raise
        finally:
            aside.unlink(missing_ok=True)
            sync_directory(file.parent)
        return True

    def _list(self, folder: str) -> Sequence[Listed]:
        if not self._root.parent.is_dir():
            missing = "the parent of the archive does not exist; is its volume mounted?"
            raise FileNotFoundError(errno.ENOENT, missing, str(self._root.parent))
        entries = _scan if self._is_reader else _entries
        if not (self._is_reader or self._root.exists()):
            _refresh(self._root.parent)
        folders = [each.name for each in entries(self._root) if each.is_dir()]
        found = []
        for name in filter(lambda name: folder in ("", name), folders):
            for entry in entries(self._root / name):
                with contextlib.suppress(FileNotFoundError):  # deleted meanwhile
                    found.append(Listed(f"{name}/{entry.name}", entry.stat().st_size))
        return found

    def _delete(self, files: Sequence[Path]) -> None:
        for file in files:
            file.unlink(missing_ok=True)
        for folder in {file.parent for file in files}:
            with contextlib.suppress(OSError):  # a run that was superseded may still write there
                if not _entries(folder):
                    for left in folder.iterdir():  # by writes that were interrupted
                        if left.name.startswith("."):
                            left.unlink()
                    folder.rmdir()


def _entries(folder: Path) -> list[os.DirEntry[str]]:
    """What is in a folder now, and will be after a power failure; nothing if it is missing."""
    _refresh(folder)
    found = _scan(folder)
    try:
        sync_directory(folder)  # a writer may have died before it did so
    except FileNotFoundError:
        return []
    except OSError as error:
        if error.errno not in (errno.EROFS, errno.EINVAL):  # of the sync: it cannot be written
            raise
    return found


def _scan(folder: Path) -> list[os.DirEntry[str]]:
    try:
        with os.scandir(folder) as entries:
            return [each for each in entries if not each.name.startswith(".")]
    except FileNotFoundError:
        return []


def _refresh(folder: Path) -> None:
    """Change the folder, so that this host asks the server again what is in it."""
    file = _hidden(folder)
    try:
        file.touch()
        file.unlink()
    except OSError as error:
        if error.errno in NO_ROOM:
            os.utime(folder)  # also a change, and one that needs no room
        # Who may not write only makes a copy, for which an older listing does no harm.
        elif error.errno not in (errno.ENOENT, errno.EROFS, errno.EACCES):
            raise


def _hidden(folder: Path) -> Path:
    return folder / f".raycons-{secrets.token_hex(8)}"


def _make(folder: Path) -> None:
    """Create a folder in an existing one, durably; it may exist, without being synced."""
    folder.mkdir(DIRECTORY, exist_ok=True)
    sync_directory(folder.parent)


def _check_mount(root: Path) -> None:
    mount = mount_of(root)
    if mount is None:
        return
    if mount.kind in MOUNTED_BUCKETS:
        raise ArchiveError(
            f"{root} appears to be in a bucket that is mounted as a folder ({mount.kind} at "
            f"{mount.point}), where two clusters could both own the archive: use the bucket's own "
            "address, such as s3://bucket/path"
        )
    for point in _mount_points():
        if root.resolve().is_relative_to(point) and not mount.point.is_relative_to(point):
            raise ArchiveError(
                f"the archive {root} is under {point}, which {FSTAB} lists, but which is not "
                "mounted: mount it"
            )


def _mount_points() -> list[Path]:
    try:
        lines = [line.split() for line in FSTAB.read_text(errors="replace").splitlines()]
    except OSError:
        return []
    listed = (fields[1] for fields in lines if len(fields) > 2 and fields[0][0] != "#")
    return [Path(each.replace("\\040", " ")) for each in listed if each[0] == "/"]
