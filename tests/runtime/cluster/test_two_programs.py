"""Two programs on one host use the same cluster, in the Ray that one of them has started.

In memory, each has a cluster of its own.
"""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.cli.sandbox import Sandbox

pytestmark = (
    pytest.mark.long
)  # it starts three Rays; test_holders.py and test_rays.py have the parts

PROGRAM = """
import sys
from concurrent.futures import ThreadPoolExecutor, wait
import ray, raycons

def start():
    global kv
    kv = raycons.start("nb", replicas=1, storage=sys.argv[1]).kv()
    return ray._private.worker.global_worker.node.head  # whether this program has its own Ray

def connect():
    return raycons.connect("nb").uuid

def head():
    return ray._private.worker.global_worker.node.all_processes["gcs_server"][0].process.pid

def prints_an_event():
    emit = ray._private.worker.global_worker_stdstream_dispatcher.emit
    printed = ThreadPoolExecutor().submit(emit, {"pid": "autoscaler", "is_err": False})
    return bool(wait([printed], timeout=5).done) and printed.exception() is None

for line in sys.stdin:
    print(eval(line), flush=True)
"""


class Notebook:
    """A program that evaluates one line after the other."""

    def __init__(self, sandbox: Sandbox, storage: str) -> None:
        # The shell is its parent, because that must not be process 1, as the tests may be.
        self.process = subprocess.Popen(
            ["sh", "-c", '"$@"; true', "sh", sys.executable, "-c", PROGRAM, storage],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=sandbox.environment,
        )

    def begin(self, line: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(line + "\n")
        self.process.stdin.flush()

    def result(self) -> str:
        assert self.process.stdout is not None
        return self.process.stdout.readline().strip()

    def run(self, line: str) -> str:
        self.begin(line)
        return self.result()

    def end(self) -> None:
        self.process.communicate(timeout=60)


@pytest.fixture
def notebooks(request: pytest.FixtureRequest, sandbox: Sandbox) -> Iterator[list[Notebook]]:
    storage = getattr(request, "param", "disk")
    started = [Notebook(sandbox, storage) for _ in range(3)]
    yield started
    for notebook in started:
        notebook.process.kill()
        notebook.process.communicate()


def test_two_notebooks_share_a_cluster(notebooks: list[Notebook], sandbox: Sandbox) -> None:
    *both, third = notebooks
    for notebook in both:
        notebook.begin("start()")
    owners = [notebook.result() for notebook in both]
    assert sorted(owners) == ["False", "True"]
    first, second = sorted(both, key=lambda each: owners[both.index(each)] == "False")
    assert first.run("kv.put('a', b'1') > 0") == "True"
    assert second.run("kv.get('a')") == "b'1'"
    assert third.run("connect()") == second.run("connect()")
    assert sandbox.json("status")["name"] == "nb"  # without --name: the only one that runs
    first.end()
    assert second.run("start()") == "True"  # the cluster ended with the first one's Ray
    assert second.run("kv.put('a', b'2') > 0") == "True"
    assert third.run("connect()") == second.run("connect()")


def test_rays_log_thread_does_not_wait_for_a_lost_head(notebooks: list[Notebook]) -> None:
    """A program can only leave its Ray once that thread has ended."""
    first, second, _ = notebooks
    assert first.run("start()") == "True"
    assert second.run("connect()")
    head = int(first.run("head()"))
    os.kill(head, signal.SIGSTOP)
    try:
        assert second.run("prints_an_event()") == "True"
    finally:
        os.kill(head, signal.SIGCONT)


@pytest.mark.parametrize("notebooks", ["memory"], indirect=True)
def test_parallel_tests_have_clusters_of_their_own(notebooks: list[Notebook]) -> None:
    first, second, _ = notebooks
    assert first.run("start()") == "True"
    assert first.run("kv.put('a', b'1') > 0") == "True"
    assert second.run("start()") == "True"
    assert second.run("kv.get('a', default=None)") == "None"
    first.end()
    assert second.run("kv.put('a', b'2') > 0") == "True"
