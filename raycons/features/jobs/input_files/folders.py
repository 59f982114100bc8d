"""Lists and reads files of the local file system."""

import contextlib
import functools
import os
import stat
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import PurePath

from raycons.errors import FileChanged, FileUnreachable
from raycons.features.jobs.input_files.patterns import Pattern, Positions
from raycons.features.jobs.input_files.versions import Version


def find(path: str) -> Version | None:
    """The regular file at exactly this path."""
    with _errors(path), contextlib.suppress(FileNotFoundError, NotADirectoryError):
        status = os.stat(path)
        if stat.S_ISREG(status.st_mode):
            return _file(path, status)
    return None


def walk(pattern: Pattern) -> Iterator[Version]:
    """The files that match. A folder that cannot be read raises: its files have not vanished."""
    return _walk(pattern, pattern.root, pattern.start, ())


def without_aliases(files: Iterable[Version]) -> list[Version]:
    """The files that links lead to a second time, once: under the path with the fewest links.

    Links to one file that is not among them all stay: caches store equal files so.
    """
    real_folder = functools.cache(os.path.realpath)
    by_place: defaultdict[str, list[Version]] = defaultdict(list)
    for file in files:
        folder, name = os.path.split(file.path)
        by_place[os.path.join(real_folder(folder), name)].append(file)
    return [
        min(same, key=_links_and_path) if len(same) > 1 else same[0]
        for place, same in by_place.items()
        if not (os.path.islink(place) and os.path.realpath(place) in by_place)
    ]


def _links_and_path(file: Version) -> tuple[int, str]:
    return sum(map(os.path.islink, PurePath(file.path).parents)), file.path


def _walk(
    pattern: Pattern,
    folder: str,
    positions: Positions,
    parents: tuple[tuple[int, int], ...],
) -> Iterator[Version]:
    with _errors(folder):
        try:
            status, entries = os.stat(folder), list(os.scandir(folder))
        except FileNotFoundError, NotADirectoryError:
            return
        identity = status.st_dev, status.st_ino
        if identity in parents:  # a link that leads back up
            return
        for entry in entries:
            if entry.is_dir():
                if inside := pattern.enter(positions, entry.name):
                    yield from _walk(pattern, entry.path, inside, (*parents, identity))
            elif pattern.accepts(positions, entry.name):
                if file := find(entry.path):
                    yield file
                elif entry.is_symlink() and not os.path.exists(entry.path):
                    raise FileUnreachable(
                        f"{entry.path} is a broken link to {os.readlink(entry.path)}: mount or "
                        "restore its target, or delete the link"
                    )


class Reader:
    """Reads ranges of one version of a file."""

    def __init__(self, file: Version) -> None:
        self._file = file
        with _errors(file.path):
            try:
                self._opened = open(file.path, "rb", buffering=0)  # noqa: SIM115  see `close`
            except FileNotFoundError:
                host = os.uname().nodename
                raise FileChanged(
                    f"{file.path} was deleted after it was listed, or is not visible on {host}"
                ) from None
        try:
            self.read(0, 0)
        except BaseException:
            self.close()
            raise

    def read(self, offset: int, size: int) -> bytes:
        path, descriptor = self._file.path, self._opened.fileno()
        with _errors(path):
            data = os.pread(descriptor, size, offset)
            # After the read, so that no byte of a later version is ever returned.
            if _file(path, os.fstat(descriptor)) != self._file:
                raise FileChanged(f"{path} has changed since it was listed: run the job again")
        return data

    def close(self) -> None:
        self._opened.close()


def _file(path: str, status: os.stat_result) -> Version:
    return Version(path, status.st_size, str(status.st_mtime_ns))


@contextlib.contextmanager
def _errors(path: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        host = os.uname().nodename
        raise FileUnreachable(f"{path} cannot be read on {host}: {error.strerror}") from error
