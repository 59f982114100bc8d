"""Finds the programs and libraries of peers, or says how to install them."""

import functools
import importlib.metadata
import re
import shutil
import subprocess

from raycons.lab.bench.suite.plan import NotInstalled

VERSION = re.compile(r"\d+(\.\d+)+")
VERSION_TIMEOUT_S = 10.0


def find_program(name: str, package: str) -> str:
    """The path of a program. Raises NotInstalled if it is not on the PATH."""
    path = shutil.which(name)
    if path is None:
        raise NotInstalled(
            f"{name} is not on the PATH; on Debian and Ubuntu: apt-get install {package}"
        )
    return path


def version(name: str, package: str) -> str:
    """The version that a program prints; "" if it prints none. Raises as `find_program`."""
    return _version(find_program(name, package))


@functools.cache
def _version(path: str) -> str:
    told = subprocess.run(
        [path, "--version"],
        capture_output=True,
        text=True,
        timeout=VERSION_TIMEOUT_S,
        check=False,
    )
    found = VERSION.search(told.stdout)
    return found[0] if found else ""


def library_version(name: str) -> str:
    """The version of a Python package. Raises NotInstalled if it cannot be imported."""
    try:
        return importlib.metadata.version(name)
    except importlib.metadata.PackageNotFoundError:
        raise NotInstalled(
            f"the Python package {name} is missing; pip install 'raycons[peers]'"
        ) from None
