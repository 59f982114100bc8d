"""Lists and reads files in S3, GCS and Azure, with the archive's settings."""

import contextlib
import functools
import os
from collections.abc import Iterator
from typing import Any

from raycons.errors import FileChanged, FileUnreachable, RayconsError, Unsupported
from raycons.features.buckets.errors import cause_of
from raycons.features.jobs.input_files.patterns import Pattern
from raycons.features.jobs.input_files.versions import Version

MAX_REQUEST_BYTES = 16 << 20  # so that a slow link stays within the time limit of a request


def find(path: str) -> Version | None:
    """The object at exactly this address."""
    bucket, key = _split(path)
    with _store(bucket, path) as store, contextlib.suppress(FileNotFoundError):
        return _file(bucket, store.head(key)) if key else None
    return None


def walk(pattern: Pattern) -> Iterator[Version]:
    """The objects that match."""
    bucket, prefix = _split(pattern.root)
    with _store(bucket, pattern.root) as store:
        found = list(_objects(store, pattern, prefix))
    folders = {each["path"].rpartition("/")[0] for each in found}
    for each in found:
        key = each["path"]
        if key != prefix and pattern.matches(key[len(prefix) :].lstrip("/")):
            # Azure and the consoles keep an empty object for each folder. In S3 and GCS its name
            # ends with a slash, which the listing drops.
            if each["size"] or (key not in folders and find(f"{bucket}/{key}")):
                yield _file(bucket, each)


def _objects(store: Any, pattern: Pattern, prefix: str) -> Iterator[Any]:
    if len(pattern.parts) == 1:  # leaves out the folders below, which may be far larger
        yield from store.list_with_delimiter(prefix or None)["objects"]
    else:  # a request for a thousand objects, and not one for each folder
        for page in store.list(prefix or None, chunk_size=1000):
            yield from page


class Reader:
    """Reads ranges of one version of an object."""

    def __init__(self, file: Version) -> None:
        self._file = file

    def read(self, offset: int, size: int) -> bytes:
        path = self._file.path
        bucket, key = _split(path)
        with _store(bucket, path) as store:
            end = offset + min(size, MAX_REQUEST_BYTES)
            try:
                answer = store.get(key, options={"range": (offset, end)})
                if _file(bucket, answer.meta) == self._file:
                    return bytes(answer.bytes())
            except Exception:
                # The range of a shorter version fails with an error that has no class of its own.
                if self._may_exist():
                    raise
        raise FileChanged(f"{path} was changed or deleted after it was listed: run the job again")

    def close(self) -> None:
        """Nothing stays open between two reads."""

    def _may_exist(self) -> bool:
        try:
            return find(self._file.path) == self._file
        except FileUnreachable:  # the error of the read says more
            return True


def _split(path: str) -> tuple[str, str]:
    scheme, _, bucket, *names = path.split("/")
    return f"{scheme}//{bucket}", "/".join(names)


def _file(bucket: str, meta: Any) -> Version:
    # Azure quotes an ETag in a header, and not in a listing.
    version = (meta["e_tag"] or "").strip('"') or str(int(meta["last_modified"].timestamp()))
    return Version(f"{bucket}/{meta['path']}", meta["size"], version)


@contextlib.contextmanager
def _store(bucket: str, path: str) -> Iterator[Any]:
    try:
        import obstore  # noqa: F401
    except ImportError as error:
        raise Unsupported(
            f"{path} needs {error.name}: pip install 'raycons[data]' here and on all Ray nodes"
        ) from error
    settings = [each for each in os.environ.items() if each[0].startswith(("AWS", "AZURE", "GOOG"))]
    try:
        yield _cached_store(bucket, os.getpid(), tuple(settings))
    except RayconsError:
        raise
    except Exception as error:  # noqa: BLE001  the libraries have no common class for them
        _cached_store.cache_clear()  # the next attempt looks for the settings again
        raise FileUnreachable(f"{path} cannot be read: {cause_of(error)}") from None


@functools.lru_cache(maxsize=32)
def _cached_store(bucket: str, _process: int, _settings: object) -> Any:
    """Keeps connections and credentials from one file to the next."""
    from raycons.features.buckets.stores import open_store

    return open_store(bucket)
