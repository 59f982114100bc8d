"""`raycons.transaction`: all databases commit, or none.

    with raycons.transaction("prod", orders=orders_db, stock=stock_db) as t:
        t.orders.execute("INSERT INTO orders VALUES (42, 'sold')")
        t.stock.execute("UPDATE stock SET n = n - 1 WHERE item = 7")
        t.kv.put("orders/42", b"sold")

At the end of the block all databases prepare at the same time, one entry of the cluster decides,
and all commit at the same time. An exception in the block rolls everything back.
"""

import asyncio
import contextlib
import os
from collections.abc import Coroutine, Mapping
from functools import cached_property
from inspect import iscoroutinefunction
from types import TracebackType
from typing import Any, Self

import psycopg

from raycons.arguments import check_seconds
from raycons.consensus.commitment.names import check_participant
from raycons.errors import BadArgument, Closed, ClusterLost, CommitUnfinished, RayconsError
from raycons.features.api.blocking import Cluster, connect
from raycons.features.api.handle import AsyncCluster
from raycons.features.transactions.adapters import (
    SUPPORTED_ASYNC,
    ConnectionAdapter,
    driver_connection,
    first_error,
    flush_all,
    open_adapter,
    reject_sqlalchemy_url,
    unsupported_connection_error,
)
from raycons.features.transactions.commit import TwoPhaseCommit
from raycons.features.transactions.conflicts import conflict_of
from raycons.features.transactions.conninfo import note_source, with_password
from raycons.features.transactions.keyvalue import AsyncKeyValue, KeyValue
from raycons.features.transactions.other_clusters import OtherCluster
from raycons.features.transactions.participants import Participant
from raycons.features.transactions.passwords import WithPassword
from raycons.features.transactions.records import FORGOTTEN
from raycons.features.transactions.registration import CoordinatorRegistration
from raycons.features.transactions.resolver import start_resolver
from raycons.features.transactions.second_loop import OnSecondLoop
from raycons.features.transactions.sessions import (
    XID,
    begin,
    identify_databases,
    participants_of,
    reserve_connection,
    tpc_begin_command,
    unidentified,
)
from raycons.runtime.client.shell import AsyncClient
from raycons.util import thread_locks

FIRST_ANSWER_S = 5.0  # after that, a new connection has reached a member, or there is none

_clusters: dict[str, Cluster] = {}  # that transactions have connected to by name
_changing: dict[str, thread_locks.Lock] = {}  # by name: for the entry in `_clusters`

os.register_at_fork(after_in_child=_changing.clear)  # another thread may have held some


class _Transaction:
    """What transactions of blocking code and of asyncio have in common."""

    def __init__(self, databases: Mapping[str, Any], timeout_s: float) -> None:
        timeout_s = check_seconds("timeout", timeout_s)
        if not databases:
            raise BadArgument("pass at least one database: transaction(cluster, orders=...)")
        for name, given in databases.items():
            check_participant(name)
            reject_sqlalchemy_url(
                name, given.database if isinstance(given, WithPassword) else given
            )
            if name == "kv":
                raise BadArgument("t.kv is the cluster's own store: use another name")
        self._databases = databases
        self._passwords = {
            name: given.pickled
            for name, given in databases.items()
            if isinstance(given, WithPassword)
        }
        self._timeout_s = timeout_s
        self._begun = False
        self._participants: dict[str, Participant] = {}
        self._shown: dict[str, Any] = {}  # what the user finds under the names

    def _begin(self) -> None:
        if self._begun:  # it still has what its first block wrote
            raise BadArgument(
                "a transaction can be used in only one block: call transaction() for each"
            )
        self._begun = True

    def __getattr__(self, name: str) -> Any:
        shown = self.__dict__.get("_shown", {})
        if name not in shown:
            names = ", ".join(["kv", *shown])
            raise AttributeError(f"the transaction has no database {name!r}; it has {names}")
        return shown[name]

    def _ending(self, client: AsyncClient, cluster: str) -> TwoPhaseCommit:
        registration = client.companions.get(CoordinatorRegistration)
        if registration is None:
            registration = CoordinatorRegistration(client, lambda: start_resolver(client, cluster))
            client.companions[CoordinatorRegistration] = registration
        writes = self.__dict__.get("kv")  # None if nobody has used it
        return TwoPhaseCommit(
            registration,
            self._participants,
            writes.conditions if writes else (),
            writes.steps if writes else (),
            self._timeout_s,
        )


class Transaction(_Transaction):
    """A blocking transaction, returned by `raycons.transaction`."""

    def __init__(
        self, cluster: str | Cluster, databases: Mapping[str, Any], timeout_s: float
    ) -> None:
        super().__init__(databases, timeout_s)
        self._cluster = _shared_cluster(cluster) if isinstance(cluster, str) else cluster
        if not isinstance(self._cluster, Cluster):
            raise BadArgument(f"a transaction needs a cluster or its name, not {cluster!r}")
        self._opened = contextlib.ExitStack()
        self._givens: list[ConnectionAdapter] = []
        self._committed = False

    @cached_property
    def kv(self) -> KeyValue:
        """The cluster's key-value store. Writes to it commit together with the databases."""
        return KeyValue(self._cluster.kv())

    def __enter__(self) -> Self:
        self._begin()
        with contextlib.ExitStack() as opened:
            connections = {}
            for name, given in self._databases.items():
                if isinstance(given, Cluster):
                    given = OtherCluster(given.name, given._client.run(_itself))
                if isinstance(given, OtherCluster):
                    self._participants[name] = self._shown[name] = given
                elif isinstance(given, Participant):
                    self._participants[name], self._shown[name] = OnSecondLoop(given), given
                else:
                    self._shown[name], connections[name] = self._open(name, given, opened)
            new = unidentified(connections.values())
            if new:
                self._cluster._client.run(lambda _: identify_databases(new))
            parts = participants_of(connections, self._passwords, self._timeout_s)
            commands = {name: tpc_begin_command(each) for name, each in connections.items()}
            for name, connection in connections.items():
                opened.callback(_release, connection)
                if not commands[name]:
                    connection.tpc_begin(XID)
            self._cluster._client.run(lambda _: begin(parts, commands))
            self._participants.update(parts)
            self._opened = opened.pop_all()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        failed = self._flush() if error is None else error  # which may be false, as an empty list
        if failed is not None:
            failed = first_error(failed)
        with self._opened:
            try:
                self._end(failed)
            except Closed, ClusterLost:  # the next transaction connects again
                _forget(self._cluster)
                if failed is None:
                    raise
        _raise_conflict(failed)
        if failed is not error and failed is not None:
            raise failed

    def _open(
        self, name: str, given: Any, opened: contextlib.ExitStack
    ) -> tuple[Any, psycopg.Connection[Any]]:
        """What the user works with, and its connection, which `opened` gives back."""
        found = open_adapter(name, _unwrap_password(given), opened)
        opened.callback(found.restore)
        found.begin()
        reserve_connection(name, found.connection, opened)
        opened.callback(lambda: found.end(committed=self._committed))
        self._givens.append(found)
        return found.shown, found.connection

    def _flush(self) -> BaseException | None:
        """Send what libraries still hold back; returns the error of a statement."""
        try:
            flush_all(self._givens)
        except BaseException as error:  # noqa: BLE001 - it is raised when all is rolled back
            return error
        return None

    def _end(self, failed: BaseException | None) -> None:
        async def end(client: AsyncClient) -> None:  # it goes on after Ctrl-C
            ending = self._ending(client, self._cluster.name)
            try:
                await (ending.run() if failed is None else ending.roll_back())
                self._committed = failed is None
            except CommitUnfinished:
                self._committed = True
                raise

        self._cluster._client.run_uninterruptible(end)


class AsyncTransaction(_Transaction):
    """An asyncio transaction, returned by `raycons.aio.transaction`."""

    def __init__(
        self, cluster: AsyncCluster, databases: Mapping[str, Any], timeout_s: float
    ) -> None:
        super().__init__(databases, timeout_s)
        if not isinstance(cluster, AsyncCluster):
            raise BadArgument(
                f"a raycons.aio transaction needs a cluster, not {cluster!r}: cluster = await "
                "raycons.aio.connect(...)"
            )
        self._cluster = cluster
        self._opened = contextlib.AsyncExitStack()

    @cached_property
    def kv(self) -> AsyncKeyValue:
        """The cluster's key-value store. Writes to it commit together with the databases."""
        return AsyncKeyValue(self._cluster.kv())

    async def __aenter__(self) -> Self:
        self._begin()
        async with contextlib.AsyncExitStack() as opened:
            connections = {}
            for name, given in self._databases.items():
                if isinstance(given, AsyncCluster):
                    given = OtherCluster(given.name, given.client)
                if isinstance(given, Participant):
                    self._participants[name] = self._shown[name] = given
                else:
                    self._shown[name], connections[name] = await _open_async(name, given, opened)
            await identify_databases(unidentified(connections.values()))
            parts = participants_of(connections, self._passwords, self._timeout_s)
            commands = {name: tpc_begin_command(each) for name, each in connections.items()}
            for name, connection in connections.items():
                opened.push_async_callback(_release_async, connection)
                if not commands[name]:
                    await connection.tpc_begin(XID)
            await begin(parts, commands)
            self._participants.update(parts)
            self._opened = opened.pop_all()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        async with self._opened:
            ending = self._ending(self._cluster.client, self._cluster.name)
            await _shielded(ending.run() if error is None else ending.roll_back())
        _raise_conflict(error)


def _raise_conflict(error: BaseException | None) -> None:
    """If a statement of the block has raised an error that means so, raise it as a Conflict."""
    conflict = None if error is None else conflict_of(error)
    if conflict is not None:
        raise conflict


async def _itself(client: AsyncClient) -> AsyncClient:
    return client


async def _shielded(coroutine: Coroutine[Any, Any, None]) -> None:
    """Wait for the coroutine; a cancellation takes effect only after it has ended."""
    task = asyncio.ensure_future(coroutine)
    cancelled: asyncio.CancelledError | None = None
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is not None:
        raise cancelled from task.exception()
    task.result()


# --- connections ----------------------------------------------------------------------------------


def _unwrap_password(given: Any) -> Any:
    """The database inside a WithPassword; a connection string gets the password. May block."""
    if not isinstance(given, WithPassword):
        return given
    if isinstance(given.database, str):
        return with_password(given.database, given.current())
    return given.database


async def _open_async(
    name: str, given: Any, opened: contextlib.AsyncExitStack
) -> tuple[Any, psycopg.AsyncConnection[Any]]:
    if isinstance(given, WithPassword):
        blocks = isinstance(given.database, str)
        given = await asyncio.to_thread(_unwrap_password, given) if blocks else given.database
    source = given
    if isinstance(given, str):
        given = await psycopg.AsyncConnection.connect(given)
        opened.push_async_callback(given.close)
    elif hasattr(given, "getconn"):
        if not iscoroutinefunction(given.getconn):
            raise BadArgument(unsupported_connection_error(name, given, "raycons.transaction"))
        pool, given = given, await given.getconn()
        opened.push_async_callback(pool.putconn, given)
    connection = driver_connection(given)
    if not isinstance(connection, psycopg.AsyncConnection):
        raise BadArgument(
            unsupported_connection_error(name, connection, "raycons.transaction", SUPPORTED_ASYNC)
        )
    note_source(connection, source)
    reserve_connection(name, connection, opened)
    return given, connection


def _release(connection: psycopg.Connection[Any]) -> None:
    """Roll back what is neither prepared nor committed, and allow commit() again."""
    try:
        try:
            connection.tpc_rollback()
        except connection.ProgrammingError:  # the block has called it
            connection.rollback()
    except connection.Error:
        connection.close()


async def _release_async(connection: psycopg.AsyncConnection[Any]) -> None:
    try:
        try:
            await connection.tpc_rollback()
        except psycopg.ProgrammingError:
            await connection.rollback()
    except psycopg.Error:
        await connection.close()


def _forget(cluster: Cluster) -> None:
    with _changing.setdefault(cluster.name, thread_locks.Lock()):
        if _clusters.get(cluster.name) is cluster:
            del _clusters[cluster.name]


def _shared_cluster(name: str) -> Cluster:
    """A connection to the cluster, which all transactions of this process share.

    One that has lost all members is replaced: the cluster may have been started again, or the whole
    of Ray, which `connect` then joins again.
    """
    with _changing.setdefault(name, thread_locks.Lock()):
        cluster = _clusters.get(name)
        if cluster is None or not _is_usable(cluster):
            cluster = _clusters[name] = connect(name)
            with contextlib.suppress(RayconsError):  # it connects in the background
                cluster.kv().get(FORGOTTEN, timeout=FIRST_ANSWER_S)
        return cluster


def _is_usable(cluster: Cluster) -> bool:
    try:
        cluster.kv()
    except Closed:  # it was stopped
        return False
    return bool(cluster._cluster.client.reachable)
