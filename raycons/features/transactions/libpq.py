"""Runs a command on an open connection of psycopg, blocking or not, from the running event loop.

Commands bypass psycopg's cursors and go to libpq directly. So all databases of a transaction
prepare at the same time, even in blocking code, without a thread for each.
"""

import asyncio

import psycopg
from psycopg import pq

from raycons.runtime.client.claims.acquiring import resolve

OK = frozenset({pq.ExecStatus.COMMAND_OK, pq.ExecStatus.TUPLES_OK})
LOST = ("08", "57P")  # SQLSTATEs of lost connections, and of servers that stop or start

Row = tuple[str | None, ...]  # as text


class ConnectionLost(Exception):
    """The connection ended before the answer, or was ended because no answer came."""


async def execute(pgconn: pq.abc.PGconn, commands: bytes) -> list[pq.abc.PGresult]:
    """Send commands without parameters in one message, and wait for their results.

    If the caller is cancelled meanwhile, the connection is closed: the next command would get the
    answer of this one. Raises ConnectionLost, and psycopg's error if the server refuses.
    """
    try:
        pgconn.send_query(commands)
        while pgconn.flush():
            await _wait_for_socket(pgconn.socket, writing=True)
        results = []
        while (result := await _next_result(pgconn)) is not None:
            results.append(result)
    except psycopg.OperationalError as error:
        pgconn.finish()
        raise ConnectionLost(str(error).strip()) from error
    except BaseException:
        pgconn.finish()
        raise
    if results[-1].status in OK:
        return results
    refused = psycopg.errors.error_from_result(results[-1])  # the server ignores what follows
    raise as_connection_lost(refused) or refused


def row_of(result: pq.abc.PGresult, number: int) -> Row:
    """A row of the result; bytes that are not UTF-8 become surrogates."""
    values = (result.get_value(number, column) for column in range(result.nfields))
    return tuple(None if each is None else each.decode(errors="surrogateescape") for each in values)


def as_connection_lost(error: psycopg.Error) -> ConnectionLost | None:
    """The loss of the connection, if that is what the error says."""
    if error.sqlstate is None or error.sqlstate.startswith(LOST):
        return ConnectionLost(str(error).strip())
    return None


async def _next_result(pgconn: pq.abc.PGconn) -> pq.abc.PGresult | None:
    while pgconn.is_busy():
        await _wait_for_socket(pgconn.socket)
        pgconn.consume_input()
    return pgconn.get_result()


async def _wait_for_socket(socket: int, *, writing: bool = False) -> None:
    """Wait until the socket has something to read, or room to write."""
    loop = asyncio.get_running_loop()
    ready = loop.create_future()
    loop.add_reader(socket, resolve, ready, None)
    if writing:
        loop.add_writer(socket, resolve, ready, None)
    try:
        await ready
    finally:
        loop.remove_reader(socket)
        if writing:
            loop.remove_writer(socket)
