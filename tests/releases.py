"""The released versions of raycons, taken from the history of this clone."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.sandbox import TIMEOUT_S, Sandbox

ROOT = Path(__file__).parent.parent
VERSIONS = {
    "0.1.0": "c3eabead",  # format 4 of commands
    "0.2.0": "2cf2629a",  # format 5
    "0.3.0": "359aaf1f",  # format 6
    "0.4.0": "623ccbae",
    "0.5.0": "7500a4f1",
    "0.6.0": "48d14663",
    "0.7.0": "b9933a3f",
    "0.8.0": "3c44c42e",  # format 7
    "0.9.0": "74c6f30b",  # format 8
    "0.10.0": "bec55322",  # format 9
}
RELEASES = ("514b2f56", *VERSIONS.values())  # the first is an earlier 0.1.0, with format 2
PROMISED = VERSIONS["0.10.0"]  # its programs keep working; of earlier releases, only the data does

# Python 3.11, and raycons 0.10.0, which is the last release for it.
OTHER_PYTHON = ROOT / ".venv-other-python" / "bin" / "python"
OTHER_RELEASE = ROOT / ".venv-other-python" / "release"
needs_other_python = pytest.mark.skipif(
    not OTHER_RELEASE.exists(), reason="`make other-python` installs it"
)


def check_out(commit: str, folder: Path, part: str = "raycons") -> Path:
    """Put this part of `commit` into the new `folder`; skips the test without that commit."""
    if shutil.which("git") is None or not (ROOT / ".git").exists():
        pytest.skip(f"upgrades from {commit} are NOT tested: that needs git, and a clone")
    find = ["git", "cat-file", "-e", f"{commit}^{{commit}}"]
    if subprocess.run(find, cwd=ROOT, capture_output=True, check=False).returncode:
        pytest.skip(
            f"upgrades from {commit} are NOT tested: this clone lacks that commit; "
            "`git fetch --unshallow` gets it"
        )
    archive = subprocess.check_output(["git", "archive", commit, part], cwd=ROOT)
    folder.mkdir()
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
    return folder


def run(release: Path, module: str, *arguments: str, input: bytes = b"") -> str:
    """Run a module of these tests with the package of `release`; returns what it prints."""
    command = [sys.executable, "-m", module, *arguments]
    environment = os.environ | {"PYTHONPATH": f"{release}{os.pathsep}{ROOT}"}
    return subprocess.check_output(command, cwd=release, env=environment, input=input).decode()


def up_with(sandbox: Sandbox, release: Path, *options: str) -> None:
    """`raycons up` on a host on which `release` is installed."""
    installed = sandbox.root / "installed"
    installed.mkdir()
    package = installed / "raycons"
    package.symlink_to(release / "raycons")
    up = [sys.executable, "-m", "raycons.cli", "up", *options]
    paths = str(installed), sandbox.environment.get("PYTHONPATH")
    environment = sandbox.environment | {"PYTHONPATH": os.pathsep.join(filter(None, paths))}
    subprocess.run(up, cwd=installed, env=environment, timeout=TIMEOUT_S * 2, check=True)


def install_present_code(sandbox: Sandbox) -> None:
    """Replace the release under its Ray: members that start from now on run this clone's code.

    That holds only for the cluster of `up_with`. Actors import from the folder of their creator.
    """
    package = sandbox.root / "installed" / "raycons"
    package.unlink()
    package.symlink_to(ROOT / "raycons")
