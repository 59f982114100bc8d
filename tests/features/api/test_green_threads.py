"""Under gevent and eventlet a call works, or raises an error that names the library."""

import subprocess
import sys
from pathlib import Path

import pytest
import ray

from tests.runtime.cluster.cluster_factory import ClusterFactory

PATCHES = {
    "gevent": "import gevent.monkey; gevent.monkey.patch_all()",
    "eventlet": "import eventlet; eventlet.monkey_patch()",
}

# As gunicorn --preload does; then the parent patches, too.
WORKERS = """
import os, sys, threading, time
import raycons

cluster = raycons.connect(sys.argv[1])
kv = cluster.kv()

def refused(call):
    try:
        call()
    except raycons.ClusterError as error:
        return str(error)

def with_gevent(name):
    import gevent.monkey
    gevent.monkey.patch_all()
    gevent.Timeout(40).start()  # shows where it hangs

    semaphore = cluster.semaphore(name, 3)

    def count():
        for _ in range(20):
            kv.add(name)  # enough of them for a direct connection
        with semaphore:
            gevent.sleep(0.01)

    gevent.joinall([gevent.spawn(count) for _ in range(4)], raise_error=True)
    assert kv.get(name) == b"80"
    queue = cluster.queue(name)
    worker = gevent.spawn(lambda: queue.take().done("mailed"))
    gevent.sleep(0.1)  # it waits, and this greenlet goes on
    assert queue.put(1).result() == "mailed"
    worker.get()
    queue.put_all(kv.add(name) for _ in range(2))
    assert queue.work(str, timeout=0) == 2
    assert "gevent" in refused(lambda: queue.work(str, concurrency=2, timeout=0))
    told = threading.Event()
    lock = cluster.lock(name, at_most=0.5, on_lost=lambda _: (kv.add(name), told.set()))
    lock.acquire()
    assert lock.lost.wait(30) and told.wait(30)
    for _ in range(3):
        with cluster.limiter(name, 1, per=0.1):
            assert cluster.once(name, int, "7") == 7

def with_eventlet(name):
    import eventlet
    eventlet.monkey_patch()
    assert "eventlet" in refused(lambda: kv.add(name))

for serve in with_gevent, with_eventlet:
    if not (pid := os.fork()):
        serve("child")
        print(serve.__name__, flush=True)
        os._exit(0)
    os.waitpid(pid, 0)
with_gevent("parent")
cluster.backup(sys.argv[2], progress=lambda *_: kv.add("pieces"))
assert cluster.status().leader and cluster.status().leader and kv.get("pieces")
print(*cluster.map("lengths", len, ["a", "bb"], bar=False))
"""


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(
    "steps",
    [
        ("gevent", "import raycons", "raycons.connect('prod')"),
        ("import raycons", "eventlet", "raycons.start('prod')"),
    ],
)
def test_ray_is_not_joined_after_a_patch(steps: tuple[str, ...]) -> None:
    (library,) = PATCHES.keys() & steps
    program = "\n".join(PATCHES.get(step, step) for step in steps)
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False
    )
    assert library in done.stderr.partition("raycons.errors.ClusterError: ")[2]


@pytest.mark.long
def test_a_patch_after_connect(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("RAY_ADDRESS", ray._private.worker.global_worker.node.gcs_address)
    cluster = cluster_factory.start(storage="memory", replicas=1)
    command = [sys.executable, "-c", WORKERS, cluster.name, str(tmp_path / "backup")]
    printed = subprocess.check_output(command, text=True, timeout=120)
    assert printed.splitlines() == ["with_gevent", "with_eventlet", "1 2"]
