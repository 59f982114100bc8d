"""Refuses file systems that other hosts can write.

Linux lists the types of file systems that need a block device. These are on a local disk, except
for the few types that several hosts can mount at once. The others keep their files in memory, on
another local file system, or, mostly, behind a network. Of these types only the known local ones
are accepted.
"""

import os
from pathlib import Path

from raycons.errors import StoreError
from raycons.runtime.system.disks import PROC, kinds_without_device, mount_of

ALLOW_NETWORK = "RAYCONS_ALLOW_NETWORK_FILE_SYSTEM"  # "1" in the environment of each Ray node
# Refused even if Linux does not list them; gfs2 and ocfs2 share a block device.
NETWORK_FILE_SYSTEMS = frozenset(
    {
        *("9p", "afs", "beegfs", "ceph", "cifs", "gfs2", "glusterfs", "gpfs", "lustre", "ncpfs"),
        *("afpfs", "macfuse", "webdav"),  # macOS's
        *("nfs", "nfs4", "ocfs2", "smb2", "smb3", "smbfs", "virtiofs"),
    }
)
# Need no block device, and are in memory or on other local file systems.
LOCAL_FILE_SYSTEMS = frozenset(
    {
        *("aufs", "devtmpfs", "ecryptfs", "overlay", "ramfs", "rootfs", "shiftfs", "tmpfs", "zfs"),
        *("fuse.bindfs", "fuse.encfs", "fuse.fuse-overlayfs", "fuse.gocryptfs", "fuse.mergerfs"),
    }
)


def check_local_file_system(path: Path, proc: Path = PROC) -> None:
    """Raise StoreError if `path` is on a file system that other hosts can write.

    Locks and syncs are unreliable there, and two hosts would share one host id. Accepts
    everything if the mounts are unreadable, or if the environment in
    which Ray was started on this host allows it.
    """
    if os.environ.get(ALLOW_NETWORK) == "1":
        return
    mount = mount_of(path, proc)
    if mount is not None and not _is_local(mount.kind, proc):
        raise StoreError(
            f"{path} is on a file system that other hosts may write to ({mount.kind} at "
            f"{mount.point}), where locks and syncs cannot be trusted; choose a local disk with "
            "RAYCONS_HOME or start(path=...); or, if its locks and syncs are reliable and each "
            f"host has its own directory, set {ALLOW_NETWORK}=1 on each before Ray starts there"
        )


def _is_local(kind: str, proc: Path) -> bool:
    if kind in NETWORK_FILE_SYSTEMS:
        return False
    if kind in LOCAL_FILE_SYSTEMS:
        return True
    return not (kind.startswith("fuse.") or kind in kinds_without_device(proc))
