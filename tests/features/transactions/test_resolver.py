"""The rounds of the resolver, in the process of the test."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import msgspec
import pytest

from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.names import Name, coordinator_of
from raycons.consensus.commitment.recovery import ABANDONED_S, KEEP_S, Mark, Prepared
from raycons.features.transactions.participants import Participant
from raycons.features.transactions.postgres import Postgres
from raycons.features.transactions.records import MARKS, TransactionRecords
from raycons.features.transactions.registration import CoordinatorRegistration
from raycons.features.transactions.resolver import RecoveryRounds
from raycons.features.transactions.unreachable import TTL_S, UnreachableDatabases
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.clock import boottime
from raycons.runtime.state_machines.contract import VERSION
from tests.features.transactions.interventions import add_database
from tests.runtime.client.cluster import ADDRESSES, Cluster

ID = "0193ee0a1b2c-5e1f9c0a"


def run(scenario: Callable[[AsyncClient], Awaitable[None]]) -> None:
    """Run it with a client of a cluster in this process."""

    async def main() -> None:
        client = AsyncClient(Cluster().transport, ADDRESSES)
        await scenario(client)
        await client.close()

    asyncio.run(main())


def test_a_silent_database_does_not_delay_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    """What it holds is finished once it answers."""
    silent = Postgres("host=/nowhere dbname=silent user=app")
    answers, finished = asyncio.Event(), asyncio.Event()
    names: list[str] = []

    async def prepared(self: Postgres) -> Sequence[Prepared]:
        if self.address != silent.address:
            return []
        await answers.wait()
        return [Prepared(name, 5.0) for name in names if not finished.is_set()]

    async def roll_back(self: Postgres, name: str) -> None:
        assert (self.address, [name]) == (silent.address, names)
        finished.set()

    async def scenario(client: AsyncClient) -> None:
        rounds = RecoveryRounds(client, prompt_s=0.05)
        names.append(str(Name(client.cluster, ID, "orders")))
        await add_database(rounds.records, silent)
        async with asyncio.timeout(30):
            for _ in range(3):
                await rounds.resolve()
                assert not rounds.silent  # it may answer yet
            answers.set()
            await finished.wait()
        await rounds.close()

    monkeypatch.setattr(Postgres, "prepared", prepared)
    monkeypatch.setattr(Postgres, "roll_back", roll_back)
    run(scenario)


def test_only_a_failure_that_lasts_is_noted_for_programs() -> None:
    async def scenario(client: AsyncClient) -> None:
        resolver, program = (UnreachableDatabases(TransactionRecords(client).kv) for _ in range(2))
        for now, reasons, noted in (
            (0.0, {"a/b": "closed"}, {}),
            (TTL_S, {}, {}),
            (2 * TTL_S, {"a/b": "closed"}, {}),
            (3 * TTL_S, {"a/b": "refused"}, {"a/b": "refused"}),
            (4 * TTL_S, {}, {}),
        ):
            await resolver.store(reasons, now)
            await program.read()
            assert program.reasons == noted

    run(scenario)


class Careless(Participant):
    """Lists names instead of prepared transactions."""

    address = "careless"

    async def prepare(self, name: str) -> None:
        """Nothing."""

    async def commit(self, name: str) -> None:
        """Nothing."""

    async def roll_back(self, name: str) -> None:
        """Nothing."""

    async def prepared(self) -> Any:
        """See above."""
        return ["a name"]


def test_a_faulty_participant_does_not_stop_the_resolver() -> None:
    """What it may still hold stays open."""

    async def scenario(client: AsyncClient) -> None:
        rounds = RecoveryRounds(client)
        await add_database(rounds.records, Careless())
        await rounds.records.decide(ID, Outcome.COMMIT, [Careless.address])
        for _ in range(3):  # it remains silent
            survey = await rounds.list_open()
            assert Careless.address in rounds.silent
            waits = {each.id: each.waits_for for each in survey.transactions()}
            assert waits == {ID: (Careless.address,)}
        await rounds.close()

    run(scenario)


def test_a_copy_of_a_cluster_leaves_the_transactions_of_the_original_alone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Both have the same UUID, as after `tar`. The original may have committed the other parts."""
    database = Postgres("host=/nowhere dbname=orders user=app")
    held: list[str] = []

    async def prepared(self: Postgres) -> Sequence[Prepared]:
        return [Prepared(name, 2 * ABANDONED_S) for name in held]

    async def roll_back(self: Postgres, name: str) -> None:
        held.remove(name)

    async def main() -> None:
        members = Cluster(), Cluster()
        for each in members:
            each.version = VERSION
        original, copy = (AsyncClient(it.transport, ADDRESSES, cluster="6f0c") for it in members)
        registration = CoordinatorRegistration(original, no_resolver)
        id = await registration.begin([], 10.0)
        held.append(str(Name("6f0c", id, "orders")))
        for client, is_left in ((copy, True), (original, False)):
            rounds = RecoveryRounds(client)
            await add_database(rounds.records, database)
            (found,) = (await rounds.resolve()).transactions()
            assert (found.forgotten, bool(held)) == (is_left, is_left)
            await rounds.close()
            await client.close()

    monkeypatch.setattr(Postgres, "prepared", prepared)
    monkeypatch.setattr(Postgres, "roll_back", roll_back)
    asyncio.run(main())


async def no_resolver() -> Any:
    return lambda pickled: None


def test_a_cluster_knows_a_coordinator_for_a_week_after_its_last_transaction(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def main() -> None:
        members = Cluster()
        members.version = VERSION
        client = AsyncClient(members.transport, ADDRESSES)
        busy, idle = (CoordinatorRegistration(client, no_resolver) for _ in range(2))
        ids = [coordinator_of(await each.begin([], 10.0)) for each in (busy, idle)]
        records = busy.records
        long_ago = Mark(time.time() - KEEP_S - 1, await records.kv.put("now", b""))
        await records.kv.put(MARKS, msgspec.msgpack.encode([long_ago]))
        monkeypatch.setattr(
            "raycons.features.transactions.registration.boottime", lambda: boottime() + KEEP_S
        )
        assert coordinator_of(await busy.begin([], 10.0)) == ids[0]
        await records.delete_decisions(())
        of_an_earlier_release = "5e1f9c0a7b2d"
        assert await records.unknown([*ids, of_an_earlier_release]) == {ids[1]}
        await client.close()

    asyncio.run(main())
