"""The runtime environment of Ray jobs on hosts that have only Ray."""

import json
import tomllib
from pathlib import Path

import pytest
from click.testing import CliRunner

import raycons
from raycons.cli.runtime_env import command
from raycons.lab.bench.suite import bare_hosts

ROOT = Path(__file__).parents[3]
BROUGHT_BY_RAY = {"ray", "click"}


def test_a_job_gets_every_package_that_raycons_needs() -> None:
    needed = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    assert bare_hosts.runtime_env()["pip"] == [
        package for package in needed if package.partition(">")[0] not in BROUGHT_BY_RAY
    ]


def test_a_users_job_gets_raycons_as_it_is_here() -> None:
    printed = CliRunner().invoke(command).stdout
    assert "\n" not in printed.strip()
    environment = json.loads(printed)
    assert environment["py_modules"] == [str(Path(raycons.__file__).parent)]
    *needed, pandas = environment["pip"]
    assert needed == bare_hosts.runtime_env()["pip"]
    assert pandas.startswith("pandas") and f'"{pandas}"' in (ROOT / "pyproject.toml").read_text()


def test_only_a_job_without_packages_is_bare(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(bare_hosts.JOB_CONFIG_VARIABLE, raising=False)
    monkeypatch.setattr(bare_hosts, "runtime_env", lambda: {"pip": ["no-such-package>=1"]})
    assert not bare_hosts.in_bare_job()
    monkeypatch.setenv(bare_hosts.JOB_CONFIG_VARIABLE, "{}")
    assert bare_hosts.in_bare_job()
    monkeypatch.setattr(bare_hosts, "runtime_env", lambda: {"pip": ["msgspec>=0.19", "caio>=0; x"]})
    assert not bare_hosts.in_bare_job()


def test_a_job_whose_python_has_no_ray_says_what_to_do(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(bare_hosts.JOB_CONFIG_VARIABLE, "{}")
    monkeypatch.setattr(bare_hosts, "find_spec", lambda name: None)
    with pytest.raises(SystemExit, match="put that first on the PATH of `ray start`"):
        bare_hosts.in_bare_job()
