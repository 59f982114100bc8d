"""The description of the host and the software in a suite's results."""

import platform
import subprocess
from pathlib import Path

import pytest

from raycons.lab.bench.suite.environment import (
    REVISION,
    describe_environment,
    measure_sync_ms,
    revision,
)
from raycons.runtime.system.own import processor


@pytest.mark.usefixtures("processes")
def test_this_machine_is_described() -> None:
    seen = describe_environment()
    assert seen.cores >= 1
    assert seen.memory_bytes > 2**28
    assert 0 < seen.sync_ms < 10_000
    assert all((seen.host, seen.processor, seen.kernel, seen.disk, seen.python, seen.ray))


def test_a_sync_writes_whole_blocks(tmp_path: Path) -> None:
    assert measure_sync_ms(tmp_path / "blocks", syncs=3) > 0
    assert (tmp_path / "blocks").stat().st_size == 3 * 4096


def test_the_processor_is_named(tmp_path: Path) -> None:
    (tmp_path / "cpuinfo").write_text("processor\t: 0\nmodel name\t: Some CPU @ 2 GHz\n")
    assert processor(tmp_path / "cpuinfo") == "Some CPU @ 2 GHz"
    assert processor(tmp_path / "absent") == platform.machine()


@pytest.mark.usefixtures("processes")
def test_the_revision_is_that_of_the_checkout_that_tracks_the_package(tmp_path: Path) -> None:
    def git(*arguments: str) -> str:
        identity = ("-c", "user.name=a", "-c", "user.email=a@b.c")
        return subprocess.check_output(
            ["git", "-C", str(tmp_path), *identity, *arguments], text=True
        ).strip()

    package = tmp_path / "package"
    package.mkdir()
    (package / "__init__.py").write_text("")
    assert revision(package) == "unknown"  # no checkout
    git("init", "--quiet")
    assert revision(package) == "unknown"  # copied into another's
    git("add", ".")
    git("commit", "--quiet", "--message=One")
    assert revision(package) == git("rev-parse", "HEAD")
    seen = set()
    for value in ("True", "False"):
        (package / "__init__.py").write_text(f"changed = {value}\n")
        seen.add(revision(package))
        assert revision(package).startswith(git("rev-parse", "HEAD") + "-dirty-")
    assert len(seen) == 2


@pytest.mark.usefixtures("processes")
def test_a_copy_reports_the_given_revision_and_an_installed_package_its_version(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    package = tmp_path / "raycons"
    monkeypatch.setenv(REVISION, "0a1b2c3")
    assert revision(package) == "0a1b2c3"
    (tmp_path / "raycons-1.dist-info").mkdir()
    (tmp_path / "raycons-1.dist-info" / "METADATA").write_text("Name: raycons\nVersion: 1\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert revision(package) == ""
