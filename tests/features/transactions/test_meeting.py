"""The resolver reaches each database before the first commit, and then leaves it alone."""

import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import quote

import psycopg
import pytest

import raycons
from raycons.features.api.blocking import Cluster
from raycons.features.transactions.conninfo import database_address
from raycons.features.transactions.listing import DatabaseInfo, forget_database, transactions
from raycons.features.transactions.records import DATABASES, TransactionRecords, participant_of
from raycons.lab.bench.databases.postgres import PostgresServer
from tests.features.transactions.bank import START, Bank, move
from tests.waiting import eventually


@pytest.fixture(autouse=True)
def databases(cluster: Cluster) -> Iterator[None]:
    """The cluster forgets the databases of the test."""
    known = {each.address for each in transactions(cluster).databases}
    yield
    for each in transactions(cluster).databases:
        if each.address not in known:
            forget_database(cluster, each.address)


@pytest.mark.parametrize("leads", ["elsewhere", "nowhere"])
def test_the_resolver_finds_another_database_than_the_program(
    cluster: Cluster, bank: Bank, tmp_path: Path, leads: str
) -> None:
    """As if a name led elsewhere on the hosts of the cluster."""
    left, right = (server.folder for server in bank.servers)
    place = tmp_path / "place"
    place.symlink_to(left)

    def transfer() -> None:
        dsn = f"host={place} dbname=postgres user=postgres"
        with raycons.transaction(cluster, left=dsn, right=bank.right) as t:
            move(t.left, -1)
            move(t.right, +1)
            place.unlink()
            if leads == "elsewhere":
                place.symlink_to(right)

    reason = "is not the database that" if leads == "elsewhere" else "No such file"
    with pytest.raises(
        raycons.Unavailable, match=f"not committed:.* the resolver cannot reach .*{place}.*{reason}"
    ):
        transfer()
    assert bank.money() == (START, START)
    assert not bank.prepared()
    assert all(str(place) not in each.address for each in transactions(cluster).databases)


def test_a_database_that_the_first_release_has_stored(cluster: Cluster, bank: Bank) -> None:
    """The resolver reaches it, and the next program replaces the record."""
    dsn = f"host={bank.servers[0].folder}/ dbname=postgres user=postgres"
    address = database_address(dsn)
    pickled = f"craycons.databases.postgres\nPostgres\n(V{dsn} sslcertmode=allow\ntR.".encode()
    key = DATABASES + quote(address, safe="").encode()
    with raycons.transaction(cluster, left=bank.left, right=bank.right) as t:  # starts a resolver
        t.kv.put(key, pickled)
    assert DatabaseInfo(address, "", "") in transactions(cluster).databases
    with raycons.transaction(cluster, left=dsn, right=bank.right) as t:
        move(t.left, -1)
        move(t.right, +1)
    stored = cluster._client.run(lambda client: TransactionRecords(client).database(address))
    assert participant_of(stored.pickled).identity


@pytest.mark.long
def test_a_database_without_an_encoding_is_cleaned_up(cluster: Cluster, bank: Bank) -> None:
    dsn = f"{bank.servers[0].dsn} dbname=bytes"
    with psycopg.connect(bank.servers[0].dsn, autocommit=True) as admin:
        admin.execute("CREATE DATABASE bytes ENCODING 'SQL_ASCII' LOCALE 'C' TEMPLATE template0")
    with raycons.transaction(cluster, left=dsn, right=bank.right) as t:
        t.left.execute("CREATE TABLE orders (id int)")
        move(t.right, +1)
    name = f"raycons:{cluster.uuid}:{time.time_ns() // 10**6:012x}-dead:left"
    with closing(psycopg.connect(dsn)) as dying:
        dying.execute("INSERT INTO orders VALUES (42)")
        dying.execute(f"PREPARE TRANSACTION '{name}'".encode())
    eventually(lambda: not bank.prepared(), within_s=90, what="the resolver rolls it back")


def test_a_database_can_be_dropped_after_its_last_transaction(cluster: Cluster, bank: Bank) -> None:
    server: PostgresServer = bank.servers[0]
    with psycopg.connect(server.dsn, autocommit=True) as admin:
        admin.execute("CREATE DATABASE shop")
        with raycons.transaction(cluster, shop=f"{server.dsn} dbname=shop", right=bank.right) as t:
            t.shop.execute("CREATE TABLE orders (id int)")
            move(t.right, 1)

        def drop() -> bool:
            try:
                admin.execute("DROP DATABASE shop")
            except psycopg.errors.ObjectInUse:
                return False
            return True

        eventually(drop, within_s=20, what="nobody is connected")


def test_a_role_with_one_connection(cluster: Cluster, bank: Bank) -> None:
    server: PostgresServer = bank.servers[0]
    with psycopg.connect(server.dsn, autocommit=True) as admin:
        admin.execute("CREATE ROLE single LOGIN CONNECTION LIMIT 1")
        admin.execute("GRANT ALL ON accounts TO single")

    def transfer() -> Any:
        try:
            with raycons.transaction(
                cluster, left=f"{server.dsn} user=single", right=bank.right
            ) as t:
                move(t.left, -1)
                move(t.right, +1)
        except psycopg.OperationalError:  # the resolver looks whether something is open
            return False
        return True

    for done in (1, 2):
        eventually(transfer, within_s=20, what="the program connects")
        assert bank.money() == (START - done, START + done)
    with psycopg.connect(server.dsn, autocommit=True) as admin:
        eventually(
            lambda: not transactions(cluster).transactions, within_s=20, what="nothing is open"
        )
        admin.execute("DROP OWNED BY single")
        admin.execute("DROP ROLE single")
