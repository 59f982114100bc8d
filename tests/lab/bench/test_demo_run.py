"""The steps of the demonstration, with members in this process, which no fault can harm.

`tests/cli/test_demo.py` has real ones.
"""

import asyncio
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from raycons.features.kv.handle import AsyncKv
from raycons.lab.bench.demo import run
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.chaos.proofs import Proof
from raycons.lab.report.first_screen.headlines import completeness
from raycons.lab.report.loading import read
from raycons.runtime.client.shell import AsyncClient
from tests.lab.report.suites import ENVIRONMENT
from tests.runtime.client.cluster import ADDRESSES, Cluster


class Handle:
    """What the story asks of a cluster's handle."""

    def __init__(self, cluster: Cluster) -> None:
        self._client = AsyncClient(cluster.transport, ADDRESSES)

    def kv(self) -> AsyncKv[bytes]:
        return AsyncKv(self._client)

    async def status(self) -> object:
        return None

    async def close(self) -> None:
        await self._client.close()


class Harmless:
    """Faults that do nothing, on a cluster that is always whole."""

    def __init__(self, *_: object) -> None: ...

    def make(self, status: object) -> Harmless:
        return self

    async def wait_until_ready(self) -> object:
        return None

    wait_until_healthy = inject = heal = wait_until_ready


@pytest.mark.slow
def test_all_steps_are_done_and_recorded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    members = Cluster()  # which a stop does not end: their data stays

    async def start(*_: object, **settings: object) -> Handle:
        return Handle(members)

    async def nothing(*_: object, **more: object) -> None: ...

    async def equal(cluster: object) -> Proof:
        return Proof("all replicas are equal", True, "")

    async def handovers(cluster: object, kills: int) -> list[float]:
        return [0.1] * kills

    async def alone(cluster: object, after: int) -> Proof:
        return Proof("the lock never had two holders", True, "")

    async def went_on(cluster: object) -> Proof:
        return Proof("a job went on after kill -9 of its program", True, "")

    monkeypatch.setattr(run, "check_job_resumes", went_on)
    outlived = Proof("a job went on after its cluster was deleted", True, "")
    monkeypatch.setattr(run, "check_job_outlives_cluster", lambda: outlived)
    monkeypatch.setattr(run, "aio", SimpleNamespace(start=start, stop=nothing))
    monkeypatch.setattr(run, "describe_environment", lambda: ENVIRONMENT)
    monkeypatch.setattr(run, "wait_until_healthy", nothing)
    monkeypatch.setattr(run, "open_connections", lambda cluster, _: nullcontext([cluster]))
    monkeypatch.setattr(run, "fault_on_server", Harmless)
    monkeypatch.setattr(run, "LeaderFaultInjector", Harmless)
    monkeypatch.setattr(run, "check_replicas_equal", equal)
    monkeypatch.setattr(run, "measure_handovers", handovers)
    monkeypatch.setattr(run, "check_mutual_exclusion", alone)
    for name, seconds in {"LOAD_S": 0.2, "OBSERVED_S": 0.2, "SETTLE_S": 0.02}.items():
        monkeypatch.setattr(run, name, seconds)
    steps: list[str] = []
    report = asyncio.run(run.run_demo(steps.append, ResultStore(tmp_path)))
    assert report.verdict, report.proofs
    assert len(steps) == run.STEPS
    assert len(report.failover_ms.samples) == run.KILLS
    assert report.acknowledged > 0
    reading = read(tmp_path)
    assert completeness(reading) == "All 4 planned cases were measured."
    assert len(reading.suite.claims) == len(report.proofs)
    [failover] = [one for one in reading.results if one.case.family == "failover"]
    assert failover.case.parameters["clients"] == report.clients == run.CLIENTS
