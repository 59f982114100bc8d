"""Each kind of case of the full profile runs inside a real Ray job."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raycons.lab.bench.suite.records import ResultStore
from tests.cli import full_profile
from tests.cli.sandbox import Sandbox
from tests.cli.test_ray_jobs import JOB_S, PORTS, START_S, TOKEN, free_port, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

FAMILIES = ("throughput", "rate", "mix", "election", "failover", "growth", "watch", "map", "peer")


@pytest.fixture(scope="module")
def head(processes: None) -> Iterator[tuple[Sandbox, str]]:
    """A Ray with one node, and the address of its dashboard."""
    sandbox, port = Sandbox(), free_port()
    sandbox.environment |= {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": TOKEN}
    command = ["ray", "start", "--head", "--block", "--disable-usage-stats"]
    command += [f"--port={free_port()}", f"--dashboard-port={port}"]
    command += [f"--{name}-port={free_port()}" for name in (*PORTS, "ray-client-server")]
    log = sandbox.root / "head.log"
    with log.open("wb") as output:
        node = subprocess.Popen(
            command, stdout=output, stderr=output, env=sandbox.environment, start_new_session=True
        )
    try:
        wait(lambda: "Ray runtime started" in log.read_text() or node.poll() is not None, START_S)
        assert node.poll() is None, log.read_text()
        yield sandbox, f"http://127.0.0.1:{port}"
    finally:
        os.killpg(node.pid, signal.SIGKILL)
        node.wait()
        sandbox.close()


@pytest.mark.parametrize("family", FAMILIES)
def test_a_job_measures_each_kind(family: str, head: tuple[Sandbox, str], tmp_path: Path) -> None:
    sandbox, address = head
    planned = full_profile.one_of_each_kind().by_family
    assert {*planned} == {*FAMILIES}
    submit = ["ray", "job", "submit", "--address", address, "--submission-id", family, "--"]
    program = [sys.executable, "-P", full_profile.__file__, "--only", family]
    subprocess.run([*submit, *program], env=sandbox.environment, timeout=JOB_S, check=True)
    sandbox.json("bench", "submit", "--address", address, "--job", family, "--out", str(tmp_path))

    results = {one.case.name: one for one in ResultStore(tmp_path).results()}
    assert results.keys() == planned[family].keys()
    for name, result in results.items():
        # A peer may not be installed, and a job never kills a node of its own Ray.
        may_be_absent = not result.case.subject.startswith("raycons") or name == "election-node"
        assert result.rounds or (result.absent and may_be_absent), f"{name}: {result.problem}"
    disk = sandbox.root / "data"
    assert str(disk) in (tmp_path / "report.html").read_text()
    assert not list(disk.glob("raycons-*"))
