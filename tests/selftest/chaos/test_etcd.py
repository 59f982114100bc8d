"""`raycons chaos --etcd`: its clients, its watch, and whole runs."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from raycons.errors import BadArgument, OutcomeUnknown
from raycons.features.etcd.schema import Message
from raycons.lab.chaos.etcd_client import EtcdClient
from raycons.lab.chaos.kinds import select_kinds
from raycons.lab.chaos.ledger import REFUSED, UNKNOWN
from raycons.lab.chaos.proofs import Proof
from raycons.lab.chaos.recorded_clients import RecordedClients
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.selftest.chaos.etcd_ledger import CLAIM, EtcdLedger
from raycons.selftest.chaos.run import ChaosPlan
from tests.cli.sandbox import Sandbox
from tests.features.etcd.gateway_cluster import GatewayCluster, gateway_cluster
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.runtime.cluster.etcd_http import free_port
from tests.selftest.chaos.test_run import unleashed

NO_CLUSTER: Any = None  # these writers do not use the handle


def test_gateways_are_killed_only_if_the_load_uses_them() -> None:
    assert "gateway" in select_kinds((), ClusterSettings(), through_gateways=True)
    assert "gateway" not in select_kinds((), ClusterSettings())
    with pytest.raises(BadArgument, match="does not go through etcd's protocol"):
        select_kinds(["gateway"], ClusterSettings())


@pytest.fixture(scope="module")
def members(tmp_path_factory: pytest.TempPathFactory) -> Any:
    with gateway_cluster(tmp_path_factory.mktemp("gateway_cluster")) as made:
        yield made


@pytest.mark.slow
def test_recorded_clients_of_two_gateways_are_linearizable(
    members: GatewayCluster, tmp_path: Path
) -> None:
    urls = [members.gateway().url for _ in range(2)]
    turns = iter(range(200))

    async def story() -> Proof:
        async with contextlib.aclosing(EtcdClient()) as client:
            assert await client.add_gateways(urls) == ""
            with RecordedClients(tmp_path / "history.jsonl", keep_in=tmp_path) as recorded_clients:
                await asyncio.gather(
                    *(
                        recorded_clients.run(lambda: client, id, lambda: next(turns, None) is None)
                        for id in range(4)
                    )
                )
                return (await recorded_clients.check_history()).proof

    proof = asyncio.run(story())
    assert proof.holds, proof.detail
    assert proof.detail.startswith("200 operations")


class Breaking(EtcdClient):
    """Its watches end after one change, and resume `shift` revisions from where they should."""

    def __init__(self, shift: int) -> None:
        super().__init__()
        self._shift, self._resumes = shift, False

    async def watch(self, start: str, end: str, revision: int) -> AsyncIterator[Message]:
        shifted, self._resumes = revision + self._shift * self._resumes, True
        async for response in super().watch(start, end, shifted):
            del response.events[4 if self._shift < 0 else 2 :]
            yield response
            if response.events:
                return


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shift", "detail"),
    [
        (0, "3 transactions; streams: "),
        (1, "1 changes were not delivered"),
        (-1, "do not increase"),
    ],
)
def test_the_watch_proves_that_nothing_is_missed_or_repeated(
    members: GatewayCluster, shift: int, detail: str
) -> None:
    url = members.gateway().url

    async def story() -> Proof:
        async with contextlib.aclosing(Breaking(shift)) as client:
            await client.add_gateways([url])
            ledger = EtcdLedger(1, f"shift{shift}/", client)
            async with ledger.watch_in_background():
                for _ in range(3):
                    assert await ledger.write(NO_CLUSTER, 0)
                return await ledger.watch_proof()

    proof = asyncio.run(story())
    assert (proof.holds, detail in proof.detail) == (shift == 0, True), proof.detail


@pytest.mark.slow
def test_the_watch_ignores_the_keys_of_other_workloads(members: GatewayCluster) -> None:
    url = members.gateway().url

    async def story() -> Proof:
        async with contextlib.aclosing(EtcdClient()) as client:
            await client.add_gateways([url])
            ledger = EtcdLedger(1, "shared/", client)
            async with ledger.watch_in_background():
                await client.put_all([("shared/receipts/1", b"1")])
                assert await ledger.write(NO_CLUSTER, 0)
                return await ledger.watch_proof()

    proof = asyncio.run(story())
    assert proof.holds, proof.detail


def test_a_write_is_refused_only_if_it_was_not_sent() -> None:
    class Broken(EtcdClient):
        async def put_all(self, pairs: Any) -> int:
            raise OutcomeUnknown("Socket closed")

    async def outcomes(client: EtcdClient) -> list[list[int]]:
        async with contextlib.aclosing(client):
            assert "is not serving" in await client.add_gateways(
                [f"http://127.0.0.1:{free_port()}"]
            )
            ledger = EtcdLedger(1, "", client)
            for _ in range(2):
                assert not await ledger.write(NO_CLUSTER, 0)
            return ledger.outcomes

    assert asyncio.run(outcomes(EtcdClient())) == [[REFUSED, REFUSED]]
    assert asyncio.run(outcomes(Broken())) == [[UNKNOWN], [UNKNOWN], []]  # a new client each time


@pytest.mark.long
@pytest.mark.timeout(300)
def test_all_proofs_hold_after_members_and_gateways_were_killed(
    cluster_factory: ClusterFactory,
) -> None:
    cluster_factory.start().close()
    with pytest.raises(BadArgument, match="must serve etcd's protocol"):
        unleashed(cluster_factory, ChaosPlan(0.0, etcd=True))
    cluster_factory.start(etcd=free_port()).close()
    report = unleashed(cluster_factory, ChaosPlan(30.0, ("gateway", "kill", "stop"), etcd=True))
    assert [proof for proof in report.proofs if not proof.holds] == []
    assert [one.note for one in report.incidents if one.note] == []
    assert "gateway" in {one.kind for one in report.faults}
    assert report.unknown + report.refused > 0  # the load did depend on the gateway
    assert min(report.acknowledged, report.recorded) > 100
    (watch,) = (proof for proof in report.proofs if proof.claim == CLAIM)
    assert not watch.detail.endswith("streams: 1")


@pytest.mark.long
@pytest.mark.timeout(400)
def test_the_command_opens_gateways_of_its_own() -> None:
    with contextlib.closing(Sandbox()) as sandbox:
        told = ("--etcd", "--minutes", "0.1", "--faults", "gateway", "--format", "json")
        done = sandbox.run("chaos", *told, timeout_s=300)
    assert done.returncode == 0, done.stderr.decode()
    report = json.loads(done.stdout)
    assert (report["etcd"], len(report["proofs"])) == (True, 14)
    assert report["faults"][0]["kind"] == "gateway"
