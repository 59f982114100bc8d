"""Moves the stores that the archive has replaced out of the way, and keeps them for people."""

import contextlib
import logging
from collections.abc import Sequence
from pathlib import Path

import msgspec

from raycons.runtime.cluster.hosts import HostReport, on_every_node
from raycons.runtime.cluster.markers import data_root, read_marker, remove_marker
from raycons.runtime.member.serving.archiving import Link
from raycons.runtime.member.spec import run_in, without_run
from raycons.runtime.store import directory

log = logging.getLogger(__name__)


def uuids_on(hosts: Sequence[HostReport]) -> set[str]:
    """The identities in the readable stores and markers of these hosts."""
    markers = {host.marker.uuid for host in hosts if host.marker is not None}
    return (markers | {store.uuid for host in hosts for store in host.stores}) - {""}


async def set_aside_older(name: str, path: str | None, hosts: Sequence[HostReport]) -> None:
    """Set aside the stores of hosts that were away when the cluster continued from its archive."""
    uuids = uuids_on(hosts)
    is_held = any(store.holder for host in hosts for store in host.stores)
    if len(uuids) > 1 and len({*map(without_run, uuids)}) == 1 and not is_held:
        # A link's serial also rises when disks resume or archives move; a uuid's number does not.
        found = await on_every_node(_serials_here, ({s.path for h in hosts for s in h.stores},))
        serials = [(uuid, run_in(uuid)) for uuid in uuids]
        serials += [
            (store.uuid, (found.get(host.node) or {}).get(store.path, 0))
            for host in hosts
            for store in host.stores
            if store.uuid
        ]
        newest, _ = max(serials, key=lambda each: (each[1], run_in(each[0])))
        await set_aside(name, path, uuids - {newest})


def _serials_here(stores: set[str], node: str) -> dict[str, int]:
    serials = {}
    for store in stores:
        with contextlib.suppress(OSError, msgspec.MsgspecError):
            stored = Path(store, directory.LINK).read_bytes()
            serials[store] = msgspec.json.decode(stored, type=Link).serial
    return serials


async def set_aside(name: str, path: str | None, uuids: set[str]) -> None:
    """Set aside the stores with these identities ("": unreadable ones) on all living hosts."""
    await on_every_node(_set_aside_here, (name, path, uuids))


def _set_aside_here(name: str, path: str | None, uuids: set[str], node: str) -> bool:
    marker = read_marker(name)
    for place in {path, None, marker.path if marker is not None else None}:
        for found in directory.find(data_root(place), name):
            if (found.identity.cluster_id if found.identity is not None else "") in uuids:
                moved = directory.set_aside(found.path)
                log.warning("event=store-set-aside store=%s now=%s", found.path, moved)
    if marker is not None and marker.uuid in uuids:
        remove_marker(name, marker.path, marker.uuid)
    return True
