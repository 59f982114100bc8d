"""Checks that a member has the same installed package as the program, if it cannot get a copy."""

import sys
from contextlib import suppress
from hashlib import blake2b
from importlib.util import find_spec
from pathlib import Path

_imported: dict[str, str] = {}  # a package's digest when this process began to use it


class PackageMismatch(ImportError):
    """This process has another release of the class's package than the program had."""


def files_digest(package: str) -> str:
    """A digest of the package's source files as they are now; "" if it is not installed.

    Compiled files differ between platforms, so the names of its distributions stand for them.
    """
    spec = None
    with suppress(ImportError, ValueError):
        spec = find_spec(package)
    if spec is None:
        return ""
    digest = blake2b(digest_size=8)
    for root in map(Path, spec.submodule_search_locations or [spec.origin or ""]):
        for file in (
            sorted(root.rglob("*.py")) if root.is_dir() else [root] * (root.suffix == ".py")
        ):
            digest.update(bytes(file.relative_to(root.parent)) + file.read_bytes())
        for record in sorted(root.parent.glob(f"{package}-*.dist-info")):
            digest.update(record.name.encode())
    return digest.hexdigest()


def member_digest(package: str) -> str:
    """As `files_digest`, but of the release that this process has imported, if it has."""
    if package not in _imported or package not in sys.modules:
        _imported[package] = files_digest(package)
    return _imported[package]


def check_package(package: str, digest: str) -> None:
    """Raise PackageMismatch unless this process has the release with this digest."""
    if digest and member_digest(package) != digest:
        raise PackageMismatch(
            f"the code was stored with another release of the package {package} than this host has"
        )
