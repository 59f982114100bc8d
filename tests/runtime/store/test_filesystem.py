"""Stores are refused on file systems that other hosts can write."""

from pathlib import Path

import pytest

from raycons.errors import StoreError
from raycons.runtime.store.filesystem import check_local_file_system

# As Linux 6.1 has them, with the modules of some others loaded.
FILESYSTEMS = """\
nodev\tsysfs
nodev\ttmpfs
nodev\tproc
\text4
\tfuseblk
nodev\tfuse
nodev\toverlay
\txfs
\tbtrfs
nodev\tzfs
nodev\tvirtiofs
nodev\twekafs
nodev\tpvfs2
nodev\tnfs4
\tocfs2
nodev\tvboxsf
"""


@pytest.fixture
def proc(tmp_path: Path) -> Path:
    proc = tmp_path / "proc"
    proc.mkdir()
    (proc / "filesystems").write_text(FILESYSTEMS)
    return proc


@pytest.mark.parametrize(
    ("source", "kind"),
    [
        ("/dev/nvme0n1p1", "ext4"),
        ("/dev/mapper/data", "xfs"),
        ("/dev/sdb[/home]", "btrfs"),  # a subvolume
        ("tank/data", "zfs"),
        ("overlay", "overlay"),
        ("fuse-overlayfs", "fuse.fuse-overlayfs"),  # a container without root
        ("tmpfs", "tmpfs"),
        ("/dev/sdc1", "fuseblk"),
        ("/dev/sdd1", "bcachefs"),  # Linux does not list it: nothing says that it is remote
    ],
)
def test_local_file_systems_are_taken(proc: Path, source: str, kind: str) -> None:
    (proc / "mounts").write_text(f"/dev/sda1 / ext4 rw 0 0\n{source} /data {kind} rw 0 0\n")
    check_local_file_system(Path("/data/raycons"), proc)


@pytest.mark.parametrize(
    ("source", "kind"),
    [
        ("JuiceFS:jobs", "fuse.juicefs"),
        ("shared", "virtiofs"),
        ("backend/default", "wekafs"),
        ("blobfuse2", "fuse.blobfuse2"),
        ("tcp://server:3334/orangefs", "pvfs2"),  # OrangeFS, as it is mounted
        ("server:/export", "nfs4"),
        ("bucket", "fuse"),
        ("/dev/sdb", "ocfs2"),  # several machines mount the same disk
        ("home", "vboxsf"),
        ("share", "9p"),  # Linux does not list it here
    ],
)
def test_file_systems_of_other_machines_are_refused(proc: Path, source: str, kind: str) -> None:
    (proc / "mounts").write_text(f"/dev/sda1 / ext4 rw 0 0\n{source} /data {kind} rw 0 0\n")
    with pytest.raises(StoreError, match=f"{kind} at /data.*RAYCONS_HOME"):
        check_local_file_system(Path("/data/raycons"), proc)


def test_the_innermost_mount_counts_and_the_environment_vouches(
    tmp_path: Path, proc: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shared = tmp_path / "my share"
    (shared / "local").mkdir(parents=True)
    escaped = str(shared).replace(" ", "\\040")
    (proc / "mounts").write_text(
        "/dev/sda1 / ext4 rw 0 0\n"
        f"systemd-1 {escaped} autofs rw 0 0\n"
        f"server:/export {escaped} nfs4 rw 0 0\n"
        f"/dev/sdb1 {escaped}/local xfs rw 0 0\n"
        "broken line\n"
    )
    check_local_file_system(tmp_path, proc)
    check_local_file_system(shared / "local", proc)
    check_local_file_system(tmp_path / "my share2", proc)
    with pytest.raises(StoreError, match=r"nfs4 at .*my share"):
        check_local_file_system(shared, proc)
    with pytest.raises(StoreError, match="nfs4"):
        check_local_file_system(shared / "not" / "yet" / "there", proc)
    check_local_file_system(shared, tmp_path / "no-such-directory")
    monkeypatch.setenv("RAYCONS_ALLOW_NETWORK_FILE_SYSTEM", "0")
    with pytest.raises(StoreError, match="RAYCONS_ALLOW_NETWORK_FILE_SYSTEM=1"):
        check_local_file_system(shared, proc)
    monkeypatch.setenv("RAYCONS_ALLOW_NETWORK_FILE_SYSTEM", "1")
    check_local_file_system(shared, proc)
