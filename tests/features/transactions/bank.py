"""Accounts on two database servers, between which tests move money."""

from types import TracebackType
from typing import Any, Self

import psycopg

from raycons.lab.bench.databases.postgres import PostgresServer

START = 1000  # on each account
ACCOUNTS = 10  # on each server

Connection = psycopg.Connection[Any]


class Bank:
    """A table of accounts on each server, and a connection to each."""

    def __init__(self, left: PostgresServer, right: PostgresServer) -> None:
        self.servers = left, right

    def __enter__(self) -> Self:
        self.left, self.right = (psycopg.connect(server.dsn) for server in self.servers)
        for each in (self.left, self.right):
            each.execute("DROP TABLE IF EXISTS accounts, transfers")
            each.execute("CREATE TABLE accounts (id int PRIMARY KEY, n int CHECK (n >= 0))")
            each.execute("CREATE TABLE transfers (id text PRIMARY KEY)")
            each.execute(
                "INSERT INTO accounts SELECT id, %s FROM generate_series(0, %s) AS id",
                (START, ACCOUNTS - 1),
            )
            each.commit()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.left.close()
        self.right.close()

    def money(self) -> tuple[int, int]:
        """What lies on account 0 of each server."""
        return self.money_on(0), self.money_on(1)

    def money_on(self, side: int) -> int:
        """What lies on account 0 of a server, which may have restarted."""
        ((n,),) = self.ask(side, "SELECT n FROM accounts WHERE id = 0")
        return int(n)

    def prepared(self) -> list[str]:
        """The names of all prepared transactions."""
        return [
            name
            for side in (0, 1)
            for (name,) in self.ask(side, "SELECT gid FROM pg_prepared_xacts")
        ]

    def ask(self, side: int, query: str) -> list[tuple[Any, ...]]:
        """The rows that a server has for the query."""
        with psycopg.connect(self.servers[side].dsn) as connection:
            return connection.execute(query).fetchall()  # type: ignore[call-overload,no-any-return]


def move(connection: Any, change: int, account: int = 0) -> Any:
    """Change an account; await the result with an async connection."""
    return connection.execute("UPDATE accounts SET n = n + %s WHERE id = %s", (change, account))
