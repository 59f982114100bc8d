"""`transaction` and `transact`, in a module that can be imported without psycopg."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterator
from itertools import count
from typing import TYPE_CHECKING, Any, TypeVar

from raycons.api.blocking import Cluster
from raycons.backoff import doubled
from raycons.errors import BadArgument, Conflict

if TYPE_CHECKING:
    from raycons.databases.transaction import Transaction

TIMEOUT_S = 10.0
MAX_BACKOFF_S = 1.0  # before a transaction runs again

T = TypeVar("T")


def transaction(
    cluster: str | Cluster, /, *, timeout: float = TIMEOUT_S, **databases: Any
) -> Transaction:
    """A transaction over several databases: all of them commit, or none.

        with raycons.transaction("prod", orders=orders_db, stock=stock_db) as t:
            t.orders.execute("INSERT INTO orders VALUES (42, 'sold')")
            t.stock.execute("UPDATE stock SET n = n - 1 WHERE item = 7")
            t.kv.put("orders/42", b"sold")

    Leaving the block commits; an exception in it rolls everything back. Ctrl-C during the commit is
    raised after it.

    Args:
        cluster: the raycons cluster that decides, or its name.
        timeout: seconds for each phase of the commit: votes, decision, commits.
        databases: connections or pools of psycopg 3 and psycopg2; engines, connections or sessions
            of SQLAlchemy; Django's connections; connection strings; other clusters; or participants
            of your own (`raycons.databases.participants`). The transaction has them as attributes.
            A pool and an engine lend a connection.

    Raises, on entering the block:
        BadArgument: a connection is in autocommit mode or in a transaction, or two are the same.

    Raises, on leaving it; nothing is committed, except where stated:
        Conflict: a concurrent transaction changed the same data: run it again, as `transact` does.
        Unavailable: a database, or a majority of the cluster, did not answer.
        Overloaded: a database holds too many prepared transactions already.
        Refused: a database refuses, and will refuse again.
        CommitUnfinished: it is committed, and a database that is away will follow.
        PartlyCommitted: somebody ended a part by hand, or a standby without it took over.
        OutcomeUnknown: all is committed, or nothing, but the cluster does not answer, or the only
            database that has written.
    """
    check_psycopg()
    from raycons.databases.transaction import Transaction

    return Transaction(cluster, databases, timeout)


def transact(
    function: Callable[[Transaction], T],
    cluster: str | Cluster,
    /,
    *,
    timeout: float = TIMEOUT_S,
    **databases: Any,
) -> T:
    """Run a function in a transaction until it commits; returns what the function returned.

        def sell(t):
            t.orders.execute("INSERT INTO orders VALUES (42, 'sold')")
            t.stock.execute("UPDATE stock SET n = n - 1 WHERE item = 7")

        raycons.transact(sell, "prod", orders=orders_db, stock=stock_db)

    After a Conflict the function runs again in a new transaction, so what it does outside of the
    databases may happen several times. All other exceptions end the loop. The arguments are those
    of `transaction`.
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
