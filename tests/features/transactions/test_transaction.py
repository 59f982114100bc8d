"""Transactions over two PostgreSQL servers, as users write them."""

import asyncio
import multiprocessing
from pathlib import Path
from typing import Any

import psycopg
import psycopg_pool
import pytest
import sqlalchemy

import raycons
from raycons import aio
from raycons.features.api.blocking import Cluster
from raycons.features.transactions.branch import PostgresBranch
from raycons.features.transactions.other_clusters import OtherCluster
from raycons.features.transactions.participants import Away
from raycons.lab.bench.databases.transfers import transfer_report
from raycons.lab.bench.runs import Report, no_progress
from tests.features.transactions.bank import START, Bank, move
from tests.waiting import eventually


def test_all_of_it_is_committed(cluster: Cluster, bank: Bank) -> None:
    with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
        move(t.left, -30)
        move(t.right, +30)
        t.kv.put("last", b"30")
        with pytest.raises(psycopg.ProgrammingError, match=r"commit\(\) cannot be used"):
            t.left.commit()
    assert bank.money() == (START - 30, START + 30)
    assert cluster.kv().get("last") == b"30"
    assert not bank.prepared()
    move(bank.left, 1)  # the connections are as before
    bank.left.rollback()


def test_an_exception_rolls_everything_back(cluster: Cluster, bank: Bank) -> None:
    kv = cluster.kv()
    kv.delete("last")

    def fail() -> None:
        with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
            move(t.left, -30)
            t.kv.put("last", b"30")
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        fail()
    assert bank.money() == (START, START)
    assert kv.get("last") is None


@pytest.mark.parametrize("changed", [False, True])
def test_what_was_read_from_raycons_must_not_change(
    cluster: Cluster, bank: Bank, changed: bool
) -> None:
    kv = cluster.kv()
    kv.put("rate", b"2")

    def transfer() -> None:
        with raycons.transaction(cluster, left=bank.left) as t:
            move(t.left, int(t.kv.get("rate") or 0))
            t.kv.put("paid", b"yes")
            assert t.kv.get("paid") == b"yes"
            if changed:
                kv.put("rate", b"3")

    if changed:
        with pytest.raises(raycons.errors.Conflict, match="the transaction was not committed"):
            transfer()
    else:
        transfer()
    assert bank.money()[0] == START + (0 if changed else 2)
    assert not bank.prepared()


def test_one_writer_needs_no_second_phase(
    cluster: Cluster, bank: Bank, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(PostgresBranch, "prepare")
    with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
        t.right.execute("SELECT n FROM accounts")
        move(t.left, 5)
    with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
        t.right.execute("SELECT n FROM accounts")
    assert bank.money() == (START + 5, START)


def test_a_database_is_asked_once_more_than_by_plain_two_phase_commit(
    cluster: Cluster, bank: Bank, tmp_path: Path
) -> None:
    """The question is whether it has written. The rest of the guard travels with BEGIN."""

    def transfer() -> None:
        with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
            move(t.left, -1)
            move(t.right, +1)

    transfer()  # finds out where the connections lead to
    with (tmp_path / "trace").open("w") as trace:
        bank.left.pgconn.trace(trace.fileno())
        transfer()
        bank.left.pgconn.untrace()
    assert (tmp_path / "trace").read_text().count("ReadyForQuery") == 5


@pytest.mark.parametrize("caught", [raycons.Unavailable, psycopg.OperationalError])
def test_a_connection_that_was_lost_before_the_block(
    cluster: Cluster, bank: Bank, caught: type[Exception]
) -> None:
    with raycons.transaction(cluster, left=bank.left, right=bank.right):
        pass
    bank.ask(0, f"SELECT pg_terminate_backend({bank.left.info.backend_pid}, 30000)")
    with pytest.raises(caught), raycons.transaction(cluster, left=bank.left, right=bank.right):
        pytest.fail("it began")
    assert bank.right.execute("SELECT 1").fetchone() == (1,)


def test_a_row_and_a_fact_change_together(cluster: Cluster, bank: Bank) -> None:
    with raycons.transaction(cluster, left=bank.left) as t:
        move(t.left, 5)
        t.kv.put("fact", b"5")
    assert (bank.money()[0], cluster.kv().get("fact")) == (START + 5, b"5")


def test_strings_pools_and_sqlalchemy(cluster: Cluster, bank: Bank) -> None:
    left, right = (server.dsn for server in bank.servers)
    engine = sqlalchemy.create_engine(
        "postgresql+psycopg://", creator=lambda: psycopg.connect(right)
    )
    with psycopg_pool.ConnectionPool(left, min_size=1) as pool, engine.connect() as connection:
        for _ in range(2):
            with raycons.transaction(cluster, left=pool, right=connection) as t:
                move(t.left, -1)
                t.right.execute(sqlalchemy.text("UPDATE accounts SET n = n + 1 WHERE id = 0"))
            connection.rollback()  # SQLAlchemy's own transaction, which has nothing to commit
        with raycons.transaction(cluster, left=left, right=right) as t:
            move(t.left, -1)
            move(t.right, +1)
    engine.dispose()
    assert bank.money() == (START - 3, START + 3)


def test_asyncio(cluster: Cluster, bank: Bank) -> None:
    left, right = (server.dsn for server in bank.servers)

    async def transfer(cluster: aio.AsyncCluster, **databases: Any) -> None:
        async with aio.transaction(cluster, **databases) as t:
            await asyncio.gather(move(t.left, -1), move(t.right, +1))
            before = int(await t.kv.get("transfers") or 0)
            t.kv.put("transfers", str(before + 1).encode())

    async def main() -> None:
        async with (
            await aio.connect("transactions") as cluster,
            psycopg_pool.AsyncConnectionPool(left, min_size=1) as pool,
            await psycopg.AsyncConnection.connect(right) as connection,
        ):
            for _ in range(3):
                await transfer(cluster, left=pool, right=connection)

    cluster.kv().delete("transfers")
    asyncio.run(main())
    assert bank.money() == (START - 3, START + 3)
    assert cluster.kv().get("transfers") == b"3"


def test_a_forked_child(cluster: Cluster, bank: Bank) -> None:
    """Ray does not work there, but another process has started the resolver."""
    left, right = (server.dsn for server in bank.servers)

    def transfer() -> None:
        with raycons.transaction(cluster, left=left, right=right) as t:
            move(t.left, -1)
            move(t.right, +1)

    transfer()
    child = multiprocessing.get_context("fork").Process(target=transfer, daemon=True)
    child.start()
    child.join(timeout=30)
    assert child.exitcode == 0
    assert bank.money() == (START - 2, START + 2)


def test_transactions_at_the_same_time_need_connections_of_their_own(
    cluster: Cluster, bank: Bank
) -> None:
    """The second must neither join the first nor roll its work back."""

    async def transfer(cluster: aio.AsyncCluster, **databases: Any) -> None:
        async with aio.transaction(cluster, **databases) as t:
            await move(t.left, -1)
            await asyncio.sleep(0.01)
            await move(t.right, +1)

    async def main() -> list[BaseException | None]:
        left, right = (server.dsn for server in bank.servers)
        async with (
            await aio.connect("transactions") as cluster,
            await psycopg.AsyncConnection.connect(left) as one,
            await psycopg.AsyncConnection.connect(right) as other,
        ):
            await transfer(cluster, left=one, right=other)
            both = (transfer(cluster, left=one, right=other) for _ in range(2))
            return await asyncio.gather(*both, return_exceptions=True)

    done, refused = asyncio.run(main())
    assert done is None
    assert isinstance(refused, raycons.errors.BadArgument)
    assert bank.money() == (START - 2, START + 2)


@pytest.mark.long
def test_the_bench_compares_with_plain_two_phase_commit(cluster: Cluster, bank: Bank) -> None:
    async def measure() -> Report:
        async with await aio.connect("transactions") as cluster:
            return await transfer_report(
                cluster,
                bank.servers,
                clients=(1, 3),
                seconds=1.0,  # also a busy host ends a transfer in this time
                rounds=1,
                progress=no_progress,
            )

    report = asyncio.run(measure())
    assert [each["clients"] for each in report["transfers"]] == [1, 3]
    assert all(each["p50_ratio"].median > 0 for each in report["transfers"])
    assert all(each["with_put_ratio"].median > 0 for each in report["transfers"])


async def away(participant: OtherCluster, name: str) -> None:
    raise Away("not now")


def test_a_cluster_takes_part_like_a_database(
    cluster: Cluster, bank: Bank, monkeypatch: pytest.MonkeyPatch
) -> None:
    def transfer(value: bytes) -> None:
        with raycons.transaction(cluster, timeout=0.5, left=bank.left, other=cluster) as t:
            move(t.left, 1)
            t.other.put("value", value)

    kv = cluster.kv()
    with raycons.transaction(cluster, left=bank.left, other=cluster) as t:
        move(t.left, 1)  # nothing in the other one
    transfer(b"1")
    assert kv.get("value") == b"1"
    monkeypatch.setattr(OtherCluster, "commit", away)  # in this process
    with pytest.raises(raycons.errors.CommitUnfinished):
        transfer(b"2")
    eventually(lambda: kv.get("value") == b"2", within_s=5, what="the resolver")


def test_a_cluster_refuses_at_once_what_it_could_not_commit(cluster: Cluster, bank: Bank) -> None:
    """After the decision it would be too late."""
    wrong: Any = "text"

    def transfer() -> None:
        with raycons.transaction(cluster, left=bank.left, other=cluster) as t:
            move(t.left, 1)
            t.other.put("value", wrong)

    with pytest.raises(raycons.errors.BadValueType, match="the transaction was not committed"):
        transfer()
    assert bank.money()[0] == START
