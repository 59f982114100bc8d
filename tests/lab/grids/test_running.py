"""Sweeps on a real Ray."""

import asyncio
import signal
import threading
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from raycons import lab
from raycons.features.kv.handle import AsyncKv
from raycons.lab.bench.availability.faults import LeaderFaultInjector
from raycons.lab.bench.harness import workload
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.suite.loads.clusters import LoadRunner
from raycons.lab.bench.suite.setups import Setup
from raycons.runtime.cluster.naming import running_clusters

pytestmark = pytest.mark.usefixtures("ray_session")


def test_a_variant_is_measured_with_delays_inside_an_event_loop(tmp_path: Path) -> None:
    voted = tmp_path / "voted"

    class Mine(lab.Raft):
        def log_is_up_to_date(self, *logs: Any) -> bool:
            voted.touch()
            return super().log_is_up_to_date(*logs)

    async def notebook_cell() -> Any:
        return lab.sweep(
            Mine, clients=1, rtt_ms=20, fault=[None, "kill"], rounds=1, seconds=2, trials=1,
            out=tmp_path / "out",
        )  # fmt: skip

    results = asyncio.run(notebook_cell())
    assert results.failures == []
    assert voted.exists()
    load, kill = results.to_pandas().itertuples()
    assert load.p50_ms > 19
    assert load.messages_per_commit >= 3
    assert 0 < load.leader_cpu_per_commit_us <= load.busiest_cpu_per_commit_us
    assert load.busiest_cpu_per_commit_us < load.cpu_per_commit_us
    assert kill.failover_ms > 38  # a vote and a commit
    assert "Where members and clients ran" in results.report().page.read_text()


def test_an_interrupted_sweep_cleans_up_and_resumes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    measure, begun, clusters = LoadRunner.measure, [], running_clusters()

    async def interrupt_once(runner: LoadRunner, planned: Any, number: int) -> Any:
        begun.append(number)
        if len(begun) == 2:
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
        return await measure(runner, planned, number)

    monkeypatch.setattr(LoadRunner, "measure", interrupt_once)
    grid: dict[str, Any] = {"replicas": 1, "rounds": 2, "seconds": 2, "out": tmp_path}
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            lab.sweep(**grid)
    finally:
        signal.signal(signal.SIGINT, handler)
    assert set(running_clusters()) <= set(clusters)
    assert lab.sweep(**grid).to_pandas()["round"].tolist() == [0, 1]
    assert begun == [0, 1, 1]


@pytest.mark.long
def test_each_connection_carries_its_share_of_either_load(monkeypatch: pytest.MonkeyPatch) -> None:
    put, puts = AsyncKv.put, Counter[object]()

    def counted(kv: Any, *arguments: Any) -> Any:
        puts[kv._client] += 1
        return put(kv, *arguments)

    monkeypatch.setattr(AsyncKv, "put", counted)
    monkeypatch.setattr(workload, "MAX_LAG_S", 60)  # a stalled host drops nothing
    results = lab.sweep("caspaxos", clients=8, connections=4, rate=[None, 40], rounds=1, seconds=3)
    assert len(puts) == 1 + 3 + 3  # both loads use the cluster's own handle
    assert list(puts.values()).count(140 // 4) >= 3  # with the warm-up
    assert len(results.samples().query("rate == 40")) == 120
    # As in an experiment, each key needs its own messages, even if they travel together.
    assert results.to_pandas().messages_per_commit.min() > 3.5


def test_faults_mean_the_same_as_in_an_experiment() -> None:
    async def story() -> None:
        async with Setup(Shape()).start() as cluster:
            faults = LeaderFaultInjector(cluster, "partition", 3)
            status = await faults.wait_until_ready()
            fault = faults.make(status)
            await fault.inject()
            await cluster.client.inspect(status.server)  # clients still reach it
            await fault.heal()

            faults = LeaderFaultInjector(cluster, "kill", 3)
            status = await faults.wait_until_ready()
            fault = faults.make(status)
            await fault.inject()
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(faults.wait_until_healthy(), 4)
            await fault.heal()
            await faults.wait_until_healthy()

    asyncio.run(story())


@pytest.mark.long
def test_actors_share_each_kind_of_load() -> None:
    results = lab.sweep(
        clients=5, processes=2, rate=[None, 40], fault=[None, "transfer"], rounds=1, seconds=3,
        trials=1,
    )  # fmt: skip
    rows = results.to_pandas()
    assert results.failures == []
    assert rows.client_processes.tolist() == rows.connections.tolist() == [2] * 4
    assert rows.offered.sum() == rows.completed.sum() + rows.dropped.sum() == 120
    assert rows.completed.sum() > 60  # the share of one actor
    assert rows.limited_by.count() == rows.client_cpu.count() == rows.failover_ms.count() == 2
    assert rows.network_rtt_ms.min() > 0


@pytest.mark.long
def test_an_overload_is_a_result() -> None:
    results = lab.sweep(replicas=1, read_share=1, rate=500_000, rounds=1, seconds=6)
    (row,) = results.to_pandas().itertuples()
    assert row.offered == 6 * 500_000 == row.dropped + len(results.samples())
    assert row.operations_per_second > 0 and not row.sustained


def test_a_sweep_says_that_no_rate_is_within_the_bound() -> None:
    with pytest.warns(UserWarning, match="no rate within max_p99_ms=0.001 in 1 of 1 rounds"):
        results = lab.sweep(replicas=1, rate="auto", max_p99_ms=0.001, rounds=1, seconds=0.2)
    rows = results.to_pandas()
    assert results.failures == []
    assert not rows.sustained.any() and not rows.confirmed.any()
    assert rows.offered[0] == pytest.approx(rows.rate[0] * 0.2 * (1 + 1 + 5), abs=2)
