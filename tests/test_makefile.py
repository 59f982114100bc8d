"""The Makefile finds the project's Python, or explains how to get it."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.usefixtures("processes")

ROOT = Path(__file__).parents[1]
VERSION = (ROOT / ".python-version").read_text().strip()
NEWER = f'exec "{sys.executable}" -c "import sys; sys.version_info = (3, 99); $2"'
FAILING_SHIM = "echo 'pyenv: command not found' >&2; exit 127"


def script(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A clone, and a PATH with a newer Python and a shim that fails."""
    for name in ("Makefile", ".python-version", "pyproject.toml", "constraints.txt"):
        shutil.copy(ROOT / name, tmp_path)
    script(tmp_path / "first" / "python3", NEWER)
    script(tmp_path / "first" / f"python{VERSION}", FAILING_SHIM)
    for tool in ("make", "cat", "date"):
        script(tmp_path / "first" / tool, f'exec "{shutil.which(tool)}" "$@"')
    return tmp_path


def make(clone: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    variables = {"PATH": f"{clone}/first:{clone}/second folder"}
    return subprocess.run(
        ["make", *arguments], cwd=clone, env=variables, capture_output=True, text=True, check=False
    )


@pytest.mark.parametrize("options", [(), ("PYTHON=python3",)])
def test_the_demo_says_why_it_needs_its_python_and_how_to_get_it(
    clone: Path, options: tuple[str, ...]
) -> None:
    done = make(clone, "demo", *options)
    assert done.returncode != 0 and not (clone / ".venv").exists()
    assert f"needs Python {VERSION}, the newest for which Ray has packages" in done.stderr
    assert f"uv python install {VERSION}" in done.stderr


def test_a_python_behind_a_failing_shim_is_found(clone: Path) -> None:
    python = clone / "second folder" / f"python{VERSION}"
    script(python, f'exec "{sys.executable}" "$@"')
    assert make(clone, "check-python").returncode == 0
    assert f'"{python}" -m venv .venv' in make(clone, "--dry-run", "demo").stdout


@pytest.mark.parametrize("python", [NEWER, FAILING_SHIM], ids=["another version", "broken"])
def test_an_environment_of_another_python_is_neither_used_nor_deleted(
    clone: Path, python: str
) -> None:
    script(clone / ".venv" / "bin" / "python", python)
    for name in ("pyvenv.cfg", ".raycons-runtime"):
        (clone / ".venv" / name).touch()
    done = make(clone, "demo")
    assert done.returncode != 0 and "make clean" in done.stderr
    assert (clone / ".venv" / "pyvenv.cfg").exists()
