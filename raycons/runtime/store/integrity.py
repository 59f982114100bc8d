"""Checks the tables and the log of a store that another process is writing.

It opens the tables a second time, read-only, so it reads what the next opening would read, and not
the writer's caches. On Linux it also bypasses the kernel's cache. It changes nothing in the store.
It reads every record, but not the Bloom filters of the tables: only a lookup by key reads those.

The writer deletes a table, or overwrites a segment of the log, only after it has extended RocksDB's
manifest. So whatever is missing counts as damage only if the manifest has not changed meanwhile.
"""

import contextlib
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

from rocksdict import AccessType, Rdict, ReadOptions

from raycons.config import MIB
from raycons.errors import StoreCorrupt, StoreError
from raycons.runtime.store import wal
from raycons.runtime.store.contract import Space
from raycons.runtime.store.failures import store_error
from raycons.runtime.store.rocks import LOG_DIRECTORY, POSITION, POSITION_KEY
from raycons.runtime.store.tuning import FAMILIES, POSITION_FAMILY, all_options
from raycons.runtime.system.disks import drop_cache, read_uncached, supports_direct_reads

MAX_ATTEMPTS = 50  # to open the tables between two changes of the manifest
# What RocksDB and the kernel say about damage, besides the errors that retire a store.
_DAMAGE = ("Input/output error", "Column family not found")


def check_files(path: Path, written: wal.WalPosition) -> None:
    """Read the store in `path`, whose writer has reached `written` before this call.

    Raises StoreCorrupt, with the cause, if the store is damaged; StoreError if that is unknown.
    """
    for _ in range(MAX_ATTEMPTS):
        manifest = _manifest_version(path)
        with contextlib.ExitStack() as stack:
            try:
                families = stack.enter_context(_open_tables(path))
                _check_log(path, families[POSITION_FAMILY], written)
            except StoreCorrupt:
                if _manifest_version(path) == manifest:
                    raise
                continue
            for family in families.values():
                _scan(family)
            return
    raise StoreError(f"the files in {path} change too fast to be read; try again")


def _manifest_version(path: Path) -> tuple[Path, int] | None:
    try:
        file = _manifest(path)
        return file, file.stat().st_size
    except OSError, StoreCorrupt:
        return None


def _manifest(path: Path) -> Path:
    name, newline, rest = read_uncached(path / "CURRENT").decode(errors="replace").partition("\n")
    if not (name.startswith("MANIFEST-") and name[9:].isdecimal() and newline and not rest):
        raise StoreCorrupt(f"{path / 'CURRENT'} does not name a manifest")
    return path / name


@contextlib.contextmanager
def _open_tables(path: Path) -> Iterator[dict[str, Rdict]]:
    """The families by name. All tables are open, so the writer may delete them from now on.

    Errors of RocksDB inside the block are translated as by `_reading`.
    """
    with _reading(path):
        manifest = _manifest(path)
        content, tables = read_uncached(manifest), [*path.glob("*.sst")]
    options = all_options(create=False)
    names, common = [*options], options.pop(FAMILIES[Space.META])
    common.set_max_open_files(-1)
    # RocksDB aligns direct reads for the disk of the links, whose sectors may be smaller.
    if supports_direct_reads(manifest):
        common.set_use_direct_reads(True)
    else:
        _drop_caches(tables)
    folder = _link_folder(manifest.name, content, tables)
    try:
        with _reading(path, folder):
            database = Rdict(str(folder), common, options, AccessType.read_only(False))
    finally:
        shutil.rmtree(folder)
    families = {name: database.get_column_family(name) for name in names}
    try:
        with _reading(path, folder):
            yield families
    finally:
        families.clear()  # this closes them; `close` would try to flush


def _drop_caches(tables: list[Path]) -> None:
    for table in tables:
        with contextlib.suppress(OSError), table.open("rb") as opened:  # RocksDB reports errors
            drop_cache(opened.fileno())


def _link_folder(manifest: str, content: bytes, tables: list[Path]) -> Path:
    """A temporary store with links to the tables: rocksdict writes to any folder that it opens."""
    folder = None
    try:
        folder = Path(tempfile.mkdtemp(prefix="raycons-verify-"))
        (folder / "CURRENT").write_text(f"{manifest}\n")
        (folder / manifest).write_bytes(content)
        for table in tables:
            (folder / table.name).symlink_to(table.absolute())
    except OSError as error:
        if folder is not None:
            shutil.rmtree(folder)
        raise StoreError(f"cannot write a temporary folder: {error}") from error
    return folder


def _check_log(path: Path, positions: Rdict, written: wal.WalPosition) -> None:
    """Check that the log has all batches up to `written` that the tables lack."""
    directory = path / LOG_DIRECTORY
    with _reading(path):
        stored = positions.get(POSITION_KEY)
        needed = {directory / str(number + 1) for number in range(written.segments)}
        segments = [read_uncached(file) for file in needed.union(directory.iterdir())]
    position = None if stored is None else wal.WalPosition(*POSITION.unpack(stored))
    if position is None or position.salt != written.salt:
        raise StoreCorrupt(f"the manifest in {path} has lost its latest tables")
    last = wal.last_readable(segments, position)
    if last < written.sequence:
        raise StoreCorrupt(f"record {last + 1} of the write-ahead log in {directory} is unreadable")


def _scan(family: Rdict) -> None:
    once = ReadOptions()
    once.fill_cache(False)  # type: ignore[call-arg]  # the stub lacks the argument
    once.set_readahead_size(MIB)
    cursor = family.iter(once)
    cursor.seek_to_first()
    while cursor.valid():
        cursor.next()
    cursor.status()


@contextlib.contextmanager
def _reading(path: Path, links: Path | None = None) -> Iterator[None]:
    """Raise StoreCorrupt for damage, without the advice to retire, and otherwise StoreError."""
    try:
        yield
    except StoreError:
        raise
    except Exception as error:
        is_damage = (
            isinstance(error, FileNotFoundError)
            or isinstance(store_error(error, links or path), StoreCorrupt)
            or any(sign in str(error) for sign in _DAMAGE)
        )
        text = str(error).strip().replace(str(links or path), str(path))
        raise (StoreCorrupt if is_damage else StoreError)(text) from error
