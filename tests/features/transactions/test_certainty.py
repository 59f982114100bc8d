"""What a commit says about its outcome, with a cluster and databases in this process."""

import asyncio
import threading
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any, cast

import pytest

from raycons import errors
from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.recovery import Prepared
from raycons.features.kv.transactions import Condition
from raycons.features.transactions import transaction
from raycons.features.transactions.commit import TwoPhaseCommit
from raycons.features.transactions.participants import Away, Participant
from raycons.features.transactions.records import TransactionRecords
from raycons.features.transactions.registration import CoordinatorRegistration
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.transport.contract import Address
from tests.features.transactions.interventions import add_database
from tests.runtime.client.cluster import ADDRESSES, Cluster

ID = "0193ee0a1b2c-5e1f9c0a"


class Announced:
    """A registration that needs no lease."""

    def __init__(self, client: AsyncClient) -> None:
        self.records = TransactionRecords(client)
        self.left = False  # whether this process gave its transactions to the resolver

    async def begin(self, participants: Iterable[Participant], timeout_s: float) -> str:
        """Store the databases."""
        for each in participants:
            await add_database(self.records, each)
        await self.records.last_deleted()  # as the real one
        return ID

    def invalidate_databases(self) -> None:
        """Nothing is kept."""

    def unregister(self) -> None:
        """Note it."""
        self.left = True


class Ledger(Participant):
    """Notes what it has to do."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.done: list[str] = []

    def __reduce__(self) -> tuple[Any, ...]:
        return Ledger, (self.address,)

    async def prepare(self, name: str) -> None:
        """Note it."""
        self.done.append("prepare")

    async def commit(self, name: str) -> None:
        """Note it."""
        self.done.append("commit")

    async def roll_back(self, name: str) -> None:
        """Note it."""
        self.done.append("roll back")

    async def prepared(self) -> list[Prepared]:
        """Nothing, ever."""
        return []


def commit(
    registration: Announced, *ledgers: Ledger, conditions: Sequence[Condition] = ()
) -> TwoPhaseCommit:
    """The end of a transaction in these ledgers."""
    participants = {each.address: each for each in ledgers}
    return TwoPhaseCommit(
        cast(CoordinatorRegistration, registration), participants, conditions, (), timeout_s=1.5
    )


@pytest.mark.slow
def test_a_cluster_that_is_lost_after_its_decision() -> None:
    """The resolver may have committed a part already."""

    async def rediscover() -> dict[int, Address]:
        raise errors.ClusterLost("it is gone")

    async def main() -> None:
        cluster = Cluster()
        client = AsyncClient(
            cluster.transport, ADDRESSES, rediscover, ClientSettings(rediscovery_interval_s=0.02)
        )

        class Last(Ledger):
            async def prepare(self, name: str) -> None:
                await super().prepare(name)
                cluster.drop_answers = 1  # that to the decision
                ends.append(asyncio.ensure_future(end()))

        async def end() -> None:
            await cluster.answers_dropped()
            for member in ADDRESSES:
                cluster.kill(member)

        ends: list[asyncio.Future[None]] = []
        ledgers = Ledger("orders"), Last("stock")
        with pytest.raises(errors.OutcomeUnknown, match="it is gone"):
            await commit(Announced(client), *ledgers).run()
        assert [each.done for each in ledgers] == [["prepare"], ["prepare"]]

    asyncio.run(main())


@pytest.mark.slow
def test_the_error_names_the_database_that_is_away() -> None:
    """The answer to the decision was lost, too, but the cluster was asked again."""

    class Last(Ledger):
        async def prepare(self, name: str) -> None:
            cluster.drop_answers = 1

        async def commit(self, name: str) -> None:
            raise Away("it is away")

    cluster = Cluster()

    async def main() -> None:
        client = AsyncClient(cluster.transport, ADDRESSES)
        with pytest.raises(errors.CommitUnfinished, match=r"\(stock: it is away\)"):
            await commit(Announced(client), Last("stock")).run()
        await client.close()

    asyncio.run(main())


@pytest.mark.slow
def test_an_only_writer_that_does_not_answer() -> None:
    """To run it again would be wrong: it may be committed."""

    class Silent(Ledger):
        commits_alone = True

        async def commit_alone(self) -> None:
            await asyncio.Event().wait()

    async def main() -> None:
        client = AsyncClient(Cluster().transport, ADDRESSES)
        with pytest.raises(errors.OutcomeUnknown, match=r"\(orders: it did not answer in time\)"):
            await commit(Announced(client), Silent("orders")).run()
        await client.close()

    asyncio.run(main())


@pytest.mark.slow
def test_a_silent_database_does_not_end_other_transactions() -> None:
    """The cluster answers, so this process can go on as a coordinator."""

    class Silent(Ledger):
        async def roll_back(self, name: str) -> None:
            await asyncio.Event().wait()

    async def main() -> None:
        client = AsyncClient(Cluster().transport, ADDRESSES)
        registration = Announced(client)
        changed = registration.records.kv.key("rate").version == 1
        with pytest.raises(errors.Conflict, match="another program has changed"):
            await commit(
                registration, Ledger("orders"), Silent("stock"), conditions=[changed]
            ).run()
        assert await registration.records.decisions([ID]) == {ID: Outcome.ABORT}
        assert not registration.left
        await client.close()

    asyncio.run(main())


class Handle:
    """A handle on a cluster whose only member may be lost."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._cluster = SimpleNamespace(client=SimpleNamespace(reachable=[1]))

    def kv(self) -> Any:
        """A store without keys."""
        return SimpleNamespace(get=lambda key, timeout: None)

    def lose(self) -> None:
        """Lose the connection to the member."""
        self._cluster.client.reachable.clear()


def test_a_name_leads_to_the_cluster_that_lives(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its predecessor may have ended with the whole of Ray."""
    monkeypatch.setattr(transaction, "connect", Handle)
    monkeypatch.setattr(transaction, "_clusters", {})
    first: Any = transaction._shared_cluster("prod")
    assert transaction._shared_cluster("prod") is first
    first.lose()
    second = transaction._shared_cluster("prod")
    assert second is not first
    assert transaction._shared_cluster("prod") is second


def test_a_cluster_that_is_down_does_not_hold_up_others(monkeypatch: pytest.MonkeyPatch) -> None:
    connecting, answers = threading.Event(), threading.Event()

    def connect(name: str) -> Any:
        if name == "down":
            connecting.set()
            answers.wait(30)
        return Handle(name)

    monkeypatch.setattr(transaction, "connect", connect)
    monkeypatch.setattr(transaction, "_clusters", {})
    with ThreadPoolExecutor(2) as threads:
        waits = threads.submit(transaction._shared_cluster, "down")
        assert connecting.wait(30)
        try:
            threads.submit(transaction._shared_cluster, "prod").result(timeout=2)
        finally:
            answers.set()
        waits.result(timeout=30)
