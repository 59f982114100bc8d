"""The connection over which the resolver, or another process, finishes a user's transactions.

Rules of this file
- A connection that does not answer in time is dropped, so that a silent server blocks nothing.
- If there are several hosts, they are tried concurrently, because any of them may be silent.
- A connection that reaches a different database than the expected one counts as failed.
- The server is asked not to convert text, because a database's encoding may be unknown (SQL_ASCII).
"""

import asyncio
import os
from collections.abc import Iterable, Mapping
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_attempts_async, conninfo_to_dict, make_conninfo

from raycons.features.transactions.libpq import Row, as_connection_lost, execute, row_of
from raycons.features.transactions.participants import Away
from raycons.features.transactions.passwords import fetch_password

CONNECT_S = 3  # for each host
STAGGER_S = 0.25  # before the next host is tried, too (RFC 8305)
OPTIONS: dict[str, str | int] = {
    "application_name": "raycons",
    "client_encoding": "SQL_ASCII",  # do not convert
    "connect_timeout": CONNECT_S,
    "target_session_attrs": "primary",
}

# The server among all servers, and the database in it. Standbys and copies have the same.
DATABASE_ID = """
    SELECT system_identifier || '/' || oid
    FROM pg_control_system(), pg_database WHERE datname = current_database()
"""


class RecoveryConnection:
    """Runs commands in a database, over a connection that it opens when it needs one."""

    def __init__(self, conninfo: str, identity: str = "", password: bytes = b"") -> None:
        """`identity` is the answer to DATABASE_ID; "": any database will do.

        `password` is `WithPassword.pickled`, if the user has given one.
        """
        self._conninfo = conninfo
        self._identity = identity
        self._password = password
        self._connection: psycopg.AsyncConnection[Any] | None = None

    async def query(self, command: str) -> list[Row]:
        """The rows of the answer. Raises Away if there is none, and psycopg's error if refused.

        One command runs at a time.
        """
        try:
            if self._connection is None:
                self._connection = await self._connect()
            return await _rows(self._connection, command)
        except BaseException as error:
            self.close()
            gone = as_connection_lost(error) if isinstance(error, psycopg.Error) else None
            if gone is not None:
                raise Away(str(gone)) from error
            raise

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.pgconn.finish()

    async def _connect(self) -> psycopg.AsyncConnection[Any]:
        options = conninfo_to_dict(self._conninfo, **OPTIONS)
        if not os.path.exists(str(options.get("passfile", ""))):  # noqa: ASYNC240 - libpq reads it
            options.pop("passfile", None)  # then libpq looks for the one of this user
        if self._password:
            options["password"] = await fetch_password(self._password)
        return await self._first_matching(await conninfo_attempts_async(options))

    async def _first_matching(
        self, places: Iterable[Mapping[str, Any]]
    ) -> psycopg.AsyncConnection[Any]:
        """The first connection to the right database; the others are given up."""
        trying: set[asyncio.Task[psycopg.AsyncConnection[Any]]] = set()
        errors: list[BaseException] = []
        left = iter(places)
        try:
            while True:
                place = next(left, None)
                if place is not None:
                    trying.add(asyncio.create_task(self._open(make_conninfo(**place))))
                elif not trying:
                    raise errors[0]
                done, trying = await asyncio.wait(
                    trying,
                    timeout=STAGGER_S if place is not None else None,
                    return_when=asyncio.FIRST_COMPLETED,
                )
                for each in done:
                    error = each.exception()
                    if error is None:
                        trying |= done - {each}
                        return each.result()
                    errors.append(error)
        finally:
            for each in trying:
                each.add_done_callback(_finish)
                each.cancel()

    async def _open(self, conninfo: str) -> psycopg.AsyncConnection[Any]:
        connection = await psycopg.AsyncConnection.connect(conninfo)
        try:
            if self._identity and (found := await database_id(connection)) != self._identity:
                raise Away(
                    f"{connection.info.host}:{connection.info.port} is not the database that the "
                    f"program used: {found}, not {self._identity}"
                )
        except BaseException:
            connection.pgconn.finish()
            raise
        return connection


def _finish(given_up: asyncio.Task[psycopg.AsyncConnection[Any]]) -> None:
    if not given_up.cancelled() and given_up.exception() is None:
        given_up.result().pgconn.finish()


async def database_id(connection: psycopg.AsyncConnection[Any]) -> str:
    """The answer to DATABASE_ID."""
    ((identity,),) = await _rows(connection, DATABASE_ID)
    return identity or ""


async def _rows(connection: psycopg.AsyncConnection[Any], command: str) -> list[Row]:
    *_, result = await execute(connection.pgconn, command.encode(errors="surrogateescape"))
    return [row_of(result, number) for number in range(result.ntuples)]
