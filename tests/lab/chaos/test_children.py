"""The programs of a chaos run: one whose Ray gives up its start is started again."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from raycons.errors import ClusterError
from raycons.lab.chaos.transactions.children import RAY_RETRIES, ChildProcess

LATE = "cannot connect to Ray: The current node timed out during startup"
PROGRAM = """
import sys
from multiprocessing.connection import Connection

run = Connection(int(sys.argv[1]))
failures, _ = run.recv(), run.recv()
if failure := failures.read_text():
    first, _, rest = failure.partition("\\n")
    failures.write_text(rest)
    sys.exit(first)
run.send("started")
"""


@pytest.fixture
def program(tmp_path: Path) -> Iterator[ChildProcess]:
    """Fails once with each line of the file `failures`."""
    (tmp_path / "program.py").write_text(PROGRAM)
    environment = os.environ | {"PYTHONPATH": str(tmp_path)}
    child = ChildProcess("program", tmp_path / "failures", tmp_path / "log", environment)
    yield child
    child.kill()


@pytest.mark.usefixtures("processes")
def test_a_late_ray_is_started_again(program: ChildProcess, tmp_path: Path) -> None:
    (tmp_path / "failures").write_text(f"{LATE}\n" * RAY_RETRIES)
    assert program.start_with_ray("?") == "started"


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("failures", [[LATE] * (RAY_RETRIES + 1), ["the archive is damaged"]])
def test_other_failures_and_too_many_end_the_run(
    program: ChildProcess, tmp_path: Path, failures: list[str]
) -> None:
    (tmp_path / "failures").write_text("\n".join(failures))
    with pytest.raises(ClusterError, match=failures[-1]):
        program.start_with_ray("?")
