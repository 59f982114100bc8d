"""Participants without a coordinator."""

import asyncio
import signal
import subprocess
from collections.abc import Iterator

import psycopg
import pytest

from raycons.errors import OutcomeUnknown, Unavailable
from raycons.features.transactions.branch import DatabaseIdentity, PostgresBranch
from raycons.features.transactions.other_clusters import OtherCluster
from raycons.features.transactions.participants import Away, HeuristicOutcome
from raycons.features.transactions.postgres import Postgres
from raycons.features.transactions.sessions import identify_databases, participants_of
from raycons.lab.bench.databases.postgres import PostgresServer
from raycons.runtime.client.shell import AsyncClient
from tests.runtime.client.cluster import ADDRESSES, Cluster
from tests.waiting import eventually

NAME = "raycons:6f0c:0193ee0a1b2c-5e1f9c0a:orders"


@pytest.fixture
def server(processes: None) -> Iterator[PostgresServer]:
    """A server that can also run as a standby, and writes only what a commit needs."""
    settings = {"wal_level": "replica", "wal_writer_delay": "10s", "restore_command": "false"}
    with PostgresServer(fsync="off", **settings) as server:
        yield server


def test_a_standby_does_not_know_what_is_prepared(server: PostgresServer) -> None:
    """After a failover, the connection string may lead to one that is not promoted yet."""
    with psycopg.connect(server.dsn) as connection:
        connection.execute("CREATE TABLE orders (id int)")
        connection.execute(f"PREPARE TRANSACTION '{NAME}'")
    server.end(signal.SIGINT)
    standby = server.folder / "data" / "standby.signal"
    standby.touch()
    server.start()

    async def commit() -> None:
        participant = Postgres(server.dsn)
        try:
            await participant.commit(NAME)
        finally:
            await participant.close()

    with pytest.raises(Away, match="hot standby"):
        asyncio.run(commit())
    server.end(signal.SIGINT)
    standby.unlink()
    server.start()
    asyncio.run(commit())
    with psycopg.connect(server.dsn) as connection:
        assert not connection.execute("SELECT * FROM orders").fetchall()


@pytest.mark.parametrize("commits", [False, True])
def test_a_role_that_lasts_only_as_long_as_the_transaction(
    server: PostgresServer, commits: bool
) -> None:
    """PostgreSQL lets only the role that prepared a transaction finish it."""
    with psycopg.connect(server.dsn, autocommit=True) as admin:
        for statement in (
            "CREATE ROLE tenant",
            "CREATE ROLE app LOGIN IN ROLE tenant",
            "CREATE TABLE orders (id int)",
            "GRANT ALL ON orders TO tenant",
        ):
            admin.execute(statement)

    async def order() -> None:
        dsn = f"{server.dsn} user=app"
        async with await psycopg.AsyncConnection.connect(dsn) as connection:
            await connection.tpc_begin("raycons")
            await connection.execute("SET LOCAL ROLE tenant")
            await connection.execute("INSERT INTO orders VALUES (42)")
            participant = PostgresBranch(connection, DatabaseIdentity(dsn))
            await participant.begin()
            assert await participant.has_written()
            await participant.prepare(NAME)
            await (participant.commit if commits else participant.roll_back)(NAME)
            assert participant._reach._connection is None  # nobody would close it
            await connection.tpc_rollback()  # as at the end of each block

    asyncio.run(order())
    with psycopg.connect(server.dsn) as connection:
        assert connection.execute("SELECT count(*) FROM orders").fetchone() == (int(commits),)
        assert not connection.execute("SELECT FROM pg_prepared_xacts").fetchall()


def test_the_resolver_leaves_the_parts_of_a_role_that_it_cannot_set(server: PostgresServer) -> None:
    with psycopg.connect(server.dsn, autocommit=True) as admin:
        if admin.info.server_version < 160000:
            pytest.skip("before PostgreSQL 16, every member can set its role")
        admin.execute("CREATE ROLE north; CREATE ROLE south; CREATE ROLE app LOGIN IN ROLE south")
        admin.execute("GRANT north TO app WITH SET FALSE")
        for role in ("north", "south"):
            admin.execute(f"SET ROLE {role}".encode())
            admin.execute(f"BEGIN; PREPARE TRANSACTION '{role}'".encode())

    async def resolve() -> None:
        resolver = Postgres(f"{server.dsn} user=app")
        assert [each.name for each in await resolver.prepared()] == ["south"]
        await resolver.close()

    asyncio.run(resolve())


def test_the_resolver_finishes_the_parts_of_every_role_of_its_login(server: PostgresServer) -> None:
    north, south = (f"{server.dsn} user=app options='-c role={it}'" for it in ("north", "south"))
    with psycopg.connect(server.dsn, autocommit=True) as admin:
        admin.execute("CREATE ROLE north; CREATE ROLE south")
        admin.execute("CREATE ROLE app LOGIN IN ROLE north, south")
    for dsn, name in ((north, "north"), (south, "south"), (server.dsn, "another login")):
        with psycopg.connect(dsn, autocommit=True) as connection:
            connection.execute(f"BEGIN; PREPARE TRANSACTION '{name}'".encode())

    async def resolve() -> None:
        resolver = Postgres(south)
        assert {each.name for each in await resolver.prepared()} == {"north", "south"}
        await resolver.commit("north")
        await resolver.roll_back("south")
        await resolver.close()

    asyncio.run(resolve())
    with psycopg.connect(server.dsn, autocommit=True) as admin:
        assert admin.execute("SELECT gid FROM pg_prepared_xacts").fetchall() == [("another login",)]
        admin.execute("ROLLBACK PREPARED 'another login'")


@pytest.mark.parametrize("others", [0, 3])
def test_a_transaction_that_a_crash_has_undone(server: PostgresServer, others: int) -> None:
    """Another transaction may have got its number."""
    with psycopg.connect(server.dsn) as connection:
        connection.execute("CREATE TABLE orders (id int)")

    async def order() -> None:
        connection = await psycopg.AsyncConnection.connect(server.dsn)
        await identify_databases([connection])
        await connection.execute("INSERT INTO orders VALUES (42)")
        participant = participants_of({"orders": connection})["orders"]
        await participant.begin()
        assert await participant.has_written()
        server.end(signal.SIGKILL)
        server.start()
        with psycopg.connect(server.dsn) as other:
            for _ in range(others):
                other.execute("INSERT INTO orders VALUES (7)")
                other.commit()
        await participant.commit_alone()

    expected = OutcomeUnknown if others else Unavailable
    with pytest.raises(expected):
        asyncio.run(order())


@pytest.mark.parametrize("others", [0, 3])
def test_a_standby_that_lacks_what_was_prepared(server: PostgresServer, others: int) -> None:
    """Another transaction may have got its number there."""
    with psycopg.connect(server.dsn) as connection:
        connection.execute("CREATE TABLE orders (id int)")
    server.end(signal.SIGINT)
    data, behind = server.folder / "data", server.folder / "behind"
    subprocess.run(["cp", "-a", data, behind], check=True)
    for statistics in (behind / "pg_stat").iterdir():
        statistics.unlink()  # a standby has its own
    server.start()

    def promote() -> None:
        server.end(signal.SIGKILL)
        data.rename(server.folder / "lost")
        behind.rename(data)
        (data / "recovery.signal").touch()
        server.start()
        with psycopg.connect(server.dsn, autocommit=True) as standby:
            query = "SELECT NOT pg_is_in_recovery()"
            eventually(
                lambda: standby.execute(query).fetchone() == (True,),
                within_s=20,
                what="it is promoted",
            )

    async def order() -> None:
        connection = await psycopg.AsyncConnection.connect(server.dsn)
        await identify_databases([connection])
        await connection.execute("INSERT INTO orders VALUES (42)")
        participant = participants_of({"orders": connection})["orders"]
        await participant.begin()
        assert await participant.has_written()
        await participant.prepare(NAME)
        promote()
        with psycopg.connect(server.dsn) as other:
            for _ in range(others):
                other.execute("INSERT INTO orders VALUES (7)")
                other.commit()
        with pytest.raises(Away):  # over the lost connection
            await participant.commit(NAME)
        with pytest.raises(HeuristicOutcome, match="may have lost" if others else "is aborted"):
            await participant.commit(NAME)

    asyncio.run(order())


def test_a_crash_after_the_commit_of_what_was_prepared(server: PostgresServer) -> None:
    """Only the answer is lost, so nobody has to compare anything."""

    async def order() -> None:
        connection = await psycopg.AsyncConnection.connect(server.dsn)
        await identify_databases([connection])
        await connection.execute("CREATE TABLE orders (id int)")
        participant = participants_of({"orders": connection})["orders"]
        await participant.begin()
        assert await participant.has_written()
        await participant.prepare(NAME)
        with psycopg.connect(server.dsn, autocommit=True) as other:
            other.execute(f"COMMIT PREPARED '{NAME}'")
        server.end(signal.SIGKILL)
        server.start()
        with pytest.raises(Away):  # over the lost connection
            await participant.commit(NAME)
        await participant.commit(NAME)

    asyncio.run(order())


@pytest.mark.long
def test_a_server_that_forbids_some_questions(server: PostgresServer) -> None:
    with psycopg.connect(server.dsn, autocommit=True) as admin:
        admin.execute("CREATE ROLE app LOGIN")
        admin.execute("REVOKE ALL ON FUNCTION pg_walfile_name FROM PUBLIC")
    with psycopg.connect(server.dsn, user="app") as connection:
        asyncio.run(identify_databases([connection]))
        place = participants_of({"orders": connection})["orders"]._place
    assert (bool(place.identity), place.timeline, bool(place.connected_at)) == (True, "", True)


def test_nothing_is_left_of_a_lost_connection_before_the_prepare(server: PostgresServer) -> None:
    """So nobody waits for the server to roll back."""

    async def order() -> None:
        connection = await psycopg.AsyncConnection.connect(server.dsn)
        await connection.execute("SELECT")
        participant = PostgresBranch(connection, DatabaseIdentity(server.dsn))
        server.end(signal.SIGINT)
        with pytest.raises(Away):
            await participant.has_written()
        await participant.roll_back(NAME)

    asyncio.run(order())


def test_a_server_that_does_not_report_the_outcome(server: PostgresServer) -> None:
    """An error of the question says nothing about the commit."""
    with psycopg.connect(server.dsn, autocommit=True) as admin:
        admin.execute("CREATE ROLE app LOGIN")
        admin.execute("CREATE TABLE orders (id int)")
        admin.execute("GRANT ALL ON orders TO app")
        admin.execute("REVOKE ALL ON FUNCTION pg_xact_status FROM PUBLIC")

    async def order() -> None:
        dsn = f"{server.dsn} user=app"
        connection = await psycopg.AsyncConnection.connect(dsn)
        await connection.execute("INSERT INTO orders VALUES (42)")
        participant = PostgresBranch(connection, DatabaseIdentity(dsn))
        await participant.begin()
        assert await participant.has_written()
        await connection.commit()
        connection.pgconn.finish()
        with pytest.raises(Away, match="permission denied"):
            await participant.commit_alone()

    asyncio.run(order())


def test_a_cluster_that_has_nothing_prepared_is_not_asked() -> None:
    """It may be away, and the transaction has already failed."""

    async def main() -> None:
        cluster = Cluster()
        client = AsyncClient(cluster.transport, ADDRESSES)
        await OtherCluster("archive", client).roll_back(NAME)
        await client.close()
        assert cluster.commands == 0

    asyncio.run(main())


def test_a_restart_in_good_order_keeps_the_outcome(server: PostgresServer) -> None:
    async def order() -> None:
        connection = await psycopg.AsyncConnection.connect(server.dsn)
        await identify_databases([connection])
        await connection.execute("CREATE TABLE orders (id int)")
        participant = participants_of({"orders": connection})["orders"]
        await participant.begin()
        assert await participant.has_written()
        await connection.commit()
        connection.pgconn.finish()
        server.end(signal.SIGINT)
        server.start()
        await participant.commit_alone()

    asyncio.run(order())
