"""The user's connections: checks them, and finds out which databases they lead to."""

import math
import os
from collections.abc import Iterable, Mapping
from contextlib import AsyncExitStack, ExitStack
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

import psycopg
from psycopg import pq

from raycons.errors import BadArgument, Unavailable
from raycons.features.transactions.branch import (
    CONNECTED_AT,
    LIFE,
    TIMELINE,
    DatabaseIdentity,
    PostgresBranch,
)
from raycons.features.transactions.conninfo import Connection, conninfo_of
from raycons.features.transactions.drivers import run
from raycons.features.transactions.gathering import gather
from raycons.features.transactions.libpq import ConnectionLost
from raycons.features.transactions.participants import Away
from raycons.features.transactions.recovery_connection import DATABASE_ID
from raycons.util import thread_locks

XID = "raycons"  # for tpc_begin(), after which psycopg refuses the user's commit() and rollback()
_XID = psycopg.Xid.from_string(XID)

# The text of a time would depend on the connection's time zone.
RUNNING = """
    SELECT extract(epoch FROM pg_postmaster_start_time())::text, oid
    FROM pg_database WHERE datname = current_database()
"""
OPTIONAL = DATABASE_ID, TIMELINE, CONNECTED_AT  # a server may forbid them, or lack them


class NotBegun(Unavailable, psycopg.OperationalError):
    """A connection was lost before the block; programs may expect either kind of error."""


_identities: WeakKeyDictionary[Connection, DatabaseIdentity] = WeakKeyDictionary()
_reserved: WeakSet[Connection] = WeakSet()
_reserved_lock = thread_locks.Lock()


def _renew_lock() -> None:
    global _reserved_lock
    _reserved_lock = thread_locks.Lock()  # another thread of the parent may have held it


os.register_at_fork(after_in_child=_renew_lock)


def reserve_connection(
    name: str, connection: Connection, until: ExitStack | AsyncExitStack
) -> None:
    """Keep other transactions away from the connection until the exit stack is closed.

    Raises BadArgument if the connection cannot begin a transaction. Its own status is not enough:
    a transaction of another thread or task may be about to begin.
    """
    with _reserved_lock:
        if connection in _reserved:
            raise BadArgument(
                f"the connection {name!r} is already part of a transaction: use a separate "
                "connection for each"
            )
        _check_idle(name, connection)
        _reserved.add(connection)
    until.callback(_reserved.discard, connection)


def _check_idle(name: str, connection: Connection) -> None:
    status = connection.info.transaction_status
    reason = ""
    if connection.closed:
        reason = "is closed: connect again"
    elif connection.autocommit:
        reason = "is in autocommit mode: set autocommit to False"
    elif getattr(connection.info, "pipeline_status", pq.PipelineStatus.OFF):
        reason = "is in pipeline mode: begin the pipeline inside the transaction"
    elif status != pq.TransactionStatus.IDLE:
        reason = "is already in a transaction: commit it or roll it back first"
    if reason:
        raise BadArgument(f"the connection {name!r} {reason}")


def unidentified(connections: Iterable[Connection]) -> list[Connection]:
    """The connections that have to be explored."""
    return [connection for connection in connections if connection not in _identities]


async def identify_databases(connections: Iterable[Connection]) -> None:
    """Ask the servers where these connections lead to."""
    for connection in connections:
        try:
            _identities[connection] = await _identity_of(connection)
        except ConnectionLost as error:
            raise NotBegun(f"a database did not answer, so nothing has begun: {error}") from error


async def _identity_of(connection: Connection) -> DatabaseIdentity:
    needed = "SHOW lock_timeout", RUNNING, LIFE
    try:
        rows = [each.row for each in await run(connection, *needed, *OPTIONAL)]
    except psycopg.Error:
        rows = [each.row for each in await run(connection, *needed)]
        rows += [await _if_permitted(connection, command) for command in OPTIONAL]
    limit, running, *others = rows
    answers = (row[0] or "" if row else "" for row in others)
    return DatabaseIdentity(await conninfo_of(connection), running, limit != ("0",), *answers)


async def _if_permitted(connection: Connection, command: str) -> tuple[str | None, ...]:
    try:
        (answer,) = await run(connection, command)
    except psycopg.Error:
        return ()
    return answer.row


def participants_of(
    connections: Mapping[str, Connection],
    passwords: Mapping[str, bytes] | None = None,
    phase_s: float = math.inf,
) -> dict[str, PostgresBranch]:
    """The participants of a new transaction; raises BadArgument if two are the same database.

    `passwords` has `WithPassword.pickled` for some of the names; `phase_s` is as for
    `PostgresBranch`.
    """
    found: dict[str, PostgresBranch] = {}
    names: dict[Any, str] = {}
    for name, connection in connections.items():
        place = _identities[connection]
        other = names.setdefault(place.running, name)
        if other != name:
            raise BadArgument(
                f"{other!r} and {name!r} are the same database: use one connection for both, or "
                "they would wait for each other's locks"
            )
        found[name] = PostgresBranch(connection, place, (passwords or {}).get(name, b""), phase_s)
    return found


def tpc_begin_command(connection: Connection) -> tuple[str, ...]:
    """Do what `tpc_begin(XID)` does, but return its command instead of sending it.

    `PostgresBranch.begin` sends it with its own, which saves a round trip. This needs two private
    names of psycopg 3. With a driver that lacks them it does nothing, and returns no command.
    """
    inside: Any = connection
    if getattr(inside, "_tpc", True) is not None or not hasattr(inside, "_get_tx_start_command"):
        return ()
    inside._tpc = _XID, False
    return (inside._get_tx_start_command().decode(),)


async def begin(
    parts: Mapping[str, PostgresBranch], commands: Mapping[str, tuple[str, ...]]
) -> None:
    """Begin and mark the transactions of the users' connections; `commands` are from
    `tpc_begin_command`.
    """
    try:
        await gather(part.begin(*commands[name]) for name, part in parts.items())
    except Away as away:
        raise NotBegun(f"a database did not answer, so nothing has begun: {away}") from away
