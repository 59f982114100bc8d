"""The connection over which others than the user's program finish transactions."""

import asyncio
import os
import signal
import socket
from collections.abc import Iterator
from contextlib import contextmanager

import psycopg
import pytest

from raycons.features.transactions.participants import Away
from raycons.features.transactions.recovery_connection import RecoveryConnection, database_id
from raycons.lab.bench.databases.postgres import PostgresServer

Servers = tuple[PostgresServer, PostgresServer]


@contextmanager
def silent_port() -> Iterator[int]:
    """A port that accepts connections and says nothing."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        yield silent.getsockname()[1]


def test_the_first_host_is_silent(servers: Servers) -> None:
    folder = servers[0].folder

    async def ask(port: int) -> None:
        reach = RecoveryConnection(
            f"host=127.0.0.1,{folder} port={port},5432 dbname=postgres user=postgres"
        )
        async with asyncio.timeout(2):  # less than one host may take
            assert await reach.query("SELECT 1") == [("1",)]
        reach.close()

    with silent_port() as port:
        asyncio.run(ask(port))


def test_another_database_under_the_same_name(servers: Servers) -> None:
    """After a mistake in the network, what it lists would say nothing about the program's."""
    one, other = (server.dsn for server in servers)

    async def main() -> None:
        connection = await psycopg.AsyncConnection.connect(one)
        identity = await database_id(connection)
        await connection.close()
        with pytest.raises(Away, match=f"is not the database that .*, not {identity}"):
            await RecoveryConnection(other, identity).query("SELECT 1")
        both = RecoveryConnection(f"{one} host={servers[1].folder},{servers[0].folder}", identity)
        assert await both.query("SHOW unix_socket_directories") == [(str(servers[0].folder),)]
        both.close()

    asyncio.run(main())


def test_a_server_that_hangs_is_given_up(servers: Servers) -> None:
    async def main() -> None:
        reach = RecoveryConnection(servers[0].dsn)
        ((pid,),) = await reach.query("SELECT pg_backend_pid()")
        os.kill(int(pid or 0), signal.SIGSTOP)
        try:
            async with asyncio.timeout(5):
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(0.1):
                        await reach.query("SELECT 1")
                assert await reach.query("SELECT 2") == [("2",)]  # over another connection
        finally:
            os.kill(int(pid or 0), signal.SIGCONT)
        reach.close()

    asyncio.run(main())


def test_a_database_without_an_encoding(servers: Servers) -> None:
    """`initdb` creates such databases if the environment names no language."""
    with psycopg.connect(servers[0].dsn, autocommit=True) as admin:
        admin.execute("CREATE DATABASE plain ENCODING 'SQL_ASCII' LOCALE 'C' TEMPLATE template0")

    async def main() -> None:
        reach = RecoveryConnection(f"{servers[0].dsn} dbname=plain")
        ((text,),) = await reach.query("SELECT chr(233)")
        assert await reach.query(f"SELECT ascii('{text}')") == [("233",)]
        reach.close()

    asyncio.run(main())
    with psycopg.connect(servers[0].dsn, autocommit=True) as admin:
        admin.execute("DROP DATABASE plain")
