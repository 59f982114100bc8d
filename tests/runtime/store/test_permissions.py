"""Other users of a host cannot read the data; those who share a data root keep their clusters."""

import contextlib
import os
import shutil
import stat
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raycons.runtime.cluster.markers import ClusterMarker, read_marker, write_marker
from raycons.runtime.store import directory
from raycons.runtime.store.free_space import run_exclusively
from raycons.verify import Recorder

UUID = "6b3c0c3e-0000-4000-8000-000000000000"
SOMEBODY = 65534  # another user


@pytest.fixture
def root(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A data root that every user can reach; the process lets others read its new files."""
    before = os.umask(0o022)
    made = Path(tempfile.mkdtemp())
    made.chmod(0o755)
    monkeypatch.setenv("RAYCONS_HOME", str(made / "data"))
    yield made / "data"
    os.umask(before)
    shutil.rmtree(made)


def create(root: Path, name: str = "prod") -> None:
    directory.create(root, cluster_name=name, cluster_id=UUID, replica=1, settings=b"{}")
    assert write_marker(ClusterMarker(name=name, uuid=UUID)) == ""


def readable(root: Path) -> list[str]:
    """What others have a right to, except for RocksDB's files: the umask of members closes them."""
    return [
        str(path.relative_to(root.parent))
        for path in (root, *root.rglob("*"))
        if stat.S_IMODE(path.stat().st_mode) & 0o077
        and not (path.is_file() and path.parent.name == directory.DATABASE)
    ]


@contextlib.contextmanager
def another_user() -> Iterator[None]:
    if os.geteuid() != 0:
        pytest.skip("only root can act as another user")
    os.seteuid(SOMEBODY)
    try:
        yield
    finally:
        os.seteuid(0)


def test_only_its_user_can_read_a_new_root(root: Path) -> None:
    create(root)
    directory.open(root, "prod", 1).close()
    run_exclusively(root, lambda: None)
    assert readable(root) == []


@pytest.mark.slow
def test_the_next_start_closes_what_earlier_releases_left_readable(root: Path) -> None:
    create(root)
    for path in (root, *root.rglob("*")):
        path.chmod(0o755 if path.is_dir() else 0o644)
    directory.open(root, "prod", 1).close()
    assert readable(root) == []
    assert not any(path.stat().st_mode & 0o077 for path in root.rglob("*"))


def test_a_host_without_a_store_closes_its_marker(root: Path) -> None:
    marker = ClusterMarker(name="prod", uuid=UUID)
    write_marker(marker)
    for path in (root / "prod", root):
        path.chmod(0o755)
    write_marker(marker)
    assert readable(root) == []


@pytest.mark.slow
def test_a_root_with_recordings_of_a_synod_is_closed(root: Path) -> None:
    create(root)
    (root / "decree" / "recordings").mkdir(parents=True)
    root.chmod(0o755)
    directory.open(root, "prod", 1).close()
    assert root.stat().st_mode & 0o077 == 0


@pytest.mark.slow
@pytest.mark.parametrize("other", ["notes.txt", "www/index.html"])
def test_a_root_with_other_things_in_it_stays_open(root: Path, other: str) -> None:
    (root / other).parent.mkdir(parents=True)
    (root / other).touch()
    create(root)
    directory.open(root, "prod", 1).close()
    left = {"data", f"data/{other}", *(["data/www"] if "/" in other else [])}
    assert set(readable(root)) == left


@pytest.mark.slow
def test_users_who_share_a_root_have_clusters_of_their_own(root: Path) -> None:
    create(root)
    root.chmod(0o1777)
    directory.open(root, "prod", 1).close()
    run_exclusively(root, lambda: None)
    ours = directory.host_id(root)
    with another_user():
        assert directory.host_id(root) == ours
        taken = read_marker("prod")
        assert taken is not None
        assert "another user's cluster" in taken.problem
        create(root, "theirs")
        directory.open(root, "theirs", 1).close()
        run_exclusively(root, lambda: None)
        with pytest.raises(PermissionError):
            (root / "prod" / "cluster.json").read_bytes()
    assert set(readable(root)) == {"data", "data/host-id", "data/.reclaiming"}


def test_a_recorded_history_is_for_its_user(root: Path) -> None:
    root.mkdir(0o700)
    Recorder(root / "history.jsonl").close()
    assert readable(root) == []
