"""If a host runs out of memory, Ray kills the worker that fills it, and no member."""

import json
import os
import subprocess
import sys

import pytest

from tests.cli.sandbox import Sandbox

# Ray sees a host with 2 GB, which is nearly full while a process lives that has called `fill`.
PROGRAM = """
import json, os, subprocess, threading, time
from pathlib import Path

meminfo, hungry = Path("meminfo").absolute(), Path("hungry").absolute()
hungry.mkdir()
file = os.open(meminfo, os.O_CREAT | os.O_WRONLY)

def is_alive(pid):
    try:
        return Path(f"/proc/{pid}/statm").read_text().split()[1] != "0"
    except OSError:
        return False

def report():
    free = 80_000 if any(map(is_alive, os.listdir(hungry))) else 1_800_000
    rows = dict(MemTotal=2_000_000, MemFree=free, MemAvailable=free, Buffers=0, Cached=0)
    os.pwrite(file, "".join(f"{name}: {kb:9} kB\\n" for name, kb in rows.items()).encode(), 0)

def keep_reporting():
    while True:
        report()
        time.sleep(0.01)

def fill():
    held = b"x" * (200 << 20)
    (hungry / str(os.getpid())).touch()
    time.sleep(200)

report()
subprocess.run(["mount", "--bind", meminfo, "/proc/meminfo"], check=True)
threading.Thread(target=keep_reporting, daemon=True).start()

import ray, raycons

sizes = dict(object_store_memory=80 << 20, _memory=500 << 20)
ray.init(address="local", num_cpus=2, include_dashboard=False, **sizes)
cluster = raycons.start("prod", replicas=3, timeout=120)
members = [replica.pid for replica in cluster.status().replicas]

def unit(number):
    return fill() if number == 2 else number

class Instance:
    def __call__(self, number):
        return unit(number)

# Each death takes seconds. The class has the usual three, and the function as few as possible.
found = {
    name: [repr(each) for each in cluster.map(name, code, range(4), errors="return")]
    for name, code in (("function", ray.remote(max_retries=0)(unit)), ("class", Instance))
}
try:
    ray.get(ray.remote(fill).remote())
except ray.exceptions.OutOfMemoryError:
    print(json.dumps(found | {"members": [*map(is_alive, members)]}))
"""


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="showing Ray another /proc/meminfo needs root")
def test_a_unit_or_task_that_fills_the_memory_fails_alone(sandbox: Sandbox) -> None:
    (sandbox.root / "program.py").write_text(PROGRAM)
    apart = "unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"
    done = subprocess.run(
        [*apart, sys.executable, "program.py"],
        cwd=sandbox.root,
        env=sandbox.environment | {"RAY_USAGE_STATS_ENABLED": "0", "RAY_task_oom_retries": "1"},
        capture_output=True,
        text=True,
        timeout=280,
        check=False,
    )
    assert done.returncode == 0, done.stderr[-4000:]
    found = json.loads(next(line for line in done.stdout.splitlines() if line.startswith("{")))
    assert found.pop("members") == [True, True, True]
    assert "perhaps" not in found["function"][2]  # Ray gives the reason only for tasks
    for results in found.values():
        failure = results.pop(2)
        assert failure.startswith("UnitFailed")
        assert "memory" in failure
        assert results == ["0", "1", "3"]
