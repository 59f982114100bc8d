"""`raycons down --destroy` while databases wait for decisions."""

import io
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

import raycons
from raycons.cli.main import run
from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.names import Name
from raycons.features.api.blocking import Cluster
from raycons.features.transactions.postgres import Postgres
from raycons.features.transactions.records import TransactionRecords
from raycons.features.transactions.resolver import check_resolver_access, start_resolver
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.pickles import dumps
from tests.features.transactions.bank import START, Bank, move
from tests.features.transactions.interventions import add_database
from tests.waiting import eventually

AWAY = Postgres("host=/nowhere dbname=orders user=app")


@pytest.fixture
def waiting(cluster: Cluster) -> Iterator[str]:
    """A committed transaction of the cluster that a database has not committed yet."""
    id = f"0193ee0a1b2c-{secrets.token_hex(4)}"

    async def commit(client: AsyncClient) -> None:
        records = TransactionRecords(client)
        await add_database(records, AWAY)
        await records.decide(id, Outcome.COMMIT, [AWAY.address])

    async def forget(client: AsyncClient) -> None:
        await TransactionRecords(client).remove_database(AWAY.address)
        await TransactionRecords(client).close([id])

    cluster._client.run(commit)
    yield id
    cluster._client.run(forget)


@pytest.mark.long
def test_a_cluster_without_a_majority_still_has_its_decisions(
    cluster: Cluster,
    waiting: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr("raycons.stop", lambda name, **more: None)
    members = cluster.members()
    eventually(
        lambda: len({cluster.digest(member) for member in members}) == 1,
        within_s=60,
        what="each member has the decision",
    )
    try:
        for member in members:
            cluster.fault(member, isolate=True, clients=False)
        assert run(["down", "--name", cluster.name, "--destroy", "--yes"]) == 1
    finally:
        for member in members:
            cluster.fault(member, isolate=False)
    assert f"{waiting}  decision: commit, waiting for {AWAY.address}" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("arguments", "answers", "stops"),
    [
        (["--yes"], "", False),
        (["--yes", "--abandon-transactions"], "", True),
        ([], "y\n\n", False),
        ([], "y\nabandon\n", True),
    ],
)
def test_decisions_are_not_deleted_by_a_mere_yes(
    cluster: Cluster,
    waiting: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    arguments: list[str],
    answers: str,
    stops: bool,
) -> None:
    stopped: list[str] = []
    monkeypatch.setattr("sys.stdin", io.StringIO(answers))
    monkeypatch.setattr("raycons.stop", lambda name, **more: stopped.append(name))
    code = run(["down", "--name", cluster.name, "--destroy", *arguments])
    assert (code, stopped) == ((0, [cluster.name]) if stops else (1, []))
    if "--abandon-transactions" not in arguments:
        assert f"{waiting}  decision: commit, waiting for {AWAY.address}" in capsys.readouterr().err


def test_stop_finishes_what_it_can_and_warns_of_the_rest(
    ray_session: None, tmp_path: Path, bank: Bank
) -> None:
    finished, waiting = "0193ee0a1b2c-5e1f9c0a", "0193ee0a1b2d-5e1f9c0a"
    left = Postgres(bank.servers[0].dsn)

    async def commit(client: AsyncClient) -> None:
        await start_resolver(client, "doomed")
        assert await check_resolver_access("doomed", dumps(left)) == ""
        records = TransactionRecords(client)
        await records.decide(finished, Outcome.COMMIT)  # so no record makes the resolver look
        await add_database(records, AWAY)
        await records.decide(waiting, Outcome.COMMIT, [AWAY.address])
        move(bank.left, +1)
        bank.left.execute(f"PREPARE TRANSACTION '{Name(client.cluster, finished, 'a')}'".encode())
        await add_database(records, left)

    raycons.start("doomed", replicas=1, path=tmp_path)._client.run(commit)
    with pytest.warns(RuntimeWarning, match="'doomed' was destroyed before") as caught:
        raycons.stop("doomed", destroy=True, path=tmp_path)
    (line,) = str(caught.pop(RuntimeWarning).message).splitlines()[1:]
    assert line == f"  {waiting}  decision: commit, waiting for {AWAY.address}"
    assert (bank.prepared(), bank.money_on(0)) == ([], START + 1)
