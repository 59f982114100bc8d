"""The content of a source distribution."""

from __future__ import annotations

import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
BESIDE_THE_PACKAGE = {
    "LICENSE",
    "MANIFEST.in",
    "README.md",
    "constraints.txt",
    "pyproject.toml",
    "pytest_raycons.py",
}
MADE = {"PKG-INFO", "setup.cfg", "raycons.egg-info"}  # by setuptools


def test_a_source_distribution_holds_the_package_and_how_to_install_it(tmp_path: Path) -> None:
    pytest.importorskip("setuptools")
    source = tmp_path / "source"
    shutil.copytree(ROOT / "raycons", source / "raycons", ignore=shutil.ignore_patterns("*.pyc"))
    for name in BESIDE_THE_PACKAGE:
        shutil.copy(ROOT / name, source)
    (source / "tests").mkdir()
    (source / "tests" / "test_stray.py").touch()
    build = f"from setuptools.build_meta import build_sdist; build_sdist({str(tmp_path)!r})"
    subprocess.run([sys.executable, "-c", build], cwd=source, check=True, capture_output=True)
    [archive] = tmp_path.glob("*.tar.gz")
    with tarfile.open(archive) as distribution:
        names = [name.partition("/")[2] for name in distribution.getnames()]
    assert {name.partition("/")[0] for name in names} - {""} == {
        "raycons",
        *BESIDE_THE_PACKAGE,
        *MADE,
    }
    assert {"raycons/py.typed", "raycons/runtime-env.yaml"} <= set(names)
