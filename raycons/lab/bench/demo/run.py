"""The steps of the demonstration: start, load, kills, a partition, a full restart and proofs.

The first kill is for a chart of the clients' writes around it. During the other kills and the
partition, clients record each write, and the proofs check all of them afterwards.
"""

import asyncio
import contextlib
import time
import uuid
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path

import msgspec
import numpy as np

from raycons import aio
from raycons.aio import AsyncCluster
from raycons.errors import ClusterError
from raycons.lab.bench.availability.failover import Milliseconds, RecoveryTimer, milliseconds
from raycons.lab.bench.availability.faults import LeaderFaultInjector
from raycons.lab.bench.coordination.locks import KEY, check_mutual_exclusion, measure_handovers
from raycons.lab.bench.demo.killed_job import check_job_outlives_cluster, check_job_resumes
from raycons.lab.bench.harness.connections import open_connections
from raycons.lab.bench.harness.scratch import scratch_directory, scratch_root
from raycons.lab.bench.keys.loads import WARM_UP_S, write_load, write_operation
from raycons.lab.bench.runs import run_once
from raycons.lab.bench.suite.elections.cases import ElectionCase, election_case, failover_case
from raycons.lab.bench.suite.elections.timeline import record_acknowledgements
from raycons.lab.bench.suite.environment import describe_environment
from raycons.lab.bench.suite.latencies import closed_loop_measurement
from raycons.lab.bench.suite.loads.cases import closed_loop_case, with_duration
from raycons.lab.bench.suite.plan import Plan, PlannedCase
from raycons.lab.bench.suite.records import CheckResult, Result, ResultStore
from raycons.lab.bench.suite.runner import Measurement, begin_suite
from raycons.lab.chaos.faults import Fault, Kill, Partition, serving_member, wait_until_healthy
from raycons.lab.chaos.ledger import Ledger
from raycons.lab.chaos.proofs import Proof, check_replicas_equal
from raycons.lab.chaos.recorded_clients import RECORDED_CLIENTS, HistoryResult, RecordedClients
from raycons.runtime.cluster.status import ClusterStatus
from raycons.runtime.member.clock import boottime

CLIENTS = 64
REPLICAS = 3
KILLS = 5
LOAD_S = 5.0
VALUE_BYTES = 64
SETTLE_S = 0.5  # how long the load runs before each fault
HANDOVERS = 3
PAUSE_S = 0.2
OBSERVED_S = 1.0  # measured before the first kill, after it, and after the member's return

# The start, the load, the first kill, the others, the partition, the lock, the job, the restart,
# the proofs, the lost cluster.
STEPS = 1 + 1 + 1 + KILLS + 1 + 1 + 1 + 1 + 3 + 1

Progress = Callable[[str], None]


class DemoReport(msgspec.Struct, frozen=True, kw_only=True):
    """The results of all steps, and whether all proofs succeeded."""

    verdict: bool
    proofs: list[Proof]
    operations_per_second: int
    p50_ms: float
    p99_ms: float
    failover_ms: Milliseconds  # after kill -9 of the leader
    partition_ms: float
    handover_ms: Milliseconds  # from kill -9 of a lock's holder until the next process has the lock
    restart_s: float  # from the start of all members until the cluster serves
    acknowledged: int  # writes during faults
    unknown: int
    refused: int
    recorded: int  # operations in the clients' history
    history: str | None  # the file with it, if it was not proven to be linearizable
    clients: int
    connections: int
    replicas: int
    storage: str
    transport: str
    elapsed_s: float


async def run_demo(progress: Progress, records: ResultStore) -> DemoReport:
    """Run all steps with a new cluster, in the Ray that this process has joined.

    Args:
        progress: called STEPS times, with the next step.
        records: an empty directory for the results, from which a report can be written.

    Raises ClusterError if the cluster does not serve again. Failed proofs are part of the report.
    """
    began = time.perf_counter()
    plan = demo_plan()
    writes, kills, partition, timeline = plan.cases
    suite = begin_suite(records, plan, describe_environment())
    name = f"demo-{uuid.uuid4().hex[:8]}"
    with (
        scratch_directory("demo") as root,
        RecordedClients(root / "history.jsonl", keep_in=scratch_root()) as recorded_clients,
    ):
        try:
            progress("starting three members on disk")
            cluster = await _start(name, root)
            progress(f"measuring {CLIENTS} clients for {LOAD_S:g} s")
            [load] = await run_once([writes], records, lambda *_: _measure_load(cluster))
            progress("kill -9 of the leader, as clients see it")
            await run_once([timeline], records, lambda *_: _measure_timeline(cluster))
            ledger, recovery = Ledger(CLIENTS), RecoveryTimer()
            async with _running_clients(cluster, ledger, recorded_clients, recovery):
                measure = partial(_measure_faults, cluster, recovery, progress)
                await run_once([kills, partition], records, measure)
            progress(f"kill -9 of the lock's holder, {HANDOVERS} times")
            begun = await cluster.kv().put(KEY, b"0")
            handovers_s = await measure_handovers(cluster, HANDOVERS)
            alone = await check_mutual_exclusion(cluster, after=begun)
            progress("kill -9 of a program in the middle of its job")
            went_on = await check_job_resumes(cluster)
            progress("stopping all members and restarting them from disk")
            await cluster.close()
            await aio.stop(name)
            restarted = time.perf_counter()
            cluster = await _start(name, root)
            restart_s = time.perf_counter() - restarted
            progress("checking every write")
            proofs = await ledger.proofs(cluster)
            progress("comparing the replicas")
            proofs += [await check_replicas_equal(cluster), alone, went_on]
            await recorded_clients.final_reads(cluster.kv())
            await cluster.close()
        finally:
            with contextlib.suppress(ClusterError):
                await aio.stop(name, destroy=True, path=root)
        progress("deleting a job's Ray cluster and all its disks, then rerunning the job")
        proofs.append(await asyncio.to_thread(check_job_outlives_cluster))
        progress("checking the recorded client history")
        evidence = await recorded_clients.check_history()
    kills_s, [partition_s] = (
        records.samples(planned.case.name)["0"].tolist() for planned in (kills, partition)
    )
    report = _report(
        ledger, proofs, evidence, load, kills_s, partition_s, handovers_s, restart_s, began
    )
    claims = tuple(CheckResult(proof.claim, proof.holds, proof.detail) for proof in report.proofs)
    records.begin(msgspec.structs.replace(suite, claims=claims))
    return report


def demo_plan() -> Plan:
    """One round each of the load, the kills, the partition, and the writes around a kill."""
    timeline = failover_case("kill", clients=CLIENTS, connections=1)
    cases = (
        with_duration(closed_loop_case("write", clients=CLIENTS), LOAD_S, WARM_UP_S),
        election_case("kill", trials=KILLS),
        election_case("partition", trials=1),
        msgspec.structs.replace(timeline, before_s=OBSERVED_S, after_s=OBSERVED_S),
    )
    return Plan(profile="demo", cases=cases, rounds=1)


async def _start(name: str, root: Path) -> AsyncCluster:
    cluster = await aio.start(name, replicas=REPLICAS, path=root, fault_injection=True)
    await wait_until_healthy(cluster.status, REPLICAS)
    return cluster


async def _measure_load(cluster: AsyncCluster) -> Measurement:
    async with open_connections(cluster, CLIENTS) as handles:
        load = await write_load(*handles, clients=CLIENTS, seconds=LOAD_S, value_bytes=VALUE_BYTES)
    return closed_loop_measurement(load)


async def _measure_timeline(cluster: AsyncCluster) -> Measurement:
    return await record_acknowledgements(
        write_operation(cluster, VALUE_BYTES),
        LeaderFaultInjector(cluster, "kill", REPLICAS),
        before_s=OBSERVED_S,
        after_s=OBSERVED_S,
        clients=CLIENTS,
    )


async def _measure_faults(
    cluster: AsyncCluster, recovery: RecoveryTimer, progress: Progress, planned: PlannedCase, _: int
) -> Measurement:
    """Inject the faults of a case into the leader, and measure how long each interrupts clients."""
    assert isinstance(planned, ElectionCase)
    waits_s = []
    for number in range(1, planned.trials + 1):
        if planned.fault == "kill":
            progress(f"kill -9 of the leader under load, {number} of {planned.trials}")
        else:
            progress("disconnecting the leader under load")
        await asyncio.sleep(SETTLE_S)
        fault = fault_on_server(planned.fault, await wait_until_healthy(cluster.status, REPLICAS))
        try:
            waits_s.append((await recovery.after(fault)).seconds)
        finally:
            await fault.heal()
            await wait_until_healthy(cluster.status, REPLICAS)
    whole = milliseconds(waits_s)
    return Measurement({"p50_ms": whole.p50, "max_ms": whole.max}, np.array(waits_s))


@contextlib.asynccontextmanager
async def _running_clients(
    cluster: AsyncCluster,
    ledger: Ledger,
    recorded_clients: RecordedClients,
    recovery: RecoveryTimer,
) -> AsyncIterator[None]:
    """Run all clients until the context ends; each then completes its current operation."""
    stopping = False

    async def run(client: int) -> None:
        while not stopping:
            issued = boottime()
            if await ledger.write(cluster, client):
                recovery.acknowledged(issued)
            else:
                await asyncio.sleep(PAUSE_S)

    async with asyncio.TaskGroup() as group:
        for client in range(CLIENTS):
            group.create_task(run(client))
        for client in range(RECORDED_CLIENTS):
            group.create_task(recorded_clients.run(cluster.kv, client, lambda: stopping))
        try:
            yield
        finally:
            stopping = True


def fault_on_server(kind: str, status: ClusterStatus) -> Fault:
    """A kill of the leader, which Ray restarts at once, or a partition from the other members."""
    server = serving_member(status)
    return Kill(server) if kind == "kill" else Partition(status.name, server.id, clients=False)


def _report(
    ledger: Ledger,
    proofs: list[Proof],
    evidence: HistoryResult,
    load: Result,
    kills: list[float],
    partition_s: float,
    handovers_s: list[float],
    restart_s: float,
    began: float,
) -> DemoReport:
    proofs = [*proofs, evidence.proof]
    acknowledged, unknown, refused = ledger.count()
    return DemoReport(
        verdict=all(proof.holds for proof in proofs),
        proofs=proofs,
        operations_per_second=round(load.value("operations_per_second")),
        p50_ms=load.value("p50_ms"),
        p99_ms=load.value("p99_ms"),
        failover_ms=milliseconds(kills),
        partition_ms=round(partition_s * 1e3, 1),
        handover_ms=milliseconds(handovers_s),
        restart_s=round(restart_s, 2),
        acknowledged=acknowledged,
        unknown=unknown,
        refused=refused,
        recorded=evidence.operations,
        history=evidence.history,
        clients=CLIENTS,
        connections=CLIENTS,
        replicas=REPLICAS,
        storage="disk",
        transport="tcp",
        elapsed_s=round(time.perf_counter() - began, 1),
    )
