"""`transaction` and `transact`, in a module that can be imported without psycopg."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterator
from itertools import count
from typing import TYPE_CHECKING, Any

from raycons.errors import BadArgument, Conflict
from raycons.features.api.blocking import Cluster
from raycons.util.backoff import doubled

if TYPE_CHECKING:
    from raycons.features.transactions.transaction import Transaction

TIMEOUT_S = 10.0
MAX_BACKOFF_S = 1.0  # before a transaction runs again


def transaction(
    cluster: str | Cluster, /, *, timeout: float = TIMEOUT_S, **databases: Any
) -> Transaction:
    """Begin a transaction across multiple databases. Either all of them commit or none does.

        with raycons.transaction("prod", orders=orders_db, stock=stock_db) as t:
            t.orders.execute("INSERT INTO orders VALUES (42, 'sold')")
            t.stock.execute("UPDATE stock SET n = n - 1 WHERE item = 7")
            t.kv.put("orders/42", b"sold")

    Leaving the block commits, and an exception inside it rolls everything back. Ctrl-C during the
    commit is deferred until the commit finishes.

    Args:
        cluster: the raycons cluster that decides the outcome, or its name.
        timeout: the timeout in seconds for each phase: voting, deciding and committing.
        databases: psycopg 3 or psycopg2 connections or pools; SQLAlchemy engines, connections or
            sessions; Django connections; connection strings; other clusters; or custom participants
            (`raycons.features.transactions.participants`). Each becomes an attribute of the
            transaction. For a pool or an engine, the transaction borrows a connection.

    Raises, on entering the block:
        BadArgument: a connection is in autocommit mode or in a transaction, or two are the same.

    Raises, on leaving the block (nothing is committed unless noted):
        Conflict: a concurrent transaction changed the same data. Retry, as `transact` does.
        Unavailable: a database, or a majority of the cluster, did not respond.
        Overloaded: a database already holds too many prepared transactions.
        Refused: a database rejected the transaction, and retrying will not help.
        CommitUnfinished: the transaction committed, and an unreachable database will catch up.
        PartlyCommitted: someone resolved one part manually, or a standby without it took over.
        OutcomeUnknown: either everything or nothing committed, but the cluster, or the only
            database that was written to, is not responding.
    """
    check_psycopg()
    from raycons.features.transactions.transaction import Transaction

    return Transaction(cluster, databases, timeout)


def transact[T](
    function: Callable[[Transaction], T],
    cluster: str | Cluster,
    /,
    *,
    timeout: float = TIMEOUT_S,
    **databases: Any,
) -> T:
    """Run a function in a transaction until it commits, and return its result.

        def sell(t):
            t.orders.execute("INSERT INTO orders VALUES (42, 'sold')")
            t.stock.execute("UPDATE stock SET n = n - 1 WHERE item = 7")

        raycons.transact(sell, "prod", orders=orders_db, stock=stock_db)

    After a Conflict the function runs again in a new transaction, so side effects outside the
    databases can happen more than once. Other exceptions are not retried. Takes the same arguments
    as `transaction`.
    """
    pause_s = backoff_delays()
    while True:
        t = transaction(cluster, timeout=timeout, **databases)
        try:
            with t:
                return function(t)
        except Conflict:
            if t._committed:  # the error is that of a library's hook after the commit
                raise
            time.sleep(next(pause_s))


def backoff_delays() -> Iterator[float]:
    """How long to wait before each new attempt: at random, so that two programs part."""
    for attempt in count():
        yield random.uniform(0, doubled(0.01, MAX_BACKOFF_S, times=attempt))


def check_psycopg() -> None:
    """Raise BadArgument if psycopg is not installed."""
    try:
        import psycopg  # noqa: F401
    except ImportError as error:
        raise BadArgument(
            f"transactions over databases need psycopg ({error}): pip install 'raycons[postgres]'"
        ) from error
