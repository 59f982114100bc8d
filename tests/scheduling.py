"""Deals the tests out to the workers of `pytest -n auto`.

By default, there is one worker for each core. Tests with processes often wait, so `make test-rest`
asks for more. Tests that share a fixture of their file or folder go to one worker together, which
sets it up once.
"""

import json
import os
from functools import cached_property
from pathlib import Path
from typing import Any

import pytest
from xdist.scheduler import LoadScopeScheduling

from raycons.runtime.system.own import cores
from tests.kinds import kind

# So many processes may a long test start that only computes.
JOBS = max(1, cores() // int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1")))
WORKER_BYTES = 3 * 2**30  # for a worker with two Rays and their members


def group(item: pytest.Item) -> str:
    """Tests of the same group run in one worker, one after the other."""
    file = item.nodeid.partition("::")[0]
    definitions = item._fixtureinfo.name2fixturedefs.values()
    scopes = {definition.scope for overridden in definitions for definition in overridden}
    if "package" in scopes:
        return f"{kind(item)} {os.path.dirname(file)}"
    if "module" in scopes or "class" in scopes or kind(item) == "pure":
        return f"{kind(item)} {file}"
    return item.nodeid


class Groups(LoadScopeScheduling):
    """Gives the next group to each worker that runs out of tests."""

    @cached_property
    def _groups(self) -> dict[str, str]:
        return json.loads(_groups_file(self.config).read_text())

    def _split_scope(self, nodeid: str) -> str:
        return self._groups[nodeid]


def _groups_file(config: pytest.Config) -> Path:
    """Only workers collect, and xdist passes on no more than the ids of the tests."""
    return config._tmp_path_factory.getbasetemp() / "groups.json"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--workers-per-core", type=float, default=1.0, help="for -n auto")


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int | None:
    if "PYTEST_XDIST_AUTO_NUM_WORKERS" in os.environ:
        return None  # xdist reads it
    memory_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    wanted = int(cores() * config.getoption("workers_per_core"))
    return max(1, min(wanted, memory_bytes // WORKER_BYTES))


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    node.workerinput["groups"] = str(_groups_file(node.config))


@pytest.hookimpl(tryfirst=True)  # before the worker reports its collection
def pytest_collection_finish(session: pytest.Session) -> None:
    given = getattr(session.config, "workerinput", {})
    if given.get("workerid") == "gw0":
        groups = {item.nodeid: group(item) for item in session.items}
        Path(given["groups"]).write_text(json.dumps(groups))


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> Groups:
    config.option.loadscopereorder = False  # keep the order of the kinds
    return Groups(config, log)
