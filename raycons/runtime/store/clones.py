"""Hosts that were created from one image, and therefore share a host id.

Two Ray nodes with the same host id are on one host if they see the same file; otherwise they are
clones. A clone gets a new id as long as it has no store, because configurations list stores by the
id of their host.
"""

import secrets
from pathlib import Path

from raycons.runtime.store.failures import as_store_error
from raycons.runtime.store.host import HOST_ID, host_id, replace_file
from raycons.runtime.system.disks import boot_id


def host_id_location(root: Path) -> str:
    """An identifier of the file that contains the host id.

    Until a reboot, no other host and no copy of the file has the same one. Raises StoreError.
    """
    with as_store_error(root):
        found = (root / HOST_ID).stat()
    return f"{boot_id()}/{found.st_dev}/{found.st_ino}"


def has_stores(root: Path) -> bool:
    """Whether any cluster has a store here."""
    return any(root.glob("*/replica-*"))


def renew_host_id(root: Path, shared: str) -> str:
    """Replace an id that another host has as well; return this host's id from now on.

    A host that has a store by now keeps its id. Raises StoreError.
    """
    if host_id(root) == shared and not has_stores(root):
        with as_store_error(root):
            replace_file(root / HOST_ID, secrets.token_hex(16).encode())
    return host_id(root)
