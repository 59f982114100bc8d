"""A whole run: rounds of faults under load, and then the proofs."""

from __future__ import annotations

import asyncio
import contextlib
import time
import uuid
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from raycons.aio import AsyncCluster
from raycons.chaos.coordination import Coordination
from raycons.chaos.faults import until_whole
from raycons.chaos.hosts import Hosts
from raycons.chaos.kinds import ALONE, chosen
from raycons.chaos.ledger import Ledger
from raycons.chaos.load import WRITERS, Load
from raycons.chaos.nodes import Nodes
from raycons.chaos.proofs import Proof
from raycons.chaos.recorded_clients import Evidence, Witnesses
from raycons.chaos.registers import RegisterLedger
from raycons.chaos.report import ChaosReport, Incident, availability, by_kind, recovered
from raycons.chaos.rounds import Rounds
from raycons.chaos.schedule import rounds
from raycons.chaos.target import Target
from raycons.cluster.status import ClusterStatus
from raycons.config import WITH_A_LOG
from raycons.errors import RayconsError

WITNESS_PACE_S = 0.02
CHECK_S = 120.0  # the timeout for checking the history
WARM_UP_S = 1.0  # the duration of the load before the first fault

Progress = Callable[[float, str], None]  # called with the elapsed seconds and the next step


class Plan(msgspec.Struct, frozen=True):
    """The parameters of a run."""

    seconds: float  # of faults; the last round is completed
    kinds: tuple[str, ...] = ()  # empty: all possible ones
    seed: int = 0
    ray_failures_percent: int = 0  # the setting of this Ray, for the report
    etcd: bool = False  # the writers and the recorded clients use the cluster's gateways


async def unleash(
    cluster: AsyncCluster,
    plan: Plan,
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
    kinds = chosen(
        plan.kinds,
        cluster.charter.settings,
        on_own_nodes=nodes is not None,
        on_own_hosts=hosts is not None,
        through_gateways=plan.etcd,
    )
    prefix = f"chaos/{uuid.uuid4().hex[:8]}/"
    target = Target(cluster, nodes, hosts)
    logged = cluster.charter.settings.protocol in WITH_A_LOG
    before = await until_whole(target.status, cluster.charter.settings.size)
    async with _healed(target), _ledger(target, plan, prefix) as ledger:
        with Witnesses(
            scratch / "history.jsonl",
            keep_in=keep_in,
            prefix=prefix,
            pace_s=WITNESS_PACE_S,
            seed=plan.seed,
        ) as witnesses:
            coordination = None
            if logged:
                coordination = Coordination(lambda: target.cluster, prefix, plan.seed)
            load = Load(target, ledger, witnesses, coordination)
            course = await _under_load(target, load, plan, kinds, progress)
            proofs = [recovered(course.incidents)]
            try:
                proofs += await _proofs(target, ledger, plan, progress)
                await witnesses.look(target.kv())
            except RayconsError as error:
                proofs.append(Proof("the cluster's data can be read", False, str(error)))
            progress(plan.seconds, "checking the history of the recorded clients")
            evidence = await witnesses.testify(CHECK_S)
            if coordination is not None:
                proofs += await asyncio.to_thread(coordination.proofs)
        report = _report(plan, before, ledger, [*proofs, evidence.proof], evidence, load, course)
        if report.verdict:
            await ledger.clear(target.cluster, witnesses.keys)
        return report


@contextlib.asynccontextmanager
async def _healed(target: Target) -> AsyncIterator[None]:
    try:
        yield
    finally:
        await target.heal_members()
        await target.close()


def _ledger(
    target: Target, plan: Plan, prefix: str
) -> contextlib.AbstractAsyncContextManager[Ledger]:
    if plan.etcd:
        from raycons.chaos.etcd_ledger import through_gateways  # it imports protobuf

        return through_gateways(target, WRITERS, prefix)
    logged = target.charter.settings.protocol in WITH_A_LOG
    return contextlib.nullcontext((Ledger if logged else RegisterLedger)(WRITERS, prefix))


class _Course(NamedTuple):
    begin: float
    end: float
    incidents: list[Incident]


async def _under_load(
    target: Target, load: Load, plan: Plan, kinds: Sequence[str], progress: Progress
) -> _Course:
    """Carry out rounds until the end, or until the cluster does not recover."""
    incidents: list[Incident] = []
    async with load.at_work():
        begin = time.monotonic()
        size = target.charter.settings.size
        carrier = Rounds(target, load.timeline, begin=begin, size=size)
        await asyncio.sleep(WARM_UP_S)
        for planned in rounds(plan.seed, kinds, ALONE):
            past = time.monotonic() - begin
            if past >= plan.seconds:
                break
            progress(past, " and ".join(one.kind for one in planned.faults))
            incidents.append(await carrier.carry_out(planned))
            if incidents[-1].whole_s is None:
                break
        end = time.monotonic()
    return _Course(begin, end, incidents)


async def _proofs(target: Target, ledger: Ledger, plan: Plan, progress: Progress) -> list[Proof]:
    progress(plan.seconds, "accounting for every write")
    proofs = await ledger.proofs(target.cluster)
    progress(plan.seconds, "comparing the replicas")
    proofs.append(await ledger.compare(target.cluster))
    return proofs


def _report(
    plan: Plan,
    status: ClusterStatus,
    ledger: Ledger,
    proofs: list[Proof],
    evidence: Evidence,
    load: Load,
    course: _Course,
) -> ChaosReport:
    acknowledged, unknown, refused = ledger.count()
    per_second = load.timeline.per_second(course.begin, course.end)
    silence = load.timeline.silence_s(course.begin, course.end)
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
