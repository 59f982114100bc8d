"""Adapters for what blocking code passes as a database: a driver's connection, SQLAlchemy, Django.

Each of these libraries tracks its own transactions. So before the commit, the adapter makes the
library run its hooks and flush its pending statements. Afterwards it tells the library whether they
were committed.
"""

import re
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from inspect import iscoroutinefunction
from typing import Any

import psycopg
from psycopg.conninfo import make_conninfo

from raycons.errors import BadArgument, Refused
from raycons.features.transactions.conninfo import note_source
from raycons.features.transactions.drivers import is_blocking

MAX_FLUSHES = 100  # as in SQLAlchemy's own commit

# PostgreSQL assigns an ID at the first write, unless that is to a foreign table.
_HAS_WRITTEN = """
    SELECT txid_current_if_assigned() IS NOT NULL OR EXISTS (
        SELECT FROM pg_locks JOIN pg_foreign_table ON ftrelid = relation
        WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock'
    )
"""

SUPPORTED = (
    "pass a psycopg 3, psycopg2, SQLAlchemy or Django connection, a SQLAlchemy engine or session, "
    "a pool, a connection string, another cluster, or a raycons.Participant"
)

SUPPORTED_ASYNC = (
    "pass a psycopg 3 async connection or pool, a SQLAlchemy AsyncConnection with "
    "postgresql+psycopg://, a connection string, another cluster, or a "
    "raycons.Participant; raycons.transaction takes blocking clients"
)


class ConnectionAdapter:
    """A connection that needs nothing else."""

    def __init__(self, shown: Any, connection: Any) -> None:
        """`shown` is what the user works with, and `connection` that of the driver."""
        self.shown = shown
        self.connection = connection

    def begin(self) -> None:
        """Let the library expect a transaction."""

    def before_commit(self) -> None:
        """Run the user's hooks whose work is part of the transaction."""

    def flush(self) -> None:
        """Send the database what the library still holds back, before the commit."""

    @property
    def is_flushed(self) -> bool:
        """Whether the library holds nothing back."""
        return True

    def check_flushed(self) -> None:
        """Raise Refused if the library would commit work that is not on `connection`."""

    def end(self, *, committed: bool) -> None:
        """Let the library end its own transaction, after that of the database."""

    def restore(self) -> None:
        """Undo `begin`."""


class SqlAlchemyAdapter(ConnectionAdapter):
    """A session of SQLAlchemy.

    Its `commit()` has to wait for the decision, but its `before_commit` listeners must run earlier,
    and only once. SQLAlchemy has no public API for that, so this class uses `Session.dispatch`. It
    also lists the connections that `commit()` would commit, which is public only from 2.1.7 on.
    """

    def __init__(self, shown: Any) -> None:
        self._session = shown() if callable(shown) else shown  # inside a `scoped_session`
        _check_dispatch(self._session)
        own = shown.connection()
        super().__init__(shown, driver_connection(own))
        self._already_open = _open_connections(self._session) - {own}
        self._has_others = False  # connections, which no transaction of raycons would prepare
        self._is_in_block = True
        self._events = sys.modules["sqlalchemy.event"]

    def begin(self) -> None:
        self._events.listen(self._session, "after_begin", self._began)
        self._events.listen(self._session, "before_commit", self._check_early_commit)

    def before_commit(self) -> None:
        """See ConnectionAdapter; as in `commit()`, this first releases open savepoints."""
        self._is_in_block = False
        while (savepoint := self._session.get_nested_transaction()) is not None:
            savepoint.commit()
        self._session.dispatch.before_commit(self._session)

    @property
    def is_flushed(self) -> bool:
        return not (self._session.new or self._session.dirty or self._session.deleted)

    def flush(self) -> None:
        self.shown.flush()

    def check_flushed(self) -> None:
        if self._has_others or any(map(_may_have_written, self._already_open)):
            raise Refused(
                "the transaction was not committed: a session used a bind other than its own; "
                "give the transaction one session per database"
            )

    def restore(self) -> None:
        self._events.remove(self._session, "after_begin", self._began)
        self._events.remove(self._session, "before_commit", self._check_early_commit)

    def _check_early_commit(self, session: Any) -> None:
        """The driver refuses a `commit()` in the block, but another bind may commit before that."""
        if self._is_in_block and not session.in_nested_transaction():
            self.flush()
            self.check_flushed()

    def _began(self, session: Any, transaction: Any, connection: Any) -> None:
        self._has_others |= driver_connection(connection) is not self.connection

    def end(self, *, committed: bool) -> None:
        if self.connection.closed:
            try:
                if committed:
                    self._session.dispatch.after_commit(self._session)
            finally:
                self.shown.invalidate()
        elif committed:
            self._commit_without_before_commit()
        else:
            self.shown.rollback()

    def _commit_without_before_commit(self) -> None:
        dispatch = self._session.dispatch
        listeners = dispatch.before_commit

        def skip_once(session: Any) -> None:  # `after_commit` listeners may add or remove some
            dispatch.before_commit = listeners

        dispatch.before_commit = skip_once
        try:
            self.shown.commit()
        finally:
            if dispatch.before_commit is skip_once:
                dispatch.before_commit = listeners


def _check_dispatch(session: Any) -> None:
    """Raise BadArgument unless `SqlAlchemyAdapter` can call and replace the session's listeners."""
    try:
        session.dispatch.before_commit = session.dispatch.before_commit
    except AttributeError as error:
        raise _unsupported_session("run the listeners") from error


def _open_connections(session: Any) -> set[Any]:
    try:
        return {connection for connection, *_ in session.get_transaction()._connections.values()}
    except AttributeError as error:
        raise _unsupported_session("list the connections") from error


def _unsupported_session(action: str) -> BadArgument:
    return BadArgument(
        f"raycons cannot {action} of a session of SQLAlchemy "
        f"{sys.modules['sqlalchemy'].__version__}: pass an engine or a connection, or install "
        "SQLAlchemy 2.0 or 2.1"
    )


def _may_have_written(connection: Any) -> bool:
    """Whether a connection of SQLAlchemy has something to commit; True if that is unknown."""
    try:
        if connection.dialect.name == "postgresql":
            return bool(connection.exec_driver_sql(_HAS_WRITTEN).scalar())
        return bool(getattr(driver_connection(connection), "in_transaction", True))  # as in SQLite
    except sys.modules["sqlalchemy.exc"].SQLAlchemyError:
        return True


class DjangoAdapter(ConnectionAdapter):
    """A connection of Django, which works as inside of `atomic()`."""

    def begin(self) -> None:
        self._autocommit = self.shown.get_autocommit()
        self.shown.set_autocommit(False)
        self.shown.in_atomic_block = True
        self.shown.commit_on_exit = False

    def flush(self) -> None:
        """Raise Django's error if an inner `atomic()` has failed without a savepoint."""
        self.shown.validate_no_broken_transaction()

    def end(self, *, committed: bool) -> None:
        """See ConnectionAdapter; this also runs what waits for the commit."""
        self.shown.in_atomic_block = False
        if not self.connection.closed:
            (self.shown.commit if committed else self.shown.rollback)()
            return
        if committed:
            self.shown.run_and_clear_commit_hooks()
        self.shown.closed_in_transaction = False
        self.shown.close()  # Django opens another connection when it needs one

    def restore(self) -> None:
        self.shown.in_atomic_block = False
        if self.shown.connection is self.connection:
            self.shown.set_autocommit(self._autocommit)


def flush_all(adapters: Sequence[ConnectionAdapter]) -> None:
    """Send the databases all that belongs to the transaction, including the work of hooks.

    A hook may add work to its own session or to another one, also during a flush.
    """
    for adapter in adapters:
        adapter.before_commit()
    for _ in range(MAX_FLUSHES):
        for adapter in adapters:
            adapter.flush()
        if all(adapter.is_flushed for adapter in adapters):
            for adapter in adapters:
                adapter.check_flushed()
            return
    raise Refused(
        f"the transaction was not committed: a session still has changes after {MAX_FLUSHES} "
        "flushes; check for an after_flush listener that adds objects every time"
    )


def open_adapter(name: str, given: Any, opened: ExitStack) -> ConnectionAdapter:
    """What the user has given, connected; `opened` gives back what this has borrowed or opened.

    Raises BadArgument if it cannot take part.
    """
    source = given
    if isinstance(given, str):
        given = psycopg.connect(given)
        opened.callback(given.close)
    elif hasattr(given, "getconn") and not iscoroutinefunction(given.getconn):
        pool, given = given, given.getconn()
        opened.callback(pool.putconn, given)
    elif _is_instance("sqlalchemy", "Engine", given):
        given = opened.enter_context(given.connect())
    found = _adapter_for(name, given)
    if not is_blocking(found.connection):
        raise BadArgument(
            unsupported_connection_error(name, found.connection, "raycons.aio.transaction")
        )
    note_source(found.connection, _with_hosts(source))
    return found


def _adapter_for(name: str, given: Any) -> ConnectionAdapter:
    if _is_session(given):
        return SqlAlchemyAdapter(given)
    if hasattr(given, "ensure_connection"):
        if given.in_atomic_block:
            raise BadArgument(
                f"the connection {name!r} is already in a transaction: leave atomic()"
            )
        given.ensure_connection()
        return DjangoAdapter(given, given.connection)
    return ConnectionAdapter(given, driver_connection(given))


def _with_hosts(given: Any) -> Any:
    """What names all hosts that the user has given, for `note_source`."""
    if hasattr(given, "ensure_connection"):
        options = given.get_connection_params()
        return make_conninfo(**{name: options.get(name) for name in ("host", "port")})
    return given.connection() if _is_session(given) else given


def _is_session(given: Any) -> bool:
    return _is_instance("sqlalchemy.orm", "Session", given) or _is_instance(
        "sqlalchemy.orm", "scoped_session", given
    )


def reject_sqlalchemy_url(name: str, given: Any) -> None:
    """Raise BadArgument for such a URL; the error of psycopg would show its password."""
    if isinstance(given, str) and re.match(r"\w+\+\w+://", given):
        raise BadArgument(f"{name!r} is a SQLAlchemy URL: pass an engine, or postgresql://...")


def first_error(error: BaseException) -> BaseException:
    """What went wrong in a block.

    After an error, a session of SQLAlchemy calls rollback(), which drivers refuse in a two-phase
    transaction. This second error hides the first.
    """
    refusal = getattr(error, "orig", None)
    first = getattr(refusal, "__context__", None)
    said = str(refusal)
    return first if first and "rollback" in said and "two-phase" in said else error


def _is_instance(module: str, name: str, given: Any) -> bool:
    """Whether this is an object of a class in a library that may not be installed."""
    kind = getattr(sys.modules.get(module), name, None)
    return kind is not None and isinstance(given, kind)


def driver_connection(given: Any) -> Any:
    """The connection of the driver inside one of SQLAlchemy; anything else as it is."""
    if hasattr(given, "driver_connection"):  # that of raw_connection()
        return given.driver_connection
    blocking = getattr(given, "sync_connection", given)  # inside an AsyncConnection
    proxy = getattr(blocking, "connection", None)
    return getattr(proxy, "driver_connection", given)


def unsupported_connection_error(
    name: str, given: Any, other: str, fitting: str = SUPPORTED
) -> str:
    """The error for what cannot take part, or only in the `other` kind of transaction."""
    kind = type(given)
    driver = kind.__module__.partition(".")[0]
    is_async = isinstance(given, psycopg.AsyncConnection)
    if is_async or is_blocking(given) or hasattr(given, "getconn"):
        return f"{name!r} is a {kind.__name__}, which needs {other}"
    if driver == "asyncpg":
        return (
            f"{name!r} is a {kind.__name__} from asyncpg, which is not supported: connect with "
            "psycopg.AsyncConnection, or with SQLAlchemy's postgresql+psycopg://"
        )
    return f"{name!r} is of type {kind.__name__}: {fitting}"  # its text may have a password
