"""The directory of one member's store: its identity, and the lock of the process that uses it.

    <root>/host-id                          identifies this host, independently of Ray's node ids
    <root>/<cluster name>/replica-<id>/
        identity.json                       the store's identity; written when it is created
        settings.json                       the cluster's settings, for resuming it
        secret, address                     of the last start, for clients that cannot ask Ray
        duty                                its separate role, if any, for the actor's repr
        gateways.json                       whether the cluster answers etcd's protocol, and how
        archive.json                        the cluster's archive, and the run of this store
        running-call                        the call that a user's object is running
        lock                                held by the process that serves the store
        db/                                 the RocksDB, and in wal/ and wal.end its write-ahead
                                            log; `reserve` is space for a full disk
    <root>/<cluster name>/set-aside/        stores that the cluster's archive has replaced

Rules of this file:

- Creating a store is a separate operation, and opening never creates one. Otherwise a process that
  is restarted with its old arguments, after its disk was lost, would return empty under its old
  name.
- A store is created elsewhere and moved into place, so a crash leaves no store or a complete one.
- A retired identity stays on disk as retired, and cannot be opened any more.
"""

import contextlib
import fcntl
import os
import secrets
import shutil
from pathlib import Path
from typing import NamedTuple

import msgspec

from raycons.errors import BadArgument, StoreCorrupt, StoreError, StoreFormatMismatch, StoreLocked
from raycons.runtime.store import wal
from raycons.runtime.store.contract import Batch, Space
from raycons.runtime.store.failures import as_store_error, store_error
from raycons.runtime.store.filesystem import check_local_file_system
from raycons.runtime.store.host import (
    default_root,
    exists,
    host_id,
    make_directory,
    replace_file,
    sync_directory,
)
from raycons.runtime.store.incarnations import OWN
from raycons.runtime.store.permissions import DIRECTORY, FILE, restrict_directory
from raycons.runtime.store.rocks import LOG_DIRECTORY, RocksStore

__all__ = [
    "FoundStore",
    "MemberDirectory",
    "StoreIdentity",
    "check_local_file_system",
    "create",
    "default_root",
    "find",
    "host_id",
    "open",
    "read_identity",
    "replica_path",
]

# The format of the directory and of every key and value in it. Snapshots send these to other
# members, so `transport.contract.PROTOCOL_VERSION` rises whenever this does.
FORMAT = 3
IDENTITY, SETTINGS = "identity.json", "settings.json"
DUTY = "duty"
SECRET, ADDRESS, GATEWAYS = "secret", "address", "gateways.json"
LINK, LOCK, DATABASE = "archive.json", "lock", "db"
SET_ASIDE = "set-aside"
NONCE_KEY = OWN + b"nonce"


class StoreIdentity(msgspec.Struct, frozen=True):
    """The identity of a store; fixed when the store is created, except for `retired`."""

    format: int
    cluster_name: str
    cluster_id: str  # the cluster's UUID, which distinguishes clusters of the same name
    replica: int
    nonce: int  # drawn with the store: a new store for an old replica id has another one
    host: str
    storage: str
    retired: str | None = None  # why this identity must never serve again


class FoundStore(NamedTuple):
    """A store found on disk: its identity, or why that is unreadable."""

    path: Path
    identity: StoreIdentity | None
    problem: StoreError | None


def replica_path(root: Path, cluster_name: str, replica: int) -> Path:
    """The path of a replica's store. Raises BadArgument for an invalid cluster name."""
    plain = cluster_name.replace("-", "").replace("_", "").replace(".", "")
    if (
        not (plain.isascii() and plain.isalnum())
        or cluster_name[0] == "."
        or len(cluster_name) > 64
    ):
        raise BadArgument(
            f"cluster name {cluster_name!r}: use 1 to 64 letters, digits, '-', '_' and '.', "
            "and no '.' at the start"
        )
    return root / cluster_name / f"replica-{replica}"


def create(
    root: Path,
    *,
    cluster_name: str,
    cluster_id: str,
    replica: int,
    storage: str = "disk",
    settings: bytes = b"",
) -> StoreIdentity:
    """Create an empty store for a new replica, and its identity with a new nonce.

    `settings` are the cluster's settings in JSON, which are needed to resume it; empty for a synod.

    Raises StoreError if the replica already has a store, StoreFull or StoreReadOnly if the disk
    accepts no writes, and BadArgument for an invalid cluster name.
    """
    path = replica_path(root, cluster_name, replica)
    try:
        make_directory(root)
        make_directory(path.parent)
        check_local_file_system(path.parent)
        identity = StoreIdentity(
            format=FORMAT,
            cluster_name=cluster_name,
            cluster_id=cluster_id,
            replica=replica,
            nonce=secrets.randbits(63),
            host=host_id(root),
            storage=storage,
        )
        aside = path.parent / f".new-{path.name}-{secrets.token_hex(8)}"
        aside.mkdir(DIRECTORY)
        try:
            _make_database(aside / DATABASE, identity.nonce)
            if settings:
                replace_file(aside / SETTINGS, settings)
            replace_file(aside / IDENTITY, _encode_identity(identity))
            os.rename(aside, path)  # fails if another, non-empty directory exists by now
        finally:
            if aside.exists():
                shutil.rmtree(aside)
        sync_directory(path.parent)
    except OSError as error:
        if path.exists():
            raise StoreError(
                f"{path} already exists: replica ids are never reused; open that store, or add a "
                "replica under a new id"
            ) from error
        raise store_error(error, path) from error
    return identity


def open(
    root: Path, cluster_name: str, replica: int, *, allow_network_file_system: bool = False
) -> MemberDirectory:
    """Lock an existing store's directory for the life of this process.

    Raises StoreError if there is none or it is retired, StoreLocked, StoreFormatMismatch,
    StoreCorrupt, StoreReadOnly.
    """
    path = replica_path(root, cluster_name, replica)
    if not (exists(path) and path.is_dir()):
        raise StoreError(
            f"there is no store at {path}; if the disk was lost, remove this replica "
            "and add a new one"
        )
    if not allow_network_file_system:
        check_local_file_system(path)
    lock = take_lock(path)
    restrict_directory(root, cluster_name)
    try:
        identity = read_identity(path)
        if identity.retired is not None:
            raise StoreError(
                f"the replica in {path} is retired and must not serve again: {identity.retired}; "
                "add a new replica instead"
            )
        if (identity.cluster_name, identity.replica) != (cluster_name, replica):
            raise StoreCorrupt(
                f"{path / IDENTITY} belongs to replica {identity.replica} of "
                f"{identity.cluster_name!r}; the directory was moved or copied: put it back"
            )
    except BaseException:
        os.close(lock)
        raise
    return MemberDirectory(path, identity, lock)


class MemberDirectory:
    """The directory of one store, locked by this process until `close` or its end."""

    def __init__(self, path: Path, identity: StoreIdentity, lock: int) -> None:
        self.path = path
        self.identity = identity
        self._lock = lock

    @property
    def database_path(self) -> Path:
        return self.path / DATABASE

    def open_store(self) -> RocksStore:
        """Open the store. Raises StoreCorrupt if it is missing, damaged, or another replica's."""
        store = RocksStore(self.database_path, create_if_missing=False)
        found = store.get(Space.META, NONCE_KEY)
        if found != self.identity.nonce.to_bytes(8, "big"):
            store.close()
            raise StoreCorrupt(
                f"{self.database_path} does not belong to {self.path / IDENTITY}: one of them was "
                "replaced; this replica must not serve again: replace it with a new one"
            )
        return store

    def save_settings(self, settings: bytes) -> None:
        """Write the cluster's settings, in JSON, if the file beside the store is unreadable.

        Older releases did not sync it, so a power failure may have left an empty file.
        """
        try:
            msgspec.json.decode((self.path / SETTINGS).read_bytes())
        except OSError, msgspec.MsgspecError:
            self._replace(SETTINGS, settings)

    def save_secret(self, secret: bytes) -> None:
        """Keep the cluster's secret for its next start, if the disk has room.

        Clients with this secret can then connect again without asking Ray.
        """
        self._save(SECRET, secret)

    def save_address(self, address: bytes) -> None:
        """Keep the address at which the member listens, in JSON, if the disk has room.

        Programs on this host find the member there while Ray's head is away.
        """
        self._save(ADDRESS, address)

    def save_duty(self, duty: str) -> None:
        """Keep the name of the member's separate role, if the disk has room."""
        self._save(DUTY, duty.encode())

    def gateways(self) -> str:
        """What `save_gateways` has written; "" if nothing, or if it is unreadable."""
        return _read_text(self.path / GATEWAYS)

    def save_gateways(self, order: str) -> None:
        """Keep the settings of the cluster's etcd gateways, in JSON, durably."""
        self._replace(GATEWAYS, order.encode())

    def link(self) -> bytes | None:
        """What `keep_link` has written; None if nothing. Raises StoreError."""
        with as_store_error(self.path), contextlib.suppress(FileNotFoundError):
            return (self.path / LINK).read_bytes()
        return None

    def keep_link(self, link: bytes) -> None:
        """Keep the link to the cluster's archive, in JSON, durably."""
        self._replace(LINK, link)

    def _replace(self, name: str, content: bytes) -> None:
        with as_store_error(self.path):
            replace_file(self.path / name, content)

    def _save(self, name: str, content: bytes) -> None:
        file = self.path / name
        with contextlib.suppress(OSError):
            if not file.exists() or file.read_bytes() != content:
                replace_file(file, content)

    def retire(self, reason: str) -> None:
        """Record that this identity must never serve again; the data stays."""
        self.identity = msgspec.structs.replace(self.identity, retired=reason)
        self._replace(IDENTITY, _encode_identity(self.identity))

    def destroy(self) -> None:
        """Remove the directory with all its data, and release it; the store must be closed."""
        remove(self.path)
        self.close()

    def close(self) -> None:
        """Release the lock; the store must be closed before."""
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1


def read_duty(path: Path) -> str:
    """What `save_duty` has written; "" if nothing, or if it is unreadable."""
    return _read_text(path / DUTY)


def _read_text(file: Path) -> str:
    try:
        return file.read_text("utf-8")
    except OSError, UnicodeError:
        return ""


def remove(path: Path) -> None:
    """Remove a store's directory with all its data, even if it is unreadable."""
    with as_store_error(path):
        # Move it away first, so that a crash cannot leave it looking like a damaged store.
        gone = path.parent / f".gone-{path.name}-{secrets.token_hex(8)}"
        os.rename(path, gone)
        sync_directory(path.parent)
        shutil.rmtree(gone)


def set_aside(path: Path) -> Path:
    """Move a store to where no start finds it; returns that place."""
    place = path.parent / SET_ASIDE / f"{path.name}-{secrets.token_hex(4)}"
    with as_store_error(path):
        make_directory(place.parent)
        with contextlib.suppress(FileNotFoundError):  # another Ray node on this host was faster
            os.rename(path, place)
        sync_directory(place.parent)
        sync_directory(path.parent)
    return place


def find(root: Path, cluster_name: str) -> list[FoundStore]:
    """The stores of `cluster_name` below `root`, by replica id, without opening or locking any."""
    parent = replica_path(root, cluster_name, 0).parent
    try:
        paths = [path for path in parent.iterdir() if path.match("replica-*")]
    except FileNotFoundError, NotADirectoryError, PermissionError:  # `glob` would hide all errors
        return []
    found = []
    for path in paths:
        try:
            found.append(FoundStore(path, read_identity(path), None))
        except StoreError as error:
            found.append(FoundStore(path, None, error))
    return sorted(found, key=lambda each: (len(each.path.name), each.path.name))


def read_identity(path: Path) -> StoreIdentity:
    """The identity in `path`. Raises StoreFormatMismatch, StoreCorrupt or StoreError."""
    file = path / IDENTITY
    try:
        raw = file.read_bytes()
        format_found = msgspec.json.decode(raw, type=_FormatOnly).format
        if format_found != FORMAT:
            raise StoreFormatMismatch(
                f"{file} has format {format_found}, this raycons reads format {FORMAT}; run the "
                "version of raycons that wrote it"
            )
        return msgspec.json.decode(raw, type=StoreIdentity)
    except FileNotFoundError as error:
        raise StoreCorrupt(
            f"{file} is missing; this replica must not serve again: replace it with a new one"
        ) from error
    except msgspec.MsgspecError as error:
        raise StoreCorrupt(
            f"{file} cannot be read ({error}); this replica must not serve again: replace it with "
            "a new one"
        ) from error
    except OSError as error:
        raise store_error(error, path) from error


class _FormatOnly(msgspec.Struct):
    format: int


def _make_database(path: Path, nonce: int) -> None:
    path.mkdir(DIRECTORY)
    wal.preallocate(path / LOG_DIRECTORY)
    store = RocksStore(path)
    batch = Batch()
    batch.put(Space.META, NONCE_KEY, nonce.to_bytes(8, "big"))
    store.write(batch)
    store.sync()
    store.close()
    sync_directory(path)


def take_lock(path: Path) -> int:
    """An open file that holds the lock. Raises StoreLocked, with the holder's process id."""
    with as_store_error(path), contextlib.ExitStack() as on_failure:
        descriptor = os.open(path / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, FILE)
        on_failure.callback(os.close, descriptor)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            holder = os.pread(descriptor, 32, 0).decode(errors="replace").strip() or "unknown"
            raise StoreLocked(
                f"{path} is held by process {holder}; stop that process before opening the store "
                "again"
            ) from error
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
        on_failure.pop_all()
    return descriptor


def _encode_identity(identity: StoreIdentity) -> bytes:
    return msgspec.json.format(msgspec.json.encode(identity)) + b"\n"
