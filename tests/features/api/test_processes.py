"""Handles in processes that others start: forks, pools, and workers of web and task servers."""

import multiprocessing
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from operator import methodcaller

import pytest
import ray

import raycons
from raycons.features.api.blocking import Cluster
from tests.runtime.cluster.cluster_factory import ClusterFactory

# A server loads the program, which connects, and forks its workers.
SERVER = """
import atexit, os, signal, sys, raycons

kv = raycons.connect(sys.argv[1]).kv()
for leave in (lambda: sys.exit(7), lambda: signal.raise_signal(signal.SIGTERM), lambda: None):
    if not os.fork():
        atexit.register(print, kv.add("served"))
        leave()
        break
    print("exit code", os.waitstatus_to_exitcode(os.wait()[1]), flush=True)
else:
    print(kv.add("served"))
"""

# As in a task of Celery, whose standard output and error are loggers.
TASK = """
import sys, types, raycons

out = sys.stdout
sys.stdout = sys.stderr = types.SimpleNamespace(write=out.write, flush=out.flush)
print(raycons.connect(sys.argv[1]).kv().get("here"))
"""


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster_factory = ClusterFactory(tmp_path_factory.mktemp("processes"))
    yield cluster_factory.start(storage="memory", replicas=1)
    cluster_factory.clear()


@pytest.fixture(autouse=True)
def address(ray_session: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let other programs join the Ray of the tests."""
    monkeypatch.setenv("RAY_ADDRESS", ray._private.worker.global_worker.node.gcs_address)


def run(program: str, cluster: Cluster) -> list[str]:
    ended = subprocess.run(
        [sys.executable, "-c", program, cluster.name],
        check=True,
        capture_output=True,
        text=True,
        timeout=60,
    )
    return ended.stdout.splitlines()


def test_a_forked_worker_ends_as_it_would_without_ray(cluster: Cluster) -> None:
    codes = ["exit code 7", "exit code -15", "exit code 0"]  # a signal skips `atexit`
    assert run(SERVER, cluster) == ["1", codes[0], codes[1], "3", codes[2], "4"]


def test_a_program_connects_where_its_output_is_no_file(cluster: Cluster) -> None:
    cluster.kv().put("here", b"1")
    assert run(TASK, cluster) == ["b'1'"]


@pytest.mark.parametrize(
    "method", ["fork", "forkserver", pytest.param("spawn", marks=pytest.mark.long)]
)
def test_a_pool_gets_a_handle_as_an_argument(
    cluster: Cluster, method: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("RAY_ADDRESS")  # as in a program that has started its own Ray
    kv = cluster.kv()
    with ProcessPoolExecutor(1, multiprocessing.get_context(method)) as pool:
        pool.submit(methodcaller("put", method, b"there"), kv).result(60)
    assert kv.get(method) == b"there"


def test_a_handle_that_cannot_serve_in_a_pool_says_why(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAY_ADDRESS", "local")
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        refused = pool.submit(methodcaller("get", "a"), cluster.kv()).exception(60)
    assert isinstance(refused, raycons.ClusterNotFound)
    assert "Ray is not running here" in str(refused)
