"""Keeps the tests from the developer's Ray, data, clouds and databases."""

import os
import shutil
import tempfile
from collections.abc import Mapping
from pathlib import Path

import pytest

# More than `raycons.runtime.cluster.ray_connection.isolation` hides: the tests expect all defaults.
_HIDDEN = (
    "AWS_", "AZURE_", "CLOUDSDK_", "ETCD", "GOOGLE_", "KUBE", "MINIO_", "PATRONI_", "PG", "RAY_",
    "RAYCONS_", "SLURM_", "XDG_",
)  # fmt: skip
_ROOT = pytest.StashKey[Path]()


def new_home() -> Path:
    """A temporary home directory."""
    # Short: the paths of Ray's sockets lie in it, and may have at most 107 characters.
    home = Path(tempfile.mkdtemp(prefix="rc-", dir="/tmp"))
    # Without this file, Ray queries the clouds' metadata services, even with usage stats disabled.
    (home / "ray_bootstrap_config.yaml").write_text("{}")
    return home


def suite_environment(root: Path, given: Mapping[str, str]) -> dict[str, str]:
    """`given` with `root` as the home, and as the place in which Ray looks for a running head."""
    home = Path(given.get("HOME", "/"))
    # Some tests install packages, or read this clone's history.
    tools = {
        "GIT_CONFIG_GLOBAL": home / ".gitconfig",
        "PIP_CACHE_DIR": Path(given.get("XDG_CACHE_HOME", home / ".cache")) / "pip",
        "PIP_CONFIG_FILE": Path(given.get("XDG_CONFIG_HOME", home / ".config")) / "pip/pip.conf",
    }
    return {
        **{name: str(path) for name, path in tools.items() if path.exists()},
        **{name: value for name, value in given.items() if not name.startswith(_HIDDEN)},
        "AWS_EC2_METADATA_DISABLED": "true",
        "HOME": str(root),  # and with it the default data root
        "RAY_TMPDIR": str(root),
        "RAY_USAGE_STATS_ENABLED": "0",
    }


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Before `conftest` imports Ray, which reads some of its variables at once."""
    isolate(early_config)


def isolate(config: pytest.Config) -> None:
    """Give this process the environment of the suite."""
    config.stash[_ROOT] = root = new_home()
    config.add_cleanup(lambda: _remove_root(config))
    environment = suite_environment(root, os.environ)
    os.environ.clear()
    os.environ.update(environment)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup() -> None:
    """A member that an earlier test ran in this process has narrowed the umask."""
    os.umask(0o022)


@pytest.hookimpl(trylast=True)  # after the fixtures have ended
def pytest_sessionfinish(session: pytest.Session) -> None:
    if session.testsfailed and (session.config.stash[_ROOT] / "ray").exists():
        del session.config.stash[_ROOT]  # the logs of the shared Ray stay


def _remove_root(config: pytest.Config) -> None:
    if _ROOT in config.stash:
        shutil.rmtree(config.stash[_ROOT], ignore_errors=True)
