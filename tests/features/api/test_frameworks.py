"""raycons in servers and pools that people use; `make test-full` installs them."""

import signal
import socket
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import pytest
import ray

from raycons.features.api.blocking import Cluster
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually

pytestmark = pytest.mark.long
END_S = 20.0  # gunicorn kills workers that take longer than 30 s, and Celery waits forever

WEB = """
import raycons

kv = raycons.connect({name!r}).kv()

def app(environ, start_response):
    start_response("200 OK", [])
    return [b"%d" % kv.add("hits")]
"""

TASKS = """
import raycons
from celery import Celery

app = Celery("tasks", broker="filesystem://", backend="file://{folder}")
app.conf.broker_transport_options = dict(data_folder_in="{folder}", data_folder_out="{folder}")
kv = raycons.connect({name!r}).kv() if {early} else None

@app.task
def hit():
    return (kv or raycons.connect({name!r}).kv()).add("hits")
"""

POOL = """
from operator import methodcaller

import raycons
from joblib import Parallel, delayed

if __name__ == "__main__":
    kv = raycons.connect({name!r}).kv()
    hit = delayed(methodcaller("add", "hits"))
    print(sorted(Parallel(n_jobs=2)(hit(kv) for _ in range(4))))
"""


@pytest.fixture
def cluster(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> Cluster:
    monkeypatch.setenv("RAY_ADDRESS", ray._private.worker.global_worker.node.gcs_address)
    monkeypatch.chdir(tmp_path)
    return cluster_factory.start(storage="memory", replicas=1)


def end_in_time(server: subprocess.Popen[bytes]) -> None:
    began = time.monotonic()
    server.send_signal(signal.SIGTERM)
    server.wait(60)
    assert time.monotonic() - began < END_S


def test_gunicorn_forks_a_connected_program(cluster: Cluster, tmp_path: Path) -> None:
    pytest.importorskip("gunicorn")
    (tmp_path / "web.py").write_text(WEB.format(name=cluster.name))
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    options = ["--preload", "--workers=2", f"--bind={address}", "web:app"]
    server = subprocess.Popen([sys.executable, "-m", "gunicorn", *options])

    def hits() -> int:
        try:
            with urllib.request.urlopen(f"http://{address}", timeout=10) as answer:
                return int(answer.read())
        except OSError:
            return 0

    assert eventually(hits, within_s=60, what="gunicorn answers") == 1
    assert [hits() for _ in range(9)] == [*range(2, 11)]
    end_in_time(server)


@pytest.mark.parametrize("early", [True, False], ids=["before the fork", "in the task"])
def test_celery_connects(cluster: Cluster, tmp_path: Path, early: bool) -> None:
    celery = pytest.importorskip("celery")
    program = TASKS.format(name=cluster.name, folder=tmp_path, early=early)
    (tmp_path / "tasks.py").write_text(program)
    options = ["-A", "tasks", "worker", "--concurrency=2"]
    server = subprocess.Popen([sys.executable, "-m", "celery", *options])
    tasks = celery.Celery(broker="filesystem://", backend=f"file://{tmp_path}")
    folders = dict.fromkeys(("data_folder_in", "data_folder_out"), str(tmp_path))
    tasks.conf.broker_transport_options = folders
    assert [tasks.send_task("tasks.hit").get(timeout=60) for _ in range(4)] == [1, 2, 3, 4]
    end_in_time(server)


def test_joblib_sends_a_handle_to_its_processes(cluster: Cluster, tmp_path: Path) -> None:
    pytest.importorskip("joblib")
    (tmp_path / "pool.py").write_text(POOL.format(name=cluster.name))
    ended = subprocess.run([sys.executable, "pool.py"], check=True, capture_output=True, timeout=60)
    assert ended.stdout == b"[1, 2, 3, 4]\n"
