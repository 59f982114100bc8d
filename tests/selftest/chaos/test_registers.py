"""Registers (CASPaxos) under faults: each proof can fail, and a real run passes all of them."""

import asyncio
from typing import Any

import msgspec
import pytest

from raycons import aio
from raycons.consensus.paxos.messages import NO_BALLOT, Ballot
from raycons.consensus.quorum import Flexible, Majority
from raycons.lab.chaos.ledger import LEDGER, REFUSED, TALLY, UNKNOWN, Ledger, TallyEntry
from raycons.lab.chaos.proofs import Proof
from raycons.lab.chaos.target import ClusterUnderTest
from raycons.runtime.client.shell import AsyncClient
from raycons.selftest.chaos import run
from raycons.selftest.chaos.registers import CLAIM, disagreements, tally_proof
from raycons.selftest.chaos.report import ChaosReport
from raycons.selftest.chaos.run import ChaosPlan, run_chaos
from tests.runtime.cluster.cluster_factory import ClusterFactory

OLD, NEW = Ballot(1, 1, 7), Ballot(2, 3, 7)


@pytest.mark.parametrize(
    ("told", "number", "version", "finding"),
    [
        ([3, 5, UNKNOWN, 9], 3, 3, ""),
        ([3, 5, UNKNOWN, 9], 3, 4, ""),
        ([3, 5, UNKNOWN, 9], 2, 4, ""),  # of unknown outcome: it came late
        ([3, REFUSED], 0, 1, ""),
        ([], -1, 0, ""),
        ([3, 5], 1, 3, "was put 3 times"),
        ([3, 5], 1, 1, "was put 1 times"),
        ([3, 5], 0, 2, "holds 0, and 1 was the last"),
        ([3, REFUSED], 1, 1, "holds 1, and 0 was the last"),
        ([5, 3], 1, 2, "do not increase"),
    ],
)
def test_a_tally_reveals_lost_repeated_and_disordered_puts(
    told: list[int], number: int, version: int, finding: str
) -> None:
    proof = tally_proof([told], {0: TallyEntry(number, version)} if version else {})
    assert proof.holds == (not finding)
    assert finding in proof.detail


def test_replicas_agree_where_a_quorum_holds_the_newest_and_a_ballot_has_one_value() -> None:
    old, new = (OLD, False, b"old"), (NEW, False, b"new")
    three = Majority({1, 2, 3})
    assert disagreements({1: {b"k": new}, 2: {b"k": old}, 3: {b"k": new}}, three) == ([], [])
    assert disagreements({1: {b"k": new}, 2: {b"k": old}, 3: {}}, three) == ([b"k"], [])
    # One acceptance chooses where all three prepare.
    small = Flexible({1, 2, 3}, prepare=3, accept=1)
    assert disagreements({1: {b"k": new}, 2: {b"k": old}, 3: {}}, small) == ([], [])
    # Deleted, and erased by two already; or promised, and nothing accepted.
    assert disagreements({1: {b"k": (NEW, True, b"")}, 2: {}, 3: {}}, three) == ([], [])
    assert disagreements({1: {b"k": (NO_BALLOT, True, b"")}, 2: {}, 3: {}}, three) == ([], [])
    other = {b"k": (NEW, False, b"x")}
    _, [finding] = disagreements({1: {b"k": new}, 2: {b"k": new}, 3: other}, three)
    assert "different values of b'k'" in finding


def unleashed(cluster_factory: ClusterFactory, plan: ChaosPlan) -> ChaosReport:
    async def whole() -> ChaosReport:
        async with await aio.connect(cluster_factory.name) as cluster:
            return await run_chaos(
                cluster,
                plan,
                scratch=cluster_factory.root,
                keep_in=cluster_factory.root,
                progress=lambda *_: None,
            )

    return asyncio.run(whole())


@pytest.mark.timeout(180)
def test_all_proofs_hold_of_registers_and_each_fails_where_its_claim_is_not_true(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster_factory.start(protocol="caspaxos").close()
    report = unleashed(cluster_factory, ChaosPlan(0.5, ("pause",), seed=1))
    assert [proof for proof in report.proofs if not proof.holds] == []
    assert [one.note for one in report.incidents if one.note] == []
    assert (report.protocol, report.acknowledged > 20, report.recorded > 20) == (
        "caspaxos",
        True,
        True,
    )

    prove, inspect = run._run_checks, AsyncClient.inspect

    async def sabotage(target: ClusterUnderTest, ledger: Ledger, *rest: Any) -> list[Proof]:
        kv, keys = target.kv(), f"{ledger.prefix}{LEDGER}"
        await kv.delete(f"{keys}000/00000000")  # acknowledged, and lost
        await kv.put(f"{keys}001/00000001", (await kv.get(f"{keys}001/00000001")) or b"")  # twice
        ledger.outcomes[2][1] = REFUSED  # and yet it is there
        await kv.put(f"{ledger.prefix}{TALLY}003", b"0")
        for name in "abcd":
            await kv.put(f"{ledger.prefix}witness/0{name}", b"out of nowhere")
        return await prove(target, ledger, *rest)

    async def another(client: AsyncClient, member: int | None = None, **asked: Any) -> Any:
        said = await inspect(client, member, **asked)
        if member == 2 and said.get("registers"):
            key, ballot, deleted, _ = said["registers"][0]
            said["registers"][0] = key, ballot, deleted, b"other"
        return said

    monkeypatch.setattr(run, "_run_checks", sabotage)
    monkeypatch.setattr(AsyncClient, "inspect", another)
    report = unleashed(cluster_factory, ChaosPlan(0.0, ("pause",)))
    held = {proof.claim for proof in report.proofs if proof.holds}
    assert held == {"the cluster recovered after every round"}
    assert CLAIM in {proof.claim for proof in report.proofs}
    assert len(report.proofs) == 7
    assert msgspec.json.encode(report)
