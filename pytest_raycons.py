"""The plugin for pytest: the fixture `raycons_cluster` gives each test an empty cluster.

It also shows the whole counterexample when `assert check(...)` fails.

pytest imports this module in every project whose environment has raycons. So it stands outside the
package, and imports raycons only when a test asks for the fixture.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from raycons import Cluster
    from raycons.features.api.testing import TemporaryCluster


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the setting `raycons_name`."""
    parser.addini("raycons_name", "the name of the fixture raycons_cluster", default="default")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(call: pytest.CallInfo[None]) -> None:
    """Show the result of a failed check, which pytest would squeeze into part of one line."""
    result = getattr(sys.modules.get("raycons.lab.checking.result"), "last_failure", None)
    if result is None or call.excinfo is None or call.excinfo.type is not AssertionError:
        return
    error, start = call.excinfo.value, result._summary().partition("\n")[0][:80]
    message, found, _ = str(error).partition(f"assert {start}")
    if found:
        error.args = (f"{'' if message.startswith(start) else message}{result}",)


@pytest.fixture(scope="session")
def _raycons_temporary(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[TemporaryCluster]:
    from raycons.features.api.testing import TemporaryCluster
    from raycons.runtime.cluster.ray_connection.isolation import isolated

    with isolated(tmp_path_factory.mktemp("raycons")):
        temporary = TemporaryCluster(pytestconfig.getini("raycons_name"))
        yield temporary
        temporary.close()


@pytest.fixture
def raycons_cluster(_raycons_temporary: TemporaryCluster) -> Iterator[Cluster]:
    """An empty raycons cluster with one member, in memory.

    Its data, locks, schedules, maps and durable actors end with the test.
    """
    cluster = _raycons_temporary.connect()
    with pytest.MonkeyPatch.context() as patch:
        # Otherwise a child process would join the Ray of the developer's `ray start`.
        if address := _raycons_temporary.ray_address:
            patch.setenv("RAY_ADDRESS", address)
        yield cluster
    _raycons_temporary.reset()
