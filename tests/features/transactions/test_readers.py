"""Databases in which a transaction changes no row, but perhaps something else."""

import asyncio
from collections.abc import Iterator

import psycopg
import pytest

import raycons
from raycons.errors import Refused
from raycons.features.api.blocking import Cluster
from raycons.features.transactions.branch import PostgresBranch
from tests.features.transactions.bank import START, Bank, move
from tests.features.transactions.interventions import intervene

NOTHING = "the transaction was not committed: "
TWICE = "INSERT INTO once VALUES (1), (1)"  # fails at the commit


@pytest.fixture
def strict(bank: Bank) -> Iterator[Bank]:
    """With a table on the right whose constraint is checked at the commit."""
    bank.right.execute("CREATE TABLE once (a int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
    bank.right.commit()
    yield bank
    bank.right.execute("DROP TABLE once")
    bank.right.commit()


def test_another_transaction_that_reads_does_not_make_a_writer_commit_early(
    cluster: Cluster, strict: Bank, monkeypatch: pytest.MonkeyPatch
) -> None:
    bank, original = strict, PostgresBranch.has_written

    def read() -> None:
        with raycons.transaction(cluster, left=bank.servers[0].dsn) as t:
            t.left.execute("SELECT")

    async def has_written(self: PostgresBranch) -> bool:
        if self._session is bank.right:  # the left side has answered
            await asyncio.sleep(0)
            await asyncio.to_thread(read)
        return await original(self)

    monkeypatch.setattr(PostgresBranch, "has_written", has_written)

    def transfer() -> None:
        with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
            move(t.left, -1)
            t.right.execute(TWICE)

    with pytest.raises(Refused, match=f"{NOTHING}right: duplicate key"):
        transfer()
    assert bank.money() == (START, START)


@pytest.mark.parametrize("fails", [False, True])
def test_notifications_are_sent_if_the_rest_is_committed(
    cluster: Cluster, strict: Bank, fails: bool
) -> None:
    bank = strict

    def notify() -> None:
        with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
            t.left.execute("NOTIFY news")
            t.right.execute(TWICE if fails else "INSERT INTO once VALUES (1)")

    with psycopg.connect(bank.servers[0].dsn, autocommit=True) as listener:
        listener.execute("LISTEN news")
        if fails:
            with pytest.raises(Refused, match=f"{NOTHING}right: duplicate key"):
                notify()
        else:
            notify()
        bank.left.execute("NOTIFY news, 'last'")
        bank.left.commit()
        heard = [each.payload for each in listener.notifies(timeout=5, stop_after=1 + (not fails))]
    assert heard == (["last"] if fails else ["", "last"])


@pytest.fixture
def foreign(strict: Bank) -> Iterator[Bank]:
    """With a table on the left that lies on the right."""
    bank = strict
    folder = bank.servers[1].folder
    for statement in (
        "CREATE EXTENSION postgres_fdw",
        "CREATE SERVER other FOREIGN DATA WRAPPER postgres_fdw "
        f"OPTIONS (host '{folder}', dbname 'postgres')",
        "CREATE USER MAPPING FOR postgres SERVER other OPTIONS (user 'postgres')",
        "CREATE FOREIGN TABLE there (id int, n int) SERVER other OPTIONS (table_name 'accounts')",
    ):
        bank.left.execute(statement)
    bank.left.commit()
    yield bank
    bank.left.execute("DROP EXTENSION postgres_fdw CASCADE")
    bank.left.commit()


def test_changes_of_foreign_tables_commit_alone_or_are_refused(
    cluster: Cluster, foreign: Bank
) -> None:
    bank = foreign

    def change(on_the_right: str) -> None:
        with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
            t.left.execute("UPDATE there SET n = n + 1 WHERE id = 0")
            t.right.execute(on_the_right)

    with pytest.raises(Refused, match=f"{NOTHING}left: cannot PREPARE .* foreign tables"):
        change("INSERT INTO once VALUES (1)")
    assert bank.money_on(1) == START
    change("SELECT")
    assert bank.money_on(1) == START + 1
    with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
        t.left.execute("SELECT * FROM there")  # is no change
        t.right.execute("INSERT INTO once VALUES (1)")
        t.kv.put("read", b"there")


@pytest.mark.parametrize("serializable", [False, True])
def test_a_lost_reader_matters_only_if_its_commit_makes_its_reads_valid(
    cluster: Cluster, bank: Bank, monkeypatch: pytest.MonkeyPatch, serializable: bool
) -> None:
    if serializable:
        bank.left.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
    pid = bank.left.info.backend_pid
    end = f"SELECT pg_terminate_backend({pid}, 5000)"
    intervene(monkeypatch, "commit_alone", lambda: bank.ask(0, end))

    def copy() -> None:
        with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
            t.left.execute("SELECT n FROM accounts")
            move(t.right, 1)
            t.kv.put("copied", b"yes")

    if serializable:
        with pytest.raises(raycons.Unavailable, match=f"{NOTHING}left: "):
            copy()
    else:
        copy()
    assert bank.money_on(1) == START + (not serializable)
