"""The errors of `raycons bench suite`."""

import pytest

from raycons.lab.bench.suite.environment import describe_environment
from raycons.lab.bench.suite.profiles import plan_of
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.runner import begin_suite
from tests.cli.sandbox import Sandbox


@pytest.mark.long
def test_a_suite_that_cannot_begin_says_what_to_do(
    sandbox: Sandbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAYCONS_HOME", sandbox.environment["RAYCONS_HOME"])  # the same disk
    out = sandbox.root / "out"
    lonely = sandbox.run("bench", "suite", "--ray", "127.0.0.1:1", "--out", str(out))
    assert lonely.returncode == 1
    assert b"raycons: Ray is not responding at RAY_ADDRESS=127.0.0.1:1" in lonely.stderr
    assert not out.exists()

    begin_suite(ResultStore(out), plan_of("quick"), describe_environment())
    other = sandbox.run("bench", "suite", "--profile", "full", "--out", str(out))
    assert other.returncode == 2
    assert b"holds a suite with the profile 'quick', not 'full'" in other.stderr

    with ResultStore(out).lock():
        second = sandbox.run("bench", "suite", "--out", str(out))
    assert second.returncode == 2
    assert b"another run is writing to" in second.stderr
    assert b"Traceback" not in lonely.stderr + other.stderr + second.stderr
