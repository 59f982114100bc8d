"""What a user of a Mac does first, with /proc and Linux's own calls out of our code's reach."""

import contextlib
import json
import os
import re
import resource
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from raycons.runtime.system import processes
from tests.cli.sandbox import TIMEOUT_S
from tests.docs.first_job import Job, blocks
from tests.runtime.system.mac import Mac
from tests.waiting import eventually


@pytest.fixture
def mac() -> Iterator[Mac]:
    with contextlib.closing(Mac()) as made:
        yield made
        assert not made.noted("refused")


def python(mac: Mac, program: str) -> subprocess.CompletedProcess[str]:
    (mac.root / "program.py").write_text(program)
    return subprocess.run(
        [sys.executable, str(mac.root / "program.py")],
        env=mac.environment,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )


@pytest.mark.usefixtures("processes")
def test_the_job_of_the_tutorial_runs_and_its_log_reaches_the_disk(mac: Mac) -> None:
    source, _ = blocks("docs/job-tutorial.md", "python")
    assert "4000 rows are in words/" in Job(source, mac.root, mac.environment).run()
    logs = re.findall(r"/replica-(\d)/db/wal/", "\n".join(mac.noted("full sync of")))
    assert {*logs} == {"1", "2", "3"}


@pytest.mark.long
def test_up_and_down_and_a_member_that_outlives_its_ray(mac: Mac) -> None:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, limits[1]))  # as in a Mac's terminal
    try:
        mac.json("up", "--name", "prod")
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert mac.run("kv", "put", "a", "1").returncode == 0
    stopped, *others = (replica["pid"] for replica in mac.json("status")["replicas"])
    (raylet,) = (pid for pid in processes.ancestors(stopped) if processes.name(pid) == "raylet")
    assert resource.prlimit(raylet, resource.RLIMIT_NOFILE)[0] >= min(limits[1], 10_240)
    head = json.loads((mac.root / "data" / "local-ray.json").read_bytes())["pid"]
    os.kill(stopped, signal.SIGSTOP)  # so it cannot end by itself, and keeps its store locked
    try:
        os.kill(raylet, signal.SIGKILL)
        eventually(
            lambda: all(map(processes.has_ended, (head, *others))),
            within_s=TIMEOUT_S,
            what="the others end with their Ray",
        )
        mac.json("up", "--name", "prod")
        assert processes.has_ended(stopped)
    finally:
        if not processes.has_ended(stopped):
            os.kill(stopped, signal.SIGKILL)
    assert mac.run("kv", "get", "a").stdout.strip() == b"1"
    head = json.loads((mac.root / "data" / "local-ray.json").read_bytes())["pid"]
    assert mac.run("down", "--name", "prod").returncode == 0
    assert processes.has_ended(head)


FORKS = """
import os, sys, raycons

kv = raycons.start("prod", replicas=1).kv()
if not os.fork():
    kv.put("a", b"1")
    sys.exit(7)
print(os.waitstatus_to_exitcode(os.wait()[1]), kv.get("a").decode())
"""


@pytest.mark.long
def test_a_forked_process_ends(mac: Mac) -> None:
    done = python(mac, FORKS)
    assert done.stdout.split() in (["7", "1"], [str(-signal.SIGALRM), "1"]), done.stderr


@pytest.mark.long
@pytest.mark.timeout(400)
def test_the_demo(mac: Mac) -> None:
    page = str(mac.root / "demo.html")
    done = mac.run("demo", "--report", page, "--format", "json", timeout_s=360)
    assert done.returncode == 0, (done.stdout + done.stderr).decode()
    assert json.loads(done.stdout)["verdict"] is True
