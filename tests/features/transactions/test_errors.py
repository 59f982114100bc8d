"""The errors of transactions, which say what is certain about the outcome."""

import asyncio
import json
import signal
import time
from typing import Any

import psycopg
import pytest
from psycopg_pool import AsyncConnectionPool, ConnectionPool

import raycons
from raycons import aio
from raycons.cli.main import run
from raycons.errors import BadArgument, CommitUnfinished, Conflict, PartlyCommitted, Refused
from raycons.features.api.blocking import Cluster
from raycons.features.transactions.branch import PostgresBranch
from raycons.features.transactions.interface import TIMEOUT_S
from raycons.features.transactions.listing import forget_database, transactions
from raycons.features.transactions.participants import Participant, Prepared
from raycons.features.transactions.records import TransactionRecords
from raycons.lab.bench.databases.postgres import PostgresServer
from tests.features.transactions.bank import START, Bank, move
from tests.features.transactions.interventions import intervene
from tests.waiting import eventually

NOTHING = "the transaction was not committed: "


def transfer(cluster: Cluster, bank: Bank, timeout: float = 10.0, first: str = "") -> None:
    """Move 1 from left to right, after another statement on the left."""
    with raycons.transaction(cluster, timeout=timeout, left=bank.left, right=bank.right) as t:
        if first:
            t.left.execute(first)
        move(t.left, -1)
        move(t.right, +1)


# --- on entering the block ------------------------------------------------------------------------


def test_connections_that_cannot_begin(cluster: Cluster, bank: Bank) -> None:
    def begin(**databases: Any) -> None:
        with raycons.transaction(cluster, **databases):
            pytest.fail("it began")

    move(bank.left, 1)
    with pytest.raises(BadArgument, match="'left' is already in a transaction: commit it or roll"):
        begin(left=bank.left)
    bank.left.rollback()
    bank.left.autocommit = True
    with pytest.raises(BadArgument, match="'left' is in autocommit mode: set autocommit to False"):
        begin(left=bank.left)
    bank.left.autocommit = False
    with pytest.raises(BadArgument, match="'a' and 'b' are the same database: use one connection"):
        begin(a=bank.left, b=f"{bank.servers[0].dsn} options='-c TimeZone=Asia/Tokyo'")
    with pytest.raises(BadArgument, match="'left' is of type int: pass a psycopg 3, psyc"):
        begin(left=7)
    with pytest.raises(BadArgument, match=r"t\.kv is the cluster's own store"):
        begin(kv=bank.left)
    bank.left.close()
    with pytest.raises(BadArgument, match="'left' is closed: connect again"):
        begin(left=bank.left)


def test_pools_of_the_other_kind(cluster: Cluster, bank: Bank) -> None:
    dsn = bank.servers[0].dsn
    with pytest.raises(BadArgument, match=r"AsyncConnectionPool, which needs raycons\.aio"):
        raycons.transaction(cluster, left=AsyncConnectionPool(dsn, open=False)).__enter__()

    async def begin(pool: ConnectionPool) -> None:
        async with await aio.connect(cluster.name) as asynchronous:
            await aio.transaction(asynchronous, left=pool).__aenter__()

    with ConnectionPool(dsn, min_size=1, max_size=1) as pool:
        with pytest.raises(BadArgument, match=r" ConnectionPool, which needs raycons\.tran"):
            asyncio.run(begin(pool))
        with pool.connection(timeout=1):
            pass  # it has lent none


def test_a_transaction_is_for_one_block(cluster: Cluster, bank: Bank) -> None:
    """Otherwise the second block would repeat the writes of the first one."""
    t = raycons.transaction(cluster, left=bank.left)
    with t:
        t.kv.put("first", b"1")
    with pytest.raises(BadArgument, match="call transaction"), t:
        pytest.fail("it began again")


# --- a database refuses ---------------------------------------------------------------------------


def test_prepared_transactions_are_disabled(cluster: Cluster, bank: Bank) -> None:
    def transfer_to(other: str) -> None:
        with raycons.transaction(cluster, left=bank.left, other=other) as t:
            move(t.left, -1)
            t.other.execute("CREATE TABLE a (b int)")

    with PostgresServer(fsync="off", max_prepared_transactions="0") as other:
        with pytest.raises(Refused, match=f"{NOTHING}other: .* set max_prepared_transactions in"):
            transfer_to(other.dsn)
        address = f"postgres@{other.folder}:5432/postgres"
        assert run(["transactions", "forget", address, "--name", cluster.name]) == 0
    assert bank.money()[0] == START
    assert not bank.prepared()


@pytest.mark.parametrize(
    ("first", "said"),
    [
        ("CREATE TEMP TABLE a (b int)", "temporary objects"),
        ("LISTEN a", "LISTEN"),
    ],
)
def test_statements_that_cannot_be_prepared(
    cluster: Cluster, bank: Bank, first: str, said: str
) -> None:
    with pytest.raises(Refused, match=f"{NOTHING}left: cannot PREPARE .*{said}"):
        transfer(cluster, bank, first=first)
    assert bank.money() == (START, START)
    assert not bank.prepared()


def test_an_ignored_error(cluster: Cluster, bank: Bank) -> None:
    def careless() -> None:
        with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
            move(t.right, +1)
            with pytest.raises(psycopg.errors.CheckViolation):
                move(t.left, -2 * START)

    with pytest.raises(Refused, match=f"{NOTHING}left: current transaction is aborted"):
        careless()
    assert bank.money() == (START, START)


class Ledger(Participant):
    """A participant that holds a lock until its end."""

    address = "ledger"
    locked = True

    async def prepare(self, name: str) -> None:
        """Keep the lock."""

    async def commit(self, name: str) -> None:
        """Release the lock."""
        self.locked = False

    async def roll_back(self, name: str) -> None:
        """Release the lock."""
        self.locked = False

    async def prepared(self) -> list[Prepared]:
        """Nothing, ever."""
        return []


def test_an_ignored_error_rolls_back_all_participants(cluster: Cluster, bank: Bank) -> None:
    ledger = Ledger()

    def careless() -> None:
        with (
            raycons.transaction(cluster, left=bank.left, ledger=ledger) as t,
            pytest.raises(psycopg.errors.SyntaxError),
        ):
            t.left.execute("nonsense")

    with pytest.raises(Refused, match=f"{NOTHING}left: current transaction is aborted"):
        careless()
    assert not ledger.locked


def test_a_failed_rollback_does_not_prevent_others(cluster: Cluster) -> None:
    class Broken(Ledger):
        address = "broken"

        async def roll_back(self, name: str) -> None:
            raise LookupError

    ledger = Ledger()
    with (
        pytest.raises(ZeroDivisionError),
        raycons.transaction(cluster, broken=Broken(), ledger=ledger),
    ):
        raise ZeroDivisionError
    assert not ledger.locked


@pytest.mark.parametrize("goes_on", [False, True])
@pytest.mark.parametrize("ends", ["ROLLBACK", "COMMIT", "tpc_rollback()"])
def test_a_part_that_has_ended_before(
    cluster: Cluster, bank: Bank, ends: str, goes_on: bool
) -> None:
    """If the block goes on, its next statement begins another transaction."""

    def careless() -> None:
        with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
            move(t.right, +1)
            if ends == "tpc_rollback()":
                t.left.tpc_rollback()
            else:
                t.left.execute(ends)
            if goes_on:
                move(t.left, -1)

    with pytest.raises(Refused, match="left: a COMMIT or ROLLBACK statement in the block had"):
        careless()
    assert bank.money() == (START, START)
    transfer(cluster, bank)  # the connections can be used again


def test_a_serialization_failure_can_be_repeated(cluster: Cluster, bank: Bank) -> None:
    bank.left.isolation_level = psycopg.IsolationLevel.SERIALIZABLE

    def skewed() -> None:
        with (
            raycons.transaction(cluster, left=bank.left, right=bank.right) as t,
            psycopg.connect(bank.servers[0].dsn) as other,
        ):
            other.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
            for connection, account in ((other, 1), (t.left, 2)):
                connection.execute("SELECT sum(n) FROM accounts").fetchone()
                move(connection, 1, account)
            other.commit()
            move(t.right, 1)

    with pytest.raises(Conflict, match=f"{NOTHING}left: could not serialize"):
        skewed()
    transfer(cluster, bank)  # the connections can be used again
    assert bank.money() == (START - 1, START + 1)


# --- a part that others end -----------------------------------------------------------------------


def end_by_hand(bank: Bank, command: str) -> None:
    """End what is prepared on the right."""
    with psycopg.connect(bank.servers[1].dsn, autocommit=True) as admin:
        [(name,)] = admin.execute("SELECT gid FROM pg_prepared_xacts").fetchall()
        admin.execute(f"{command} PREPARED '{name}'".encode())


@pytest.mark.parametrize("commits", [False, True])
def test_a_part_that_is_ended_by_hand_against_the_decision(
    cluster: Cluster, bank: Bank, monkeypatch: pytest.MonkeyPatch, commits: bool
) -> None:
    def transfer() -> None:
        with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
            t.kv.get("rate")
            move(t.left, -1)
            move(t.right, +1)
            if not commits:
                cluster._client.run(lambda client: TransactionRecords(client).kv.put("rate", b"3"))

    method, command = ("commit", "ROLLBACK") if commits else ("roll_back", "COMMIT")
    intervene(monkeypatch, method, lambda: end_by_hand(bank, command))
    decided = "committed" if commits else "rolled back"
    with pytest.raises(PartlyCommitted, match=f"is {decided}, except in right .*compare .* left"):
        transfer()
    assert bank.money() == (START - commits, START + (not commits))
    assert not transactions(cluster, resolve=True).transactions


def test_a_part_that_others_commit_as_decided(
    cluster: Cluster, bank: Bank, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The resolver does, if this program is slow."""
    intervene(monkeypatch, "commit", lambda: end_by_hand(bank, "COMMIT"))
    transfer(cluster, bank)
    assert bank.money() == (START - 1, START + 1)


# --- somebody is away -----------------------------------------------------------------------------


def test_a_database_that_is_away_at_prepare(
    cluster: Cluster, bank: Bank, monkeypatch: pytest.MonkeyPatch
) -> None:
    right = bank.servers[1]
    intervene(monkeypatch, "prepare", lambda: right.end(signal.SIGKILL))
    with pytest.raises(raycons.Unavailable, match=f"{NOTHING}right: "):
        transfer(cluster, bank)
    # There may be others that it committed before.
    [aborted] = [one for one in transactions(cluster).transactions if one.decision == "abort"]
    assert aborted.waits_for == (f"postgres@{right.folder}:5432/postgres",)
    right.start()
    assert not transactions(cluster, resolve=True).transactions
    assert [bank.money_on(side) for side in (0, 1)] == [START, START]
    assert not bank.prepared()


@pytest.mark.parametrize("arrives", [False, True])
def test_a_lost_connection_of_the_only_writer(
    cluster: Cluster, bank: Bank, monkeypatch: pytest.MonkeyPatch, arrives: bool
) -> None:
    """The server knows what became of the transaction."""
    original = PostgresBranch._in_session

    async def cut(self: PostgresBranch, *commands: str) -> Any:
        if commands == ("COMMIT",):
            if arrives:
                await original(self, *commands)
            bank.left.pgconn.finish()
        return await original(self, *commands)

    monkeypatch.setattr(PostgresBranch, "_in_session", cut)

    def write() -> None:
        with raycons.transaction(cluster, left=bank.left) as t:
            move(t.left, -1)

    if arrives:
        write()
    else:
        with pytest.raises(raycons.Unavailable, match=f"{NOTHING}left: its connection was lost"):
            write()
    assert bank.money_on(0) == START - arrives


def test_a_database_that_is_away_at_commit(
    cluster: Cluster,
    bank: Bank,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    right = bank.servers[1]
    intervene(monkeypatch, "commit", lambda: right.end(signal.SIGKILL))
    with pytest.raises(CommitUnfinished, match="the transaction is committed, but right did not"):
        transfer(cluster, bank, timeout=0.5)
    assert bank.money_on(0) == START - 1

    def listed(*arguments: str) -> Any:
        capsys.readouterr()
        assert run(["transactions", *arguments, "--name", cluster.name, "--format", "json"]) == 0
        return json.loads(capsys.readouterr().out)

    address = f"postgres@{right.folder}:5432/postgres"
    found = listed()
    assert found["transactions"]  # perhaps with others that it did commit before
    assert all(each["waits_for"] == [address] for each in found["transactions"])
    assert [each["address"] for each in found["databases"] if each["here"]] == [address]
    right.start()
    assert not listed("resolve")["transactions"]
    assert bank.money_on(1) == START + 1


def test_a_forgotten_database_that_is_used_again(cluster: Cluster, bank: Bank) -> None:
    """Without the cluster's knowledge of it, nobody could finish what a lost program leaves."""
    transfer(cluster, bank)
    for database in transactions(cluster).databases:
        forget_database(cluster, database.address)
    with pytest.raises(Conflict, match=f"{NOTHING}.* had one of its databases forgotten"):
        transfer(cluster, bank)
    transfer(cluster, bank)
    assert len(transactions(cluster).databases) == 2
    assert bank.money() == (START - 2, START + 2)


def test_a_closed_cluster_does_not_hide_an_exception(bank: Bank, cluster: Cluster) -> None:
    other = raycons.connect(cluster.name)

    def fail() -> None:
        with raycons.transaction(other, left=bank.left):
            other.close()
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        fail()


def test_a_cluster_without_majority(cluster: Cluster, bank: Bank) -> None:
    transfer(cluster, bank)
    members = cluster.members()
    other = raycons.connect(cluster.name)
    for member in members:
        cluster.fault(member, isolate=True)
    try:
        with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:
            t.left.execute("SELECT")  # it needs no decision
        began = time.monotonic()
        with pytest.raises(raycons.Unavailable, match=f"{NOTHING}raycons: it did not answer in"):
            transfer(other, bank, timeout=1)  # its first one, which the cluster has to note
        assert time.monotonic() - began < TIMEOUT_S  # the default
        with pytest.raises(raycons.OutcomeUnknown, match=r"all of .* is committed or all"):
            transfer(cluster, bank, timeout=1)
        assert len(bank.prepared()) == 2
    finally:
        for member in members:
            cluster.fault(member, isolate=False)
    eventually(lambda: not bank.prepared(), within_s=10, what="the resolver finishes")
    assert sum(bank.money()) == 2 * START
