"""Runs commands over the users' connections, of psycopg 3 or psycopg2, from an event loop.

Both drivers have the same methods for two-phase transactions, the same states and the same errors.
"""

import asyncio
import os
import socket
import sys
from collections.abc import Sequence
from typing import Any, NamedTuple

import psycopg

from raycons.features.transactions.libpq import Row, as_connection_lost, execute, row_of
from raycons.runtime.green_threads import Executor


class CommandResult(NamedTuple):
    """What a database answered to a command."""

    tag: str  # such as "SELECT 1"
    row: Row  # the first one


def is_blocking(connection: Any) -> bool:
    """Whether this is a blocking connection of a driver that can take part."""
    return isinstance(connection, psycopg.Connection) or _is_psycopg2(connection)


async def run(connection: Any, *commands: str) -> list[CommandResult]:
    """Run commands without parameters.

    If the caller is cancelled meanwhile, the connection is closed. Raises ConnectionLost, and the
    error of psycopg 3 if the server refuses.
    """
    if _is_psycopg2(connection):
        return await _run_in_thread(connection, commands)
    results = await execute(connection.pgconn, "; ".join(commands).encode())
    return [
        CommandResult((it.command_status or b"").decode(), row_of(it, 0) if it.ntuples else ())
        for it in results
    ]


def _is_psycopg2(connection: Any) -> bool:
    driver = sys.modules.get("psycopg2.extensions")
    return driver is not None and isinstance(connection, driver.connection)


async def _run_in_thread(connection: Any, commands: Sequence[str]) -> list[CommandResult]:
    thread = Executor(1, "raycons-psycopg2")  # one each: a silent server delays no other
    waiting = asyncio.get_running_loop().run_in_executor(thread, _run, connection, commands)
    try:
        return await waiting
    except asyncio.CancelledError:
        with socket.socket(fileno=os.dup(connection.fileno())) as line:
            line.shutdown(socket.SHUT_RDWR)  # ends the call of the thread
        raise
    finally:
        thread.shutdown(wait=False)


def _run(connection: Any, commands: Sequence[str]) -> list[CommandResult]:
    import psycopg2
    import psycopg2.extensions

    answers = []
    begins = connection.status == psycopg2.extensions.STATUS_READY  # a transaction of its own
    try:
        with connection.cursor(cursor_factory=psycopg2.extensions.cursor) as cursor:
            for command in commands:
                cursor.execute(command)
                row = cursor.fetchone() if cursor.description else None
                text = (None if value is None else str(value) for value in row or ())
                answers.append(CommandResult(cursor.statusmessage, tuple(text)))
    except psycopg2.Error as error:
        refused = _to_psycopg3_error(error)
        raise as_connection_lost(refused) or refused from error
    finally:
        if begins and not connection.closed:
            connection.rollback()
    return answers


def _to_psycopg3_error(error: Any) -> psycopg.Error:
    try:
        return psycopg.errors.lookup(error.pgcode or "")(str(error).strip())
    except KeyError:  # none, or one of the user's own
        unknown = psycopg.OperationalError(str(error).strip())
        unknown.sqlstate = error.pgcode
        return unknown
