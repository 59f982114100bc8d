"""A host that holds stores: its default data root, its id, and durable changes of its files."""

import contextlib
import fcntl
import json
import os
import secrets
from pathlib import Path

import platformdirs

from raycons.errors import BadArgument
from raycons.runtime.store.failures import as_store_error
from raycons.runtime.store.permissions import DIRECTORY, SHARED_FILE, is_shared, private_opener
from raycons.runtime.system import disks

HOST_ID = "host-id"
CHUNK_BYTES = 64 * 1024  # of a file that is written at once


def default_root() -> Path:
    """The default data root: RAYCONS_HOME, or else the user's data directory.

    Raises BadArgument if RAYCONS_HOME is relative, because each working directory would then have
    its own data. A relative one that already contains data is accepted, as in earlier releases.
    """
    chosen = os.environ.get("RAYCONS_HOME")
    if not chosen:
        return Path(platformdirs.user_data_dir("raycons"))
    root = expanded(chosen)
    if not root.is_absolute() and not (root / HOST_ID).exists():
        raise BadArgument(
            f"RAYCONS_HOME={chosen} is relative, so it would depend on each program's working "
            f"directory; use an absolute path, such as {root.absolute()}"
        )
    return root.absolute()


def expanded(place: str) -> Path:
    """The path with ~ replaced by the user's home.

    Earlier releases created a directory named ~ instead; if that one contains data, it is used.
    """
    path, literal = Path(os.path.expanduser(place)), Path(place)
    has_data = [os.path.exists(each / HOST_ID) for each in (literal, path)]  # as far as visible
    return literal if has_data == [True, False] else path


def absolute_root(path: str | os.PathLike[str] | None) -> str | None:
    """The absolute path of the data root `path`; None: the default root. Raises BadArgument."""
    if path is None:
        return None
    try:
        return os.path.abspath(expanded(os.fspath(path)))
    except TypeError:
        raise BadArgument(f"path={path!r}: expected a str or a pathlib.Path") from None


def host_id(root: Path) -> str:
    """This host's random id, created once for each data root, safely against races."""
    file = root / HOST_ID
    with as_store_error(root):
        if not file.exists():
            make_directory(root)
            aside = root / f".{HOST_ID}-{secrets.token_hex(8)}"
            write_synced(aside, secrets.token_hex(16).encode())
            if is_shared(root):
                aside.chmod(SHARED_FILE)
            try:
                os.link(aside, file)  # unlike a rename, this fails if another process was first
            except FileExistsError:
                pass
            finally:
                aside.unlink()
            sync_directory(root)
        return _read_host_id(file) or _repair_host_id(root)


def _read_host_id(file: Path) -> str:
    """The id in the file; "" if it is empty or damaged."""
    try:
        id = file.read_bytes().decode().strip()
    except UnicodeDecodeError:
        return ""
    return id if id.isprintable() else ""


def _repair_host_id(root: Path) -> str:
    """Write the id again. Configurations list stores by their host's id, so keep theirs."""
    file, known = root / HOST_ID, set()
    for identity in root.glob("*/replica-*/identity.json"):
        with contextlib.suppress(OSError, ValueError, LookupError, TypeError):
            known.add(str(json.loads(identity.read_bytes())["host"]))
    known.discard("")
    id = known.pop() if len(known) == 1 else secrets.token_hex(16)
    with file.open("r+b") as out:
        fcntl.flock(out, fcntl.LOCK_EX)
        if not _read_host_id(file):  # or another process was first
            out.truncate()
            out.write(id.encode())
            out.flush()
            disks.sync(out.fileno())
    return _read_host_id(file)


def write_synced(file: Path, content: bytes) -> None:
    """Write a new file, for this user alone, and wait until its content is on disk.

    It is written in pieces, because parts of it may be overwritten later: Linux keeps a file in
    folios as large as the writes that made it, and each small write walks through a whole one.
    """
    with open(file, "xb", opener=private_opener) as out:
        pieces = range(0, len(content), CHUNK_BYTES)
        out.writelines(content[first : first + CHUNK_BYTES] for first in pieces)
        out.flush()
        disks.sync(out.fileno())


def replace_file(file: Path, content: bytes) -> None:
    """Replace the content of `file`, durably; a crash leaves the old or the new content."""
    aside = file.parent / f".{file.name}-{secrets.token_hex(8)}"
    try:
        write_synced(aside, content)
        os.replace(aside, file)
    except OSError:
        aside.unlink(missing_ok=True)
        raise
    sync_directory(file.parent)


def make_directory(path: Path) -> None:
    """Create a directory for this user alone, with missing parents, durably.

    An existing one may have been created by another process, which has not synced it yet.
    """
    path.mkdir(DIRECTORY, parents=True, exist_ok=True)
    device = path.stat().st_dev
    for above in path.parents:
        if above.stat().st_dev != device:
            break  # `path`, or a directory above it, is the mount point
        with contextlib.suppress(PermissionError):  # an unreadable directory is not one of ours
            sync_directory(above)


def exists(path: Path) -> bool:
    """Whether the path exists. Raises OSError where `Path.exists` would take a fault for a no."""
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return False
    return True


def sync_directory(path: Path) -> None:
    """Wait until created, renamed and removed entries of the directory are on disk."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        disks.sync(descriptor)
    finally:
        os.close(descriptor)
