"""A whole run: rounds of faults under load, and then the proofs."""

import asyncio
import contextlib
import time
import uuid
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from raycons.aio import AsyncCluster
from raycons.config import WITH_A_LOG
from raycons.errors import RayconsError
from raycons.lab.chaos.faults import wait_until_healthy
from raycons.lab.chaos.hosts import Hosts
from raycons.lab.chaos.kinds import EXCLUSIVE_KINDS, select_kinds
from raycons.lab.chaos.ledger import Ledger
from raycons.lab.chaos.nodes import Nodes
from raycons.lab.chaos.proofs import Proof
from raycons.lab.chaos.recorded_clients import RECORDED_CLIENTS, HistoryResult, RecordedClients
from raycons.lab.chaos.schedule import rounds
from raycons.lab.chaos.target import ClusterUnderTest
from raycons.runtime.cluster.status import ClusterStatus
from raycons.selftest.chaos.coordination import LockWorkload
from raycons.selftest.chaos.registers import RegisterLedger
from raycons.selftest.chaos.report import ChaosReport, FaultRound, availability, by_kind, recovered
from raycons.selftest.chaos.rounds import Nemesis
from raycons.selftest.chaos.timeline import Timeline
from raycons.selftest.chaos.workloads.contract import PAUSE_S, FeatureWorkload, Stopped
from raycons.selftest.chaos.workloads.limiters import LimiterWorkload
from raycons.selftest.chaos.workloads.maps import MapWorkload
from raycons.selftest.chaos.workloads.queues import QueueWorkload

RECORDED_INTERVAL_S = 0.02
CHECK_TIMEOUT_S = 120.0  # the timeout for checking the history
WARM_UP_S = 1.0  # the duration of the load before the first fault

Progress = Callable[[float, str], None]  # called with the elapsed seconds and the next step
Client = Callable[[Stopped], Coroutine[Any, Any, None]]
WRITERS = 16
WRITE_INTERVAL_S = 0.02  # between two writes of a writer; it limits how many the audit must read


class ChaosPlan(msgspec.Struct, frozen=True):
    """The parameters of a run."""

    seconds: float  # of faults; the last round is completed
    kinds: tuple[str, ...] = ()  # empty: all possible ones
    seed: int = 0
    ray_failures_percent: int = 0  # the setting of this Ray, for the report
    etcd: bool = False  # the writers and the recorded clients use the cluster's gateways


async def run_chaos(
    cluster: AsyncCluster,
    plan: ChaosPlan,
    *,
    scratch: Path,
    keep_in: Path,
    progress: Progress,
    nodes: Nodes | None = None,
    hosts: Hosts | None = None,
) -> ChaosReport:
    """Inject faults into a cluster under load, and check its guarantees.

    Args:
        cluster: all its members must run. They also run afterwards, unless a proof fails.
        plan: the parameters.
        scratch: a directory for the history.
        keep_in: a directory to keep the history in if its proof fails.
        progress: called before each round and each proof.
        nodes: the cluster's nodes, if they may be killed.
        hosts: the cluster's hosts, if they may be disconnected.

    Raises:
        BadArgument: an unknown kind of fault, or one that is impossible for this cluster.
        ClusterError: not all members ran at the start.
    """
    kinds = select_kinds(
        plan.kinds,
        cluster.cluster_spec.settings,
        on_own_nodes=nodes is not None,
        on_own_hosts=hosts is not None,
        through_gateways=plan.etcd,
    )
    prefix = f"chaos/{uuid.uuid4().hex[:8]}/"
    target = ClusterUnderTest(cluster, nodes, hosts)
    logged = cluster.cluster_spec.settings.protocol in WITH_A_LOG
    before = await wait_until_healthy(target.status, cluster.cluster_spec.settings.size)
    async with _heal_on_exit(target), _ledger(target, plan, prefix) as ledger:
        with RecordedClients(
            scratch / "history.jsonl",
            keep_in=keep_in,
            prefix=prefix,
            pace_s=RECORDED_INTERVAL_S,
            seed=plan.seed,
        ) as recorded_clients:
            coordination = None
            if logged:
                coordination = LockWorkload(lambda: target.cluster, prefix, plan.seed)
            workloads = _workloads(target, prefix) if logged else []
            timeline = Timeline()
            clients: list[Client] = [
                *(partial(_write, target, ledger, timeline, it) for it in range(WRITERS)),
                *(
                    partial(recorded_clients.run, target.workload_kv, it)
                    for it in range(RECORDED_CLIENTS)
                ),
                *([coordination.run] if coordination else []),
                *(workload.run for workload in workloads),
            ]
            async with _running(clients):
                course = await _run_rounds(target, timeline, plan, kinds, progress)
            proofs = [recovered(course.incidents)]
            try:
                proofs += [await workload.proof() for workload in workloads]
                proofs += await _run_checks(target, ledger, plan, progress)
                await recorded_clients.final_reads(target.kv())
            except RayconsError as error:
                proofs.append(Proof("the cluster's data can be read", False, str(error)))
            progress(plan.seconds, "checking the history of the recorded clients")
            evidence = await recorded_clients.check_history(CHECK_TIMEOUT_S)
            if coordination is not None:
                proofs += await asyncio.to_thread(coordination.proofs)
        report = _report(plan, before, ledger, [*proofs, evidence.proof], evidence, course)
        if report.verdict:
            for workload in workloads:
                await workload.clear()
            await ledger.clear(target.cluster, recorded_clients.keys)
        return report


@contextlib.asynccontextmanager
async def _heal_on_exit(target: ClusterUnderTest) -> AsyncIterator[None]:
    try:
        yield
    finally:
        await target.heal_members()
        await target.close()


def _ledger(
    target: ClusterUnderTest, plan: ChaosPlan, prefix: str
) -> contextlib.AbstractAsyncContextManager[Ledger]:
    if plan.etcd:
        from raycons.selftest.chaos.etcd_ledger import gateway_ledger  # it imports protobuf

        return gateway_ledger(target, WRITERS, prefix)
    logged = target.cluster_spec.settings.protocol in WITH_A_LOG
    return contextlib.nullcontext((Ledger if logged else RegisterLedger)(WRITERS, prefix))


def _workloads(target: ClusterUnderTest, prefix: str) -> list[FeatureWorkload]:
    kinds = QueueWorkload, LimiterWorkload, MapWorkload
    return [kind(lambda: target.cluster, prefix) for kind in kinds]


@contextlib.asynccontextmanager
async def _running(clients: Sequence[Client]) -> AsyncIterator[None]:
    """Run the clients until the end of the block; each then finishes its current operation."""
    stopping = asyncio.Event()
    async with asyncio.TaskGroup() as group:
        for client in clients:
            group.create_task(client(stopping.is_set))
        try:
            yield
        finally:
            stopping.set()


async def _write(
    target: ClusterUnderTest, ledger: Ledger, timeline: Timeline, client: int, stopped: Stopped
) -> None:
    while not stopped():
        issued = time.monotonic()
        try:
            done = await ledger.write(target.cluster, client)
        except RayconsError:
            done = False  # the ledger records it as unknown
        if done:
            timeline.acknowledged(issued, time.monotonic())
        await asyncio.sleep(WRITE_INTERVAL_S if done else PAUSE_S)


class _RunRecord(NamedTuple):
    begin: float
    end: float
    incidents: list[FaultRound]
    timeline: Timeline


async def _run_rounds(
    target: ClusterUnderTest,
    timeline: Timeline,
    plan: ChaosPlan,
    kinds: Sequence[str],
    progress: Progress,
) -> _RunRecord:
    """Carry out rounds until the end, or until the cluster does not recover."""
    incidents: list[FaultRound] = []
    begin = time.monotonic()
    carrier = Nemesis(target, timeline, begin=begin, size=target.cluster_spec.settings.size)
    await asyncio.sleep(WARM_UP_S)
    for planned in rounds(plan.seed, kinds, EXCLUSIVE_KINDS):
        past = time.monotonic() - begin
        if past >= plan.seconds:
            break
        progress(past, " and ".join(one.kind for one in planned.faults))
        incidents.append(await carrier.run_round(planned))
        if incidents[-1].whole_s is None:
            break
    return _RunRecord(begin, time.monotonic(), incidents, timeline)


async def _run_checks(
    target: ClusterUnderTest, ledger: Ledger, plan: ChaosPlan, progress: Progress
) -> list[Proof]:
    progress(plan.seconds, "accounting for every write")
    proofs = await ledger.proofs(target.cluster)
    progress(plan.seconds, "comparing the replicas")
    proofs.append(await ledger.compare(target.cluster))
    return proofs


def _report(
    plan: ChaosPlan,
    status: ClusterStatus,
    ledger: Ledger,
    proofs: list[Proof],
    evidence: HistoryResult,
    course: _RunRecord,
) -> ChaosReport:
    acknowledged, unknown, refused = ledger.count()
    per_second = course.timeline.per_second(course.begin, course.end)
    silence = course.timeline.silence_s(course.begin, course.end)
    return ChaosReport(
        verdict=all(proof.holds for proof in proofs),
        proofs=proofs,
        seed=plan.seed,
        rounds=len(course.incidents),
        faults=by_kind(course.incidents),
        available=availability(per_second),
        longest_silence_ms=round(silence * 1e3, 1),
        acknowledged=acknowledged,
        unknown=unknown,
        refused=refused,
        recorded=evidence.operations,
        history=evidence.history,
        replicas=len(status.members),
        storage=status.storage,
        protocol=status.protocol,
        transport=status.transport,
        reads=status.reads,
        etcd=plan.etcd,
        ray_failures_percent=plan.ray_failures_percent,
        seconds=round(course.end - course.begin, 1),
        incidents=course.incidents,
        acknowledged_per_second=per_second,
    )
