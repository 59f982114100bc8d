"""The files that a pattern, a folder or a list names."""

import os
import pickle
import threading
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from typing import Literal, get_args, overload

from raycons.arguments import check_choice, check_seconds
from raycons.errors import BadArgument, FileUnreachable
from raycons.features.buckets.addresses import file_address, is_in_cloud
from raycons.features.jobs.input_files import buckets, folders
from raycons.features.jobs.input_files.file import File, compared_by_content
from raycons.features.jobs.input_files.patterns import Pattern
from raycons.features.jobs.input_files.versions import Version
from raycons.util import thread_locks
from raycons.util.formatting import brief

type Source = str | os.PathLike[str] | Iterable[str | os.PathLike[str]]
Compare = Literal["metadata", "content"]
type _Listing = tuple[list[Version], Pattern | None]

_PARALLEL_REQUESTS = 32
_MAX_STORED_PATTERNS = 1000  # workers read them with the spec of their job
_EXPECTED = (
    "expected a pattern, a folder, a file or a list of them, local or at s3://, gs:// or az://"
)


class Files(Sequence[File]):
    """The files that `raycons.files` found, sorted by path."""

    _as_given: list[File] | None = None  # if that is another order

    def __init__(self, found: Iterable[File], patterns: Iterable[Pattern] = ()) -> None:
        given = [*{each.path: each for each in found}.values()]
        self._files = sorted(given, key=str)
        if given != self._files:
            self._as_given = given
        self.patterns = tuple(patterns)

    def __len__(self) -> int:
        return len(self._files)

    def __iter__(self) -> Iterator[File]:
        return iter(self._files)

    @overload
    def __getitem__(self, index: int) -> File: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[File]: ...
    def __getitem__(self, index: int | slice) -> File | Sequence[File]:
        return self._files[index]

    def __repr__(self) -> str:
        shown = ", ".join([*map(str, self[:3]), *["..."][: len(self) > 3]])
        return f"<{len(self):,} file{'s' * (len(self) != 1)}: {shown}>"

    def matches(self, path: str | os.PathLike[str]) -> bool:
        """Return whether a file at this path would match one of the listed folders or patterns."""
        wanted = _resolved(address(path))
        for pattern in self.patterns:
            root = _resolved(pattern.root).rstrip("/") + "/"
            if wanted.startswith(root) and pattern.matches(wanted.removeprefix(root)):
                return True
        return False


def in_given_order(found: Files) -> list[File]:
    """Return the files in the order of the user's list. The matches of one entry are sorted."""
    return found._as_given or found._files


def stored_patterns(lists: Iterable[Sequence[File]]) -> bytes:
    """Pickle an empty `Files` that `matches` what the folders and patterns of these lists match."""
    patterns = [each for found in lists if isinstance(found, Files) for each in found.patterns]
    return pickle.dumps(Files((), patterns[:_MAX_STORED_PATTERNS])) if patterns else b""


def files(source: Source, *, compare: Compare = "metadata", timeout: float | None = None) -> Files:
    """List files as inputs for `cluster.map`. Each file is one unit, identified by its path.

        cluster.map("ocr", read_scan, raycons.files("scans/**/*.pdf"))

    The function receives a `File`. A rerun processes only new files and those whose size, ETag or
    modification time changed. Hidden files and markers such as `_SUCCESS` are skipped.

    Args:
        source: a pattern with `*`, `?`, `[a-z]` or `**`; a folder, including its subfolders; a
            file; or a list of these. Each is local or starts with `s3://`, `gs://` or `az://`.
        compare: with "content", the map reads each new or changed file once. It reuses the result
            of an earlier file with the same bytes, so results must not depend on the path.
        timeout: the time limit for the listing in seconds, or None for no limit.

    Raises:
        BadArgument: an entry of `source` matches no file.
        FileUnreachable: a folder or bucket cannot be listed, or the listing timed out.
    """
    check_choice("compare", compare, get_args(Compare))
    found = _find(source, timeout)
    if compare == "content":
        return Files(map(compared_by_content, in_given_order(found)), found.patterns)
    return found


def _find(source: Source, timeout: float | None) -> Files:
    if isinstance(source, Files):
        return source
    is_one = isinstance(source, str | bytes | os.PathLike) or not isinstance(source, Iterable)
    entries: list[object] = [source] if is_one else list(source)  # type: ignore[arg-type]
    if not entries:
        raise BadArgument(f"the list of files is empty: {_EXPECTED}")
    if isinstance(source, set | frozenset):  # whose order differs between runs
        entries.sort(key=str)
    paths = [address(each) for each in entries if not isinstance(each, File)]
    if timeout is None:
        listed = _list_all(paths)
    else:
        listed = _list_within(check_seconds("timeout", timeout), paths)
    matches = ([File(*file) for file in sorted(some)] for some, _ in listed)
    found = [file for it in entries for file in ([it] if isinstance(it, File) else next(matches))]
    return Files(found, [pattern for _, pattern in listed if pattern])


def address(source: object) -> str:
    """The one spelling of a path or a pattern. Raises BadArgument."""
    if (found := file_address(source)) is None:
        shown = repr(source) if isinstance(source, str) else brief(source)
        raise BadArgument(f"{shown} is not a valid path: {_EXPECTED}")
    return found


def _list_within(timeout_s: float, paths: list[str]) -> list[_Listing]:
    """List in a daemon thread, which a dead mount may hold for ever."""
    listed: Future[list[_Listing]] = thread_locks.Future()

    def run() -> None:
        try:
            listed.set_result(_list_all(paths))
        except Exception as error:  # noqa: BLE001  the caller gets it
            listed.set_exception(error)

    threading.Thread(target=run, name="raycons-listing", daemon=True).start()
    if not wait([listed], timeout_s).done:
        raise FileUnreachable(f"listing {brief(paths)} took longer than timeout={timeout_s:g} s")
    return listed.result()


def _list_all(paths: list[str]) -> list[_Listing]:
    if len(paths) > 1 and any(map(is_in_cloud, paths)):
        with ThreadPoolExecutor(_PARALLEL_REQUESTS) as pool:
            return list(pool.map(_list, paths))
    return list(map(_list, paths))


def _list(path: str) -> _Listing:
    """A name is taken literally first: `report [final].pdf` is no pattern if it exists."""
    place = buckets if is_in_cloud(path) else folders
    patterns = [Pattern(path), Pattern.parse(path)]
    if place is buckets and "*" in path:
        del patterns[0]
    elif (file := place.find(path)) and (file.size or place is folders):
        return [file], None
    for pattern in filter(None, patterns):
        if found := list(place.walk(pattern)):
            return folders.without_aliases(found) if place is folders else found, pattern
    if file := place.find(path):  # empty, and not the marker of a folder
        return [file], None
    raise BadArgument(f"no file matches {path}: {_why_nothing(path)}")


def _why_nothing(path: str) -> str:
    pattern = Pattern.parse(path)
    root = pattern.root if pattern else path
    if is_in_cloud(root):
        return "check the address" + "; use `**/*` to include subfolders" * bool(pattern)
    if not os.path.exists(root):
        return f"{root} does not exist on {os.uname().nodename}"
    if not os.path.isdir(root):
        return f"{root} is neither a regular file nor a folder"
    if example := next(folders.walk(Pattern(root)), None):
        return f"{root} contains only other files, such as {os.path.relpath(example.path, root)}"
    return f"{root} is empty or contains only hidden files"


def _resolved(path: str) -> str:
    return path if is_in_cloud(path) else os.path.realpath(path)
