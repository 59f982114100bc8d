"""`limited_by` names a bottleneck that was planted in a real cluster. The host must be idle."""

import subprocess
import sys
import threading
import time
from typing import Any

import pytest

from raycons import lab
from raycons.features.kv.handle import AsyncKv
from raycons.lab.bench.suite.loads import clusters
from raycons.lab.chaos.target import ClusterUnderTest
from raycons.runtime.system import own

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.usefixtures("ray_session")]


def verdict(replicas: int = 1, **grid: Any) -> str:
    return str(lab.sweep(replicas=replicas, rounds=1, seconds=4, **grid).to_pandas().limited_by[0])


def test_costly_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    put = AsyncKv.put

    def costly(*arguments: Any) -> Any:
        sum(range(100_000))
        return put(*arguments)

    monkeypatch.setattr(AsyncKv, "put", costly)
    assert verdict() == "clients"


def test_a_costly_member(monkeypatch: pytest.MonkeyPatch) -> None:
    measure = clusters.measure_load

    def spin() -> None:
        while time.thread_time() < 120:
            pass

    def burn(_actor: object) -> None:
        threading.Thread(target=spin, daemon=True).start()

    async def with_a_busy_loop(cluster: Any, *arguments: Any) -> Any:
        await (await ClusterUnderTest(cluster, None).member(1)).__ray_call__.remote(burn)
        return await measure(cluster, *arguments)

    monkeypatch.setattr(clusters, "measure_load", with_a_busy_loop)
    assert verdict() == "member"


def test_other_programs_on_all_cores() -> None:
    spin = "import time\nwhile time.process_time() < 120: pass"
    others = [subprocess.Popen([sys.executable, "-c", spin]) for _ in range(2 * own.cores())]
    try:
        assert verdict() == "host"
    finally:
        for other in others:
            other.kill()
            other.wait()


def test_a_long_round_trip() -> None:
    assert verdict(replicas=3, clients=1, rtt_ms=20) == "none"
