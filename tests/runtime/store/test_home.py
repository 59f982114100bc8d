"""RAYCONS_HOME and path=: the directories that they mean, also for data of earlier releases."""

from pathlib import Path

import pytest

from raycons.cli import local_ray
from raycons.errors import BadArgument, ClusterError
from raycons.runtime.store.host import absolute_root, default_root, host_id


@pytest.fixture
def home(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """The user's home; the program works in a directory below it."""
    work = tmp_path / "home" / "work"
    work.mkdir(parents=True)
    monkeypatch.chdir(work)
    monkeypatch.setenv("HOME", str(work.parent))
    return work.parent


def test_a_tilde_is_the_users_home(monkeypatch: pytest.MonkeyPatch, home: Path) -> None:
    monkeypatch.setenv("RAYCONS_HOME", "~/data")
    assert default_root() == home / "data"
    assert absolute_root("~/data") == str(home / "data")
    assert absolute_root("data") == str(home / "work" / "data")


def test_data_below_a_directory_named_tilde_is_found(
    monkeypatch: pytest.MonkeyPatch, home: Path
) -> None:
    monkeypatch.setenv("RAYCONS_HOME", "~/data")
    former = home / "work" / "~" / "data"
    host_id(former)
    assert default_root() == former
    assert absolute_root("~/data") == str(former)


def test_a_relative_home_is_refused_but_where_it_holds_data(
    monkeypatch: pytest.MonkeyPatch, home: Path
) -> None:
    monkeypatch.setenv("RAYCONS_HOME", "data")
    with pytest.raises(BadArgument, match=f"use an absolute path, such as {home}/work/data"):
        default_root()
    host_id(home / "work" / "data")
    assert default_root() == home / "work" / "data"


def test_a_home_that_cannot_be_written_is_named(home: Path) -> None:
    (home / "file").touch()
    with pytest.raises(ClusterError, match=f"{home}/file/data .* set RAYCONS_HOME to"):
        local_ray.writable_data_root(home / "file" / "data")
