"""A short run on real members passes all proofs, and each proof can fail."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from raycons import aio
from raycons.aio import AsyncCluster
from raycons.errors import Unavailable
from raycons.lab.chaos.ledger import LEDGER, REFUSED, Ledger
from raycons.lab.chaos.proofs import Proof
from raycons.lab.chaos.target import ClusterUnderTest
from raycons.selftest.chaos import run
from raycons.selftest.chaos.report import ChaosReport
from raycons.selftest.chaos.run import ChaosPlan, run_chaos
from raycons.selftest.chaos.workloads.limiters import LIMIT, LimiterWorkload, Permit, within_limit
from raycons.selftest.chaos.workloads.maps import MapWorkload
from raycons.selftest.chaos.workloads.queues import QueueWorkload
from raycons.verify import read_history
from raycons.verify.history import KEY_VALUE_OPERATIONS
from tests.runtime.cluster.cluster_factory import ClusterFactory

pytestmark = pytest.mark.timeout(180)


def unleashed(cluster_factory: ClusterFactory, plan: ChaosPlan) -> ChaosReport:
    """Run the plan on the cluster factory's cluster; no key of it may be left if all is well."""

    async def whole() -> ChaosReport:
        async with await aio.connect(cluster_factory.name) as cluster:
            report = await run_chaos(
                cluster,
                plan,
                scratch=cluster_factory.root,
                keep_in=cluster_factory.root,
                progress=lambda *_: None,
            )
        async with await aio.connect(cluster_factory.name) as cluster:
            left = await cluster.kv().range(prefix="chaos/")
            assert bool(await cluster.jobs()) is not report.verdict
        assert bool(left) is not report.verdict
        return report

    return asyncio.run(whole())


def test_all_proofs_hold_after_a_few_faults(cluster_factory: ClusterFactory) -> None:
    cluster_factory.start(fault_injection=True).close()
    report = unleashed(cluster_factory, ChaosPlan(7.0, ("kill", "deaf", "pause", "stop"), seed=2))
    assert [proof for proof in report.proofs if not proof.holds] == []
    assert report.verdict
    assert [one.note for one in report.incidents if one.note] == []
    assert report.acknowledged > 200
    assert report.recorded > 200
    history = read_history(cluster_factory.root / "history.jsonl")
    assert {one.op for one in history if not one.unknown} == KEY_VALUE_OPERATIONS
    assert sum(report.acknowledged_per_second) == pytest.approx(report.acknowledged, abs=50)


def test_each_proof_fails_where_its_claim_is_not_true(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster_factory.start().close()
    prove, digest = run._run_checks, AsyncCluster.digest

    async def sabotage(target: ClusterUnderTest, ledger: Ledger, *rest: Any) -> list[Proof]:
        kv, keys = target.kv(), f"{ledger.prefix}{LEDGER}"
        for client in [*range(4)] * 2:  # the run may have been too short for two writes each
            assert await ledger.write(target.cluster, client)
        await kv.delete(f"{keys}000/00000000")  # acknowledged, and lost
        await kv.put(f"{keys}001/00000001", (await kv.get(f"{keys}001/00000001")) or b"")  # twice
        ledger.outcomes[2][1] = REFUSED  # and yet it is there
        await kv.delete(f"{keys}003/00000000")
        await kv.put(f"{keys}003/00000000", b"late")  # after those that followed it
        for name in "abcd":
            await kv.put(f"{ledger.prefix}witness/0{name}", b"out of nowhere")
        return await prove(target, ledger, *rest)

    async def another(cluster: AsyncCluster, member: int) -> tuple[int, str]:
        index, state = await digest(cluster, member)
        return index, state if member != 2 else "other"

    async def receipt_twice(workload: QueueWorkload) -> Proof:
        await workload._handle().kv().put(f"{workload._receipts}again", b"0")
        return await queue_proof(workload)

    async def too_many_permits(workload: LimiterWorkload) -> Proof:
        return within_limit([*workload._permits, *[Permit(0.0, 0.1)] * (LIMIT + 1)])

    async def other_result(workload: MapWorkload) -> Proof:
        next(iter(workload._readings.values())).append([(0, "read before")])
        return await map_proof(workload)

    queue_proof, map_proof = QueueWorkload.proof, MapWorkload.proof
    monkeypatch.setattr(QueueWorkload, "proof", receipt_twice)
    monkeypatch.setattr(LimiterWorkload, "proof", too_many_permits)
    monkeypatch.setattr(MapWorkload, "proof", other_result)
    monkeypatch.setattr(run, "_run_checks", sabotage)
    monkeypatch.setattr(AsyncCluster, "digest", another)
    report = unleashed(cluster_factory, ChaosPlan(0.0, ("transfer",)))
    assert not report.verdict
    assert {proof.claim for proof in report.proofs if proof.holds} == {
        "the cluster recovered after every round",  # see test_report
        "a lock never had two holders",  # see test_coordination
        "a semaphore never had more than 2 holders",
        "a watch delivered every change once, in order",
    }
    assert len(report.proofs) == 13
    assert report.history is not None
    assert Path(report.history).parent == cluster_factory.root


@pytest.mark.long
def test_what_cannot_be_read_in_the_end_is_a_proof_that_fails(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def nobody_answers(*_: Any) -> list[Proof]:
        raise Unavailable("no leader answered")

    cluster_factory.start(storage="memory").close()
    monkeypatch.setattr(run, "_run_checks", nobody_answers)
    report = unleashed(cluster_factory, ChaosPlan(0.0, ("transfer",)))
    assert not report.verdict
    failed = [proof for proof in report.proofs if not proof.holds]
    assert [proof.detail for proof in failed[:1]] == ["no leader answered"]
