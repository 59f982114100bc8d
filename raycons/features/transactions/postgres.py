"""PostgreSQL as a participant: PREPARE TRANSACTION, COMMIT PREPARED, pg_prepared_xacts.

A standby's answers are never trusted: it lists no prepared transactions, and may lack the latest
commits.
"""

import asyncio
from collections.abc import Sequence
from functools import cached_property
from typing import Any

import psycopg

from raycons.consensus.commitment.recovery import Prepared
from raycons.features.transactions.conninfo import database_address, without_new_options
from raycons.features.transactions.participants import Away, Participant
from raycons.features.transactions.recovery_connection import RecoveryConnection

# Only the role that prepared a transaction may finish it; "" is the role of this connection.
# Programs that share a login may choose different roles, and the login can switch to each of them.
# From PostgreSQL 16 on, a role can be a member of another one without that right.
LIST = """
    SELECT gid, extract(epoch FROM clock_timestamp() - prepared),
        CASE owner WHEN current_user THEN '' ELSE quote_ident(owner) END
    FROM pg_prepared_xacts
    WHERE database = current_database() AND pg_has_role(session_user, owner,
        CASE WHEN current_setting('server_version_num')::int < 160000 THEN 'MEMBER' ELSE 'SET' END)
"""


class Postgres(Participant):
    """A PostgreSQL database, as the resolver reaches it."""

    commits_alone = True

    def __init__(self, conninfo: str, identity: str = "", password: bytes = b"") -> None:
        """`conninfo` reaches the database `identity` (see `recovery_connection.DATABASE_ID`) from
        anywhere.

        `password` is `WithPassword.pickled`, if the user has given one.
        """
        conninfo = without_new_options(conninfo)
        self.address = database_address(conninfo)
        self.identity = identity
        self._conninfo = conninfo
        self._password = password
        self._roles: dict[str, str] = {}  # the owners of prepared transactions
        self._using = asyncio.Lock()  # the connection, which has one role at a time

    def __reduce__(self) -> tuple[Any, ...]:
        return Postgres, (self._conninfo, self.identity, self._password)

    @cached_property
    def _reach(self) -> RecoveryConnection:
        return RecoveryConnection(self._conninfo, self.identity or "", self._password)

    async def prepare(self, name: str) -> None:
        """Only `PreparedWrites` has work to prepare."""
        raise NotImplementedError

    async def commit(self, name: str) -> None:
        await self._finish("COMMIT PREPARED", name)

    async def roll_back(self, name: str) -> None:
        await self._finish("ROLLBACK PREPARED", name)

    async def _finish(self, command: str, name: str) -> bool:
        """Commit or roll back what is prepared; returns whether anything was."""
        try:
            async with self._using:
                return await self._finish_on_own_connection(f"{command} '{name}'", name)
        except psycopg.errors.UndefinedObject:
            return False
        except psycopg.errors.ObjectNotInPrerequisiteState as error:
            raise Away("another program is finishing it") from error

    async def _finish_on_own_connection(self, command: str, name: str) -> bool:
        if name not in self._roles:
            await self._list()
        role = self._roles.get(name)
        if role is None:
            return False
        for each in (f"SET ROLE {role}", command, "RESET ROLE") if role else (command,):
            await self._reach.query(each)
        return True

    async def prepared(self) -> Sequence[Prepared]:
        async with self._using:
            return await self._list()

    async def _list(self) -> Sequence[Prepared]:
        rows = await self._reach.query(LIST)
        self._roles = {str(name): str(role) for name, _, role in rows}
        return [Prepared(str(name), float(age_s or 0)) for name, age_s, _ in rows]

    async def close(self) -> None:
        self._reach.close()
