"""Temporary directories are on a disk, and are removed."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from raycons.lab.bench.harness import scratch, store_folders
from raycons.runtime.cluster.ray_connection.isolation import isolated
from raycons.runtime.store import filesystem
from raycons.runtime.system.disks import Mount

MOUNTS = """\
/dev/sda1 / ext4 rw 0 0
tmpfs /tmp tmpfs rw 0 0
/dev/sdb1 /tmp/disk xfs rw 0 0
"""


@pytest.mark.parametrize(
    ("path", "kind"),
    [("/var/tmp/a", "ext4"), ("/tmp/a", "tmpfs"), ("/tmp/disk/a", "xfs"), ("/tmpfoo", "ext4")],
)
def test_the_longest_mount_point_decides(path: str, kind: str, tmp_path: Path) -> None:
    (tmp_path / "mounts").write_text(MOUNTS)
    assert scratch.file_system(Path(path), tmp_path) == kind


def test_memory_is_avoided_where_there_is_a_disk(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    disk = tmp_path / "disk"
    memory = tmp_path / "memory"
    disk.mkdir()
    memory.mkdir()
    monkeypatch.setattr(scratch.tempfile, "gettempdir", lambda: str(memory))
    monkeypatch.setattr(scratch, "CANDIDATES", (disk,))
    monkeypatch.setattr(
        scratch, "file_system", lambda path: "tmpfs" if path == memory.resolve() else "ext4"
    )
    assert scratch.scratch_root() == disk
    monkeypatch.setattr(scratch, "file_system", lambda path: "tmpfs")
    assert scratch.scratch_root() == memory


def test_the_directory_is_removed_with_its_content() -> None:
    with scratch.scratch_directory("test") as path:
        (path / "file").write_bytes(b"x")
    assert not path.exists()


@pytest.fixture
def disks(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """A folder whose subfolders count as separate disks."""
    (tmp_path / "tmp").mkdir()
    for module in (scratch, store_folders):
        monkeypatch.setattr(module, "scratch_root", lambda: tmp_path / "tmp")
    monkeypatch.setattr(scratch, "mount_of", lambda path: path.relative_to(tmp_path).parts[0])
    monkeypatch.setattr("platformdirs.user_data_dir", lambda _: tmp_path / "home")
    for name in ("RAYCONS_HOME", "TMPDIR"):
        monkeypatch.delenv(name, raising=False)
    return tmp_path


@pytest.mark.parametrize(
    ("variables", "disk"),
    [
        ({}, "home"),
        ({"TMPDIR": "tmp"}, "tmp"),
        ({"RAYCONS_HOME": "data", "TMPDIR": "tmp"}, "data"),
        ({"RAYCONS_HOME": "file/data"}, "tmp"),
    ],
)
def test_stores_are_on_the_disk_of_a_real_cluster(
    variables: dict[str, str], disk: str, disks: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (disks / "file").touch()
    for name, folder in variables.items():
        monkeypatch.setenv(name, str(disks / folder))
    with scratch.scratch_directory("home") as home, isolated(home):  # as in a command
        assert home.parent == scratch.store_root() == disks / disk
    assert not list((disks / disk).iterdir())


@pytest.mark.usefixtures("disks")
def test_virtual_hosts_share_no_folder() -> None:
    with scratch.scratch_directory("hosts") as root, isolated(root / "host-1"):
        assert scratch.store_root() == root / "host-1"


def test_a_home_on_the_network_is_avoided(disks: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(filesystem, "mount_of", lambda path, proc: Mount(path, "nfs4"))
    assert scratch.store_root() == disks / "tmp"


@pytest.mark.parametrize("disk", ["data", "tmp"])
def test_a_node_uses_its_own_disk(disk: str, disks: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def on_two_nodes(function: Any, arguments: Any) -> None:
        with isolated(disks / disk):
            for node in ("first", "second"):
                function(*arguments, node)

    async def write() -> None:
        async with store_folders.store_folder("test") as path:
            (path / "log").touch()
            assert (disks / disk / path.name / "log").exists()

    monkeypatch.setattr("ray.is_initialized", lambda: True)
    monkeypatch.setattr(store_folders, "started_ray_here", lambda: False)
    monkeypatch.setattr(store_folders, "uses_ray_client", lambda: False)
    monkeypatch.setattr(store_folders, "on_every_node", on_two_nodes)
    asyncio.run(write())
    assert not list(disks.glob("*/*"))
