"""Suites as jobs on real Ray nodes that have only Ray, and require a token."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import ray

from raycons.lab.bench.suite.records import ResultStore
from tests.cli.sandbox import Sandbox

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

ROOT = Path(__file__).parent.parent.parent
TOKEN = "0123456789abcdef" * 2
START_S = 600.0
JOB_S = 1800.0
PORTS = ("dashboard-agent-listen", "dashboard-agent-grpc", "metrics-export", "runtime-env-agent")
SMOKE = ("bench", "suite", "--profile", "smoke")


class BareCluster:
    """Three `ray start` on this host, from a virtual environment of their own."""

    def __init__(self) -> None:
        self._root = Path(tempfile.mkdtemp(prefix="rj-", dir="/tmp"))  # short, for Ray's sockets
        self._bin = self._root / "venv" / "bin"
        self._nodes: list[subprocess.Popen[bytes]] = []
        self.environment = {
            name: value for name, value in os.environ.items() if not name.startswith("RAY")
        } | {
            "PATH": f"{self._bin}:{os.environ['PATH']}",
            "RAY_AUTH_MODE": "token",
            "RAY_AUTH_TOKEN": TOKEN,
            "RAY_USAGE_STATS_ENABLED": "0",
        }
        self.environment.pop("PYTHONPATH", None)

    def start(self) -> None:
        make = [sys.executable, "-m", "venv", "--without-pip", self._root / "venv"]
        subprocess.run(make, check=True)
        install = [sys.executable, "-m", "pip", "--python", self._bin / "python", "install"]
        pinned = ("--quiet", "-c", ROOT / "constraints.txt", "pip", "ray[default]")
        subprocess.run([*install, *pinned], check=True, env=self.environment)
        port, dashboard = free_port(), free_port()
        self.address = f"http://127.0.0.1:{dashboard}"
        self._node("--head", f"--port={port}", f"--dashboard-port={dashboard}")
        self.head = f"{ray.util.get_node_ip_address()}:{port}"
        head = f"--address={self.head}"
        self._node(head, '--resources={"away": 1}')
        self._node(head)

    def _node(self, *options: str) -> None:
        number = len(self._nodes)
        log = self._root / f"node-{number}.log"
        command = [str(self._bin / "ray"), "start", "--block", *options, "--num-cpus=2"]
        command += [f"--{name}-port={free_port()}" for name in PORTS]
        command += [f"--temp-dir={self._root / str(number)}", "--object-store-memory=80000000"]
        with log.open("wb") as output:
            node = subprocess.Popen(
                command,
                stdout=output,
                stderr=subprocess.STDOUT,
                env=self.environment,
                start_new_session=True,
            )
        self._nodes.append(node)
        wait(lambda: "Ray runtime started" in log.read_text() or node.poll() is not None, START_S)
        assert node.poll() is None, log.read_text()

    def ray(self, *arguments: str) -> str:
        """What `ray ARGUMENTS` prints on one of these machines, in the project's directory."""
        done = subprocess.run(
            [self._bin / "ray", *arguments],
            capture_output=True,
            timeout=JOB_S,
            env=self.environment,
            cwd=ROOT,
            check=False,
        )
        output = (done.stdout + done.stderr).decode()
        assert done.returncode == 0, output
        return output

    def members(self) -> list[object]:
        """The actors of all clusters that run."""
        alive = self.ray(
            *("list", "actors", "--address", self.address, "--format", "json"),
            *("--filter", "class_name=Member", "--filter", "state=ALIVE"),
        )
        if "No resource in the cluster" in alive:  # in spite of --format
            return []
        found: list[object] = json.loads(alive[alive.index("[") : alive.rindex("]") + 1])
        return found

    def close(self) -> None:
        for node in reversed(self._nodes):
            os.killpg(node.pid, signal.SIGKILL)
            node.wait()
        shutil.rmtree(self._root, ignore_errors=True)


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("", 0))
        port: int = probe.getsockname()[1]
        return port


def wait(condition: Callable[[], bool], timeout_s: float) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.5)


@pytest.fixture(scope="module")
def cluster(processes: None) -> Iterator[BareCluster]:
    cluster = BareCluster()
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.close()


@pytest.fixture
def trusted(sandbox: Sandbox) -> Sandbox:
    """A user who holds the cluster's token."""
    sandbox.environment |= {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": TOKEN}
    return sandbox


def test_the_plain_command_brings_its_own_packages(cluster: BareCluster, trusted: Sandbox) -> None:
    output = cluster.ray(
        *("job", "submit", "--address", cluster.address, "--working-dir", "."),
        *("--", "python", "-m", "raycons", *SMOKE),
    )
    assert "this host has only Ray" in output
    assert "write-64-clients" in output
    assert cluster.members() == []

    found = re.search(r"raysubmit_\w+", output)
    assert found is not None
    out = str(trusted.root / "out")
    trusted.json("bench", "submit", "--address", cluster.address, "--out", out, "--job", found[0])


def test_results_come_home_from_whichever_node_measured(
    cluster: BareCluster, trusted: Sandbox
) -> None:
    output = cluster.ray(
        *("job", "submit", "--address", cluster.address, "--working-dir", "."),
        *("--runtime-env", "raycons/runtime-env.yaml", "--entrypoint-resources", '{"away": 1}'),
        *("--", "python", "-m", "raycons", *SMOKE),
    )
    found = re.search(r"raysubmit_\w+", output)
    assert found is not None
    out = trusted.root / "out"
    asked = ("bench", "submit", "--address", cluster.address, "--out", str(out))
    summary = trusted.json(*asked, "--job", found[0])
    assert [len(ResultStore(out).samples(case["name"])) for case in summary["cases"]] == [1] * 4
    assert (out / "report.html").exists()


def test_a_job_can_be_left_stopped_and_brought_home(cluster: BareCluster, trusted: Sandbox) -> None:
    out = trusted.root / "out"
    asked = ("bench", "submit", "--address", cluster.address, "--out", str(out))
    following = trusted.begin(*asked, "--profile", "quick", stdout=subprocess.DEVNULL)
    assert following.stderr is not None
    heard = ""
    # Wait for the end of a round. That of a peer does not count, since these hosts lack the peers.
    while not re.search(r" of \d+: (?!peer-).* of \d+: ", heard, re.DOTALL):
        line = following.stderr.readline().decode()
        assert line, heard
        heard += line
    following.send_signal(signal.SIGINT)
    heard += following.communicate(timeout=60)[1].decode()
    assert following.returncode == 130
    job = re.search(r"raysubmit_\w+", heard)
    assert job is not None
    assert f"{job[0]} keeps running" in " ".join(heard.split())

    cluster.ray("job", "stop", "--address", cluster.address, job[0])
    done = trusted.run(*asked, "--job", job[0])
    assert done.returncode == 1
    assert f"{job[0]} stopped; " in " ".join(done.stderr.decode().split())
    assert any(result.rounds for result in ResultStore(out).results()), heard
    assert cluster.members() == []


def test_a_job_of_a_users_own_gets_raycons(cluster: BareCluster, trusted: Sandbox) -> None:
    work = trusted.root / "work"
    work.mkdir()
    (work / "job.py").write_text("""
import raycons

cluster = raycons.start("mine", replicas=1, timeout=600)  # the other nodes install packages first
kv = cluster.kv()
kv.put("greeting", b"hello")
print("stored", kv.get("greeting"))
raycons.stop("mine", destroy=True)
""")
    output = cluster.ray(
        *("job", "submit", "--address", cluster.address, "--working-dir", str(work)),
        *("--runtime-env-json", trusted.run("runtime-env").stdout.decode()),
        *("--", "python", "job.py"),
    )
    assert "stored b'hello'" in output


def test_commands_bring_raycons_to_machines_that_have_only_ray(
    cluster: BareCluster, trusted: Sandbox
) -> None:
    trusted.environment |= {"RAY_ADDRESS": cluster.head}
    path = str(trusted.root / "on-each-host")

    def run(*arguments: str) -> str:
        done = subprocess.run(
            [sys.executable, "-P", "-m", "raycons.cli", *arguments, "--name", "brought"],
            capture_output=True,
            env=trusted.environment,
            cwd=trusted.root,  # Ray lets its workers import from where a program works
            timeout=JOB_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout.decode()

    run("up", "--path", path)
    assert len(cluster.members()) == 3
    assert len(list(Path(path).glob("brought/replica-*"))) == 3
    assert "its data is deleted" in run("down", "--destroy", "--yes")
    assert not list(Path(path).glob("brought/*"))


def test_a_missing_or_wrong_token_names_the_variable_to_set(
    cluster: BareCluster, sandbox: Sandbox
) -> None:
    asked = ("bench", "submit", "--address", cluster.address, "--out", str(sandbox.root / "out"))
    for wrong in ({}, {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": "f" * 32}):
        sandbox.environment |= wrong
        refused = sandbox.run(*asked)
        assert refused.returncode == 1
        assert b"set RAY_AUTH_MODE=token" in refused.stderr
