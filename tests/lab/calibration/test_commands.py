"""The benchmarks that have a load loop of their own, each against a known truth."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import numpy as np
import pytest

from raycons.lab.bench.availability import partition
from raycons.lab.bench.availability.failover import RecoveryTimer, Writer
from raycons.lab.bench.coordination import locks
from raycons.lab.bench.coordination.limiters import steady_rate
from raycons.lab.bench.harness.workload import closed_loop_result
from raycons.lab.bench.keys import large, loads
from raycons.lab.bench.suite import growth
from raycons.lab.bench.suite.blocking import processes as blocking
from raycons.lab.bench.suite.elections import timeline
from raycons.lab.bench.suite.peers import serving
from raycons.lab.bench.suite.peers.cases import PeerCase, comparison_cases
from raycons.lab.bench.suite.peers.contract import Client
from tests.lab.calibration.servers import ModelServer, Stall, collects_garbage
from tests.lab.calibration.virtual_time import now, run


@pytest.fixture(autouse=True)
def virtual_clocks(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (large, partition, timeline):
        monkeypatch.setattr(module, "boottime", now)
    monkeypatch.setattr(locks, "perf_counter", now)
    monkeypatch.setattr(loads, "time", SimpleNamespace(monotonic=now))


def cluster_of(server: ModelServer) -> Any:
    kv = SimpleNamespace(put=server, get=lambda key, **_: server())
    return Mock(kv=lambda: kv, status=AsyncMock(return_value=Mock(voters=[1])))


def stalling(server: ModelServer, seconds: float) -> Any:
    async def inject() -> None:
        assert not collects_garbage()
        server.stall = Stall(now(), seconds)

    return SimpleNamespace(inject=inject, heal=AsyncMock())


def test_a_peer(monkeypatch: pytest.MonkeyPatch) -> None:
    # Writing the records takes 5 s, before the clocks start.
    server = ModelServer(capacity=200, latencies_s=[0], stall=Stall(6.5, 3))
    peer = serving.RunningPeer(Client(put=server), Mock(), set())
    monkeypatch.setattr(serving.PeerRunner, "_serve", AsyncMock(return_value=peer))
    cases = comparison_cases(["actor"], operations=("write",), clients=(4,), seconds=2)
    [case] = [each for each in cases if isinstance(each, PeerCase)]
    figures = run(serving.PeerRunner().measure(case, 0)).figures
    assert figures["operations_per_second"] == pytest.approx(100 * (1.5 - case.warm_up_s), abs=2)
    assert (figures["p50_ms"], figures["max_ms"]) == pytest.approx((20, 3020), abs=6)


def test_a_blocking_process(monkeypatch: pytest.MonkeyPatch) -> None:
    calls_s: list[float] = []

    def call(_: str) -> None:
        assert not collects_garbage()
        calls_s.append(0.125 if sum(calls_s) < 1.5 else 4)

    monkeypatch.setattr(blocking, "time", Mock(time, monotonic=lambda: sum(calls_s)))
    times = blocking._closed_loop(call, ["key"], Mock(measured_until=2.5))
    load = closed_loop_result([times], 0.5, 2.5)
    assert (load.percentile_ms(50), load.percentile_ms(100)) == (125, 4000)
    assert load.operations_per_second == 8.25 / 2


def test_reads_in_several_processes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loads, "KEYS", 1)
    monkeypatch.setattr(
        loads, "client_processes", lambda cluster, part, clients, **_: part(cluster, clients)
    )
    cluster = cluster_of(ModelServer(capacity=200, stall=Stall(1.5, 3)))
    load = run(loads.read_load(cluster, clients=4, seconds=2, value_bytes=1, processes=2))
    assert (load.percentile_ms(50), load.percentile_ms(100)) == pytest.approx((20, 3020), abs=6)
    assert load.operations_per_second == pytest.approx(100, abs=3)


def test_locks() -> None:
    @contextlib.asynccontextmanager
    async def lock(_: str) -> AsyncIterator[None]:
        await server()
        yield
        await server()

    cluster = cluster_of(server := ModelServer(latencies_s=[0.02]))
    cluster.lock = lock
    load: Any = {"clients": 2, "seconds": 1, "value_bytes": 1, "rounds": 2, "kills": 0}
    report = run(locks.lock_report(cluster, **load, progress=Mock()))
    assert report["write_p50_ms"].median == report["write_p99_ms"].median == 20
    assert report["lock_p50_ms"].median == report["lock_p99_ms"].median == 40
    assert report["p50_ratio"].median == 2


def test_a_limiter_that_stops_giving_permits() -> None:
    returned = np.repeat([0.0, 1.0, 2.0], 100)
    assert [steady_rate(returned, 100, seconds) for seconds in (2.5, 3, 10)] == [100, 100, 30]


def test_writes_after_a_large_request_do_not_dilute_it(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = cluster_of(ModelServer(latencies_s=[0.001], stall=Stall(0.0995, 0.5)))
    monkeypatch.setattr(large.aio, "connect", AsyncMock(return_value=cluster))

    async def main() -> list[float]:
        await (writer := large.Writer()).begin("model")
        await asyncio.sleep(0.6)
        assert not collects_garbage()
        return await writer.latencies_s(0.101, 0.6)

    assert run(main()) == pytest.approx([0.5], abs=0.001)


def test_a_join_and_the_stall_that_it_causes() -> None:
    cluster = cluster_of(ModelServer(latencies_s=[0.02], stall=Stall(0.1, 1)))
    cluster.add_member = lambda timeout: asyncio.sleep(1.15, 4)
    figures, _ = run(growth._measure_join(cluster, cluster.kv()))
    assert figures["join_s"] == pytest.approx(1.15)
    assert figures["p99_joining_ms"] == pytest.approx(1010, abs=11)


@pytest.mark.parametrize("timeout_s", [0.05, 5])
def test_a_failover(timeout_s: float) -> None:
    server, timer = ModelServer(timeout_s=timeout_s), RecoveryTimer(now)

    async def main() -> float:
        writing = asyncio.create_task(Writer(server, timer, now).run())
        await asyncio.sleep(0.05)
        interruption = await timer.after(stalling(server, 0.3))
        writing.cancel()
        return interruption.seconds

    assert run(main()) == pytest.approx(0.302)


@pytest.mark.parametrize("seconds", [0.3, 3])
def test_the_silence_after_a_fault_can_outlast_the_round(seconds: float) -> None:
    server = ModelServer(latencies_s=[0.03])
    faults = AsyncMock(make=lambda _: stalling(server, seconds))
    figures = run(timeline.record_acknowledgements(server, faults, before_s=1, after_s=0.5)).figures
    assert figures == pytest.approx({"fault_at_s": 1, "silence_ms": 1e3 * seconds + 10})


@pytest.mark.parametrize("seconds", [0.4, 3])
def test_both_sides_of_a_partition(seconds: float) -> None:
    def served(server: ModelServer) -> tuple[float | None, ...]:
        async def send(_: float) -> float:
            await server()
            return 0.25

        line = partition.Line("", "stale", run(partition._load(send, 0, 5, rate=40)))
        figures = partition.side_measurement(line, 1.01, 1.01 + seconds).figures
        return tuple(map(figures.get, ("unanswered_percent", "p50_ms", "p99_ms", "oldest_ms")))

    assert served(ModelServer()) == (0, 2, 2, 250)
    assert served(ModelServer(refuses_every=4)) == (25, 2, 2, 250)
    cut_off = ModelServer(stall=Stall(1.01, seconds), timeout_s=partition.TIMEOUT_S)
    assert served(cut_off) == (100, None, None, None)
