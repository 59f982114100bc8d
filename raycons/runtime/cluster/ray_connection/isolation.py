"""The environment of a test, bench or demo, which must not reach the user's Ray or data.

Variables that name an address, a directory or a cluster are left out. Those that say how Ray runs
on this host, such as its token, its certificates and its timeouts, are kept.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

# All others of raycons are left out, so a new variable is safe without an entry.
_KEPT = frozenset({"RAYCONS_ALLOW_NETWORK_FILE_SYSTEM", "RAYCONS_DEBUG", "RAYCONS_REVISION"})
_PLACES_OF_RAY = frozenset(
    {
        "RAY_ADDRESS",
        "RAY_API_SERVER_ADDRESS",
        "RAY_NAMESPACE",
        # With these, a new head would load and change the state of the user's head.
        "RAY_REDIS_ADDRESS",
        "RAY_external_storage_namespace",
        "RAY_gcs_storage",
        "RAY_gcs_storage_path",
        "RAY_STORAGE",
        "RAY_object_spilling_config",
        "RAY_object_spilling_directory",
    }
)


def isolated_environment(home: Path, environment: Mapping[str, str] = os.environ) -> dict[str, str]:
    """`environment` without the user's Ray and archive, and with `home` as the data root.

    >>> isolated_environment(Path("/a"), {"RAYCONS_ARCHIVE": "s3://b", "RAY_USE_TLS": "1"})
    {'RAY_USE_TLS': '1', 'RAYCONS_HOME': '/a'}
    """
    kept = {name: value for name, value in environment.items() if not _is_the_users(name)}
    return kept | {"RAYCONS_HOME": str(home)}


@contextmanager
def isolated(home: Path) -> Iterator[None]:
    """Give this process, and those that it starts meanwhile, the `isolated_environment`."""
    hidden = _remove_the_users()
    os.environ["RAYCONS_HOME"] = str(home)
    try:
        yield
    finally:
        _remove_the_users()
        os.environ.update(hidden)


def _remove_the_users() -> dict[str, str]:
    return {name: os.environ.pop(name) for name in [*os.environ] if _is_the_users(name)}


def _is_the_users(name: str) -> bool:
    return name in _PLACES_OF_RAY or (name.startswith("RAYCONS_") and name not in _KEPT)
