"""Transactions that are in each other's way, and run again."""

import asyncio
import pickle
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import django.db
import psycopg
import pytest
import sqlalchemy

import raycons
from raycons import aio
from raycons.errors import Conflict, Refused
from raycons.features.api.blocking import Cluster
from raycons.features.transactions import branch
from raycons.features.transactions.conflicts import conflict_of
from raycons.features.transactions.interface import MAX_BACKOFF_S, backoff_delays
from tests.features.transactions.bank import START, Bank, move


def test_an_error_of_a_statement_is_also_a_conflict(cluster: Cluster, bank: Bank) -> None:
    """So one `except` catches whatever means "run it again", and older programs catch theirs."""
    bank.left.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ

    def disturbed() -> None:
        with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
            move(t.right, +1)
            t.left.execute("SELECT n FROM accounts")
            with psycopg.connect(bank.servers[0].dsn) as other:
                move(other, +1)
            move(t.left, -1)

    for kind in (Conflict, psycopg.errors.SerializationFailure):
        with pytest.raises(kind, match="could not serialize access") as caught:
            disturbed()
        assert caught.value.diag.message_primary
        assert isinstance(pickle.loads(pickle.dumps(caught.value)), kind)
    assert bank.money() == (START + 2, START)


def test_errors_that_mean_something_else_are_left_alone() -> None:
    assert conflict_of(psycopg.errors.UniqueViolation("twice")) is None
    assert conflict_of(ZeroDivisionError()) is None
    assert conflict_of(Conflict()) is None
    busy = RuntimeError("the program's own answer")
    busy.__cause__ = psycopg.errors.LockNotAvailable("NOWAIT")
    assert conflict_of(busy) is None
    wrapped = django.db.OperationalError("NOWAIT")
    wrapped.__cause__ = busy.__cause__
    assert conflict_of(wrapped) is not None


def test_errors_that_another_library_has_wrapped() -> None:
    locked = psycopg.errors.LockNotAvailable("canceling statement due to lock timeout")
    wrapped = sqlalchemy.exc.OperationalError("UPDATE a", {}, locked)
    conflict = conflict_of(wrapped)
    assert isinstance(conflict, sqlalchemy.exc.OperationalError)
    assert str(conflict) == str(wrapped)


@pytest.fixture
def checked(bank: Bank) -> Iterator[Bank]:
    """With tables on the left whose rules are checked at the commit."""
    for statement in (
        "CREATE TABLE houses (id int PRIMARY KEY)",
        "INSERT INTO houses VALUES (1)",
        "CREATE TABLE rooms (house int REFERENCES houses DEFERRABLE INITIALLY DEFERRED)",
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS "
        "$$ BEGIN RAISE 'the shop is closed' USING ERRCODE = '55000'; END $$",
        "CREATE TABLE shop (n int)",
        "CREATE CONSTRAINT TRIGGER closed AFTER INSERT ON shop DEFERRABLE INITIALLY DEFERRED "
        "FOR EACH ROW EXECUTE FUNCTION refuse()",
    ):
        bank.left.execute(statement)
    bank.left.commit()
    yield bank
    bank.left.execute("DROP TABLE rooms, houses, shop; DROP FUNCTION refuse")
    bank.left.commit()


def test_conflicts_and_refusals_at_the_commit(cluster: Cluster, checked: Bank) -> None:
    bank = checked

    def write(statement: str) -> None:
        with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
            t.left.execute("SET LOCAL lock_timeout = 10")
            t.left.execute(statement)
            move(t.right, +1)

    with psycopg.connect(bank.servers[0].dsn) as other:
        other.execute("SELECT FROM houses FOR UPDATE")
        with pytest.raises(Conflict, match="left: canceling statement due to lock timeout"):
            write("INSERT INTO rooms VALUES (1)")
    with pytest.raises(Refused, match="left: the shop is closed"):
        write("INSERT INTO shop VALUES (1)")
    assert bank.money() == (START, START)


def test_a_deferred_constraint_stops_waiting_before_the_commit_does(
    cluster: Cluster, checked: Bank
) -> None:
    def write(timeout: float, *statements: str) -> None:
        databases = {"left": checked.left, "right": checked.right}
        with raycons.transaction(cluster, timeout=timeout, **databases) as t:
            move(t.right, +1)
            for statement in statements:
                t.left.execute(statement)

    write(60.0, "UPDATE houses SET id = 1")  # the first one has more to do
    with psycopg.connect(checked.servers[0].dsn) as other:
        other.execute("SELECT FROM houses FOR UPDATE")
        with pytest.raises(Conflict, match="lock timeout"):
            write(3.0, "INSERT INTO rooms VALUES (1)")
    assert not checked.left.closed


def test_a_deadlock_that_no_database_sees(
    cluster: Cluster, bank: Bank, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(branch, "LOCK_S", 0.5)
    both_hold_a_lock = threading.Barrier(2)
    attempts = []

    def transfer(first: str, second: str) -> str:
        left, right = (server.dsn for server in bank.servers)

        def change(t: Any) -> str:
            attempts.append(first)
            move(getattr(t, first), +1)
            if attempts.count(first) == 1:
                both_hold_a_lock.wait(timeout=30)
            move(getattr(t, second), +1)
            return first

        return raycons.transact(change, cluster, left=left, right=right)

    with ThreadPoolExecutor(2) as threads:
        done = threads.map(transfer, ("left", "right"), ("right", "left"), timeout=60)
        assert [*done] == ["left", "right"]
    assert len(attempts) > 2
    assert bank.money() == (START + 2, START + 2)


def test_a_lock_timeout_of_the_connection_is_kept(cluster: Cluster, bank: Bank) -> None:
    limits = []
    for given in (bank.servers[0].dsn, f"{bank.servers[0].dsn} options='-c lock_timeout=7s'"):
        with raycons.transaction(cluster, left=given) as t:
            limits += t.left.execute("SHOW lock_timeout").fetchone()
    assert limits[0] != "0"
    assert limits[1] == "7s"
    with psycopg.connect(bank.servers[0].dsn) as connection:
        with raycons.transaction(cluster, left=connection):
            pass
        assert connection.execute("SHOW lock_timeout").fetchone() == ("0",)


def test_asyncio_runs_a_function_until_it_commits(cluster: Cluster, bank: Bank) -> None:
    calls = []

    async def change(t: Any) -> int:
        await move(t.left, +1)
        calls.append(t)
        if len(calls) < 3:
            raise Conflict
        return len(calls)

    async def main() -> int:
        async with await aio.connect(cluster.name) as asynchronous:
            return await aio.transact(change, asynchronous, left=bank.servers[0].dsn)

    assert asyncio.run(main()) == 3
    assert bank.money()[0] == START + 1


def test_pauses_grow_up_to_a_limit() -> None:
    first = [pause_s for _, pause_s in zip(range(2000), backoff_delays(), strict=False)]
    assert first[0] <= 0.01
    assert max(first) <= MAX_BACKOFF_S
