"""Markers: hosts record, beside the stores, that a cluster exists, and where its data is.

    <default root>/<cluster name>/cluster.json

A store may be where `start` does not look: in another data root, or on a host that is down. A host
with a marker then keeps `start` from creating a second cluster of the name. The marker is in the
default root, which every `start` reads, whatever its `path`.

Rules of this file:

- A marker is written before the cluster can acknowledge anything, and removed after its stores.
- The marker of another cluster of the same name is never overwritten: only `destroy` removes it.
- An unreadable marker still shows that there is a cluster.
"""

import contextlib
import os
from collections.abc import Iterable
from pathlib import Path

import msgspec

from raycons.errors import StoreError
from raycons.runtime.store import directory
from raycons.runtime.store.failures import store_error
from raycons.runtime.store.host import make_directory, replace_file, sync_directory
from raycons.runtime.store.permissions import restrict_directory

MARKER = "cluster.json"


class ClusterMarker(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster on disk, as a host recorded it."""

    name: str
    uuid: str = ""  # "": the marker is unreadable
    path: str | None = None  # the data root of its stores; None: each host's default one
    hosts: tuple[str, ...] = ()  # the ids of all hosts that ever had a member
    problem: str = ""  # why it is unreadable

    def with_hosts(self, hosts: Iterable[str]) -> ClusterMarker:
        return msgspec.structs.replace(self, hosts=tuple(sorted({*self.hosts, *hosts})))


def read_marker(name: str) -> ClusterMarker | None:
    """This host's marker of the cluster `name`; None: there is none."""
    file = _file(name)
    try:
        return msgspec.json.decode(file.read_bytes(), type=ClusterMarker)
    except PermissionError as error:
        if os.path.isdir(file.parent):  # in a root that several users share
            return ClusterMarker(name=name, problem=f"it is another user's cluster ({error})")
        return None  # where reading is forbidden, nothing was written either
    except FileNotFoundError, NotADirectoryError:
        return None
    except (OSError, msgspec.MsgspecError) as error:
        return ClusterMarker(name=name, problem=f"{file}: {error}")


def data_root(path: str | None) -> Path:
    """The data root for the setting `path`."""
    return Path(path) if path else directory.default_root()


def recorded_root(name: str, path: str | None) -> Path:
    """The data root of a cluster: `path`, or else the one that this host has recorded."""
    marker = read_marker(name)
    return data_root(path or (marker.path if marker is not None else None))


def can_write_marker() -> bool:
    """Whether this host can record a cluster, that is, write into its default root."""
    root = directory.default_root()
    return os.access(next(path for path in (root, *root.parents) if path.exists()), os.W_OK)


def write_marker(marker: ClusterMarker) -> str:
    """Record the cluster on this host, durably; return why that failed, or "".

    Hosts in an existing marker of the same cluster stay listed. A host whose default root is not
    writable may hold members elsewhere, so it is reported, but prevents nothing.
    """
    before = read_marker(marker.name)
    if before is not None and before.uuid != marker.uuid:
        return f"{_file(marker.name)} belongs to another cluster: {before.problem or before.uuid}"
    restrict_directory(directory.default_root(), marker.name)
    whole = marker.with_hosts(before.hosts if before is not None else ())
    if whole == before:
        return ""
    try:
        file = _file(marker.name)
        make_directory(directory.default_root())
        make_directory(file.parent)
        replace_file(file, msgspec.json.format(msgspec.json.encode(whole)) + b"\n")
    except (OSError, StoreError) as error:
        return str(store_error(error, _file(marker.name)))
    return ""


def remove_marker(name: str, path: str | None, uuid: str) -> str:
    """Remove the marker of the cluster in that place, and with that `uuid` unless it is "".

    Returns the removed file, or "".
    """
    found = read_marker(name)
    if found is None or (uuid and found.uuid != uuid):
        return ""
    if not found.problem and data_root(found.path) != data_root(path):
        return ""  # its stores are in another place, and still exist
    file = _file(name)
    file.unlink(missing_ok=True)
    with contextlib.suppress(FileNotFoundError):  # another Ray node on this host was faster
        sync_directory(file.parent)
    with contextlib.suppress(OSError):
        file.parent.rmdir()
    return str(file)


def _file(name: str) -> Path:
    return directory.replica_path(directory.default_root(), name, 0).parent / MARKER
