"""The user's transaction in a PostgreSQL database.

Rules of this file
- After a failed statement, PostgreSQL answers PREPARE TRANSACTION and COMMIT without an error, and
  rolls back: only the tag of the answer says so.
- A lost connection is no answer. The database is asked over a new one.
- SQL text can end the user's transaction, and the next statement begins another one. A setting that
  lasts as long as the transaction tells them apart.
- After a crash, PostgreSQL may give the number of a lost transaction to another one. A prepared
  transaction survives a crash: only a standby that takes over, on a new timeline, can lack it.
"""

import math
import random
from typing import NamedTuple

import psycopg
from psycopg import pq

from raycons import errors
from raycons.features.transactions.conflicts import CONFLICTS
from raycons.features.transactions.conninfo import Connection, with_password
from raycons.features.transactions.drivers import CommandResult, run
from raycons.features.transactions.libpq import ConnectionLost
from raycons.features.transactions.participants import Away, HeuristicOutcome
from raycons.features.transactions.postgres import Postgres

ENDED = (
    "a COMMIT or ROLLBACK statement in the block had ended its part (what was written before a "
    "COMMIT stays)"
)
UNFIT = {  # to end a transaction
    pq.TransactionStatus.ACTIVE: "a COPY or a stream on its connection has not finished",
    pq.TransactionStatus.IDLE: ENDED,
}

MARK = "SET LOCAL raycons.transaction = 'open'"
# Two transactions that wait for each other in different databases are a deadlock that neither
# database sees.
LOCK_S = 10.0

# The number is NULL if nothing has changed in the database. Deferred constraints wait for locks in
# the commit: such a wait has to end as a conflict, before the database is taken for silent.
WRITTEN = """
    SELECT pg_current_xact_id_if_assigned(), current_setting('raycons.transaction', true),
        set_config('lock_timeout', least({limit_ms}, nullif(
            1000 * extract(epoch FROM current_setting('lock_timeout')::interval), 0
        ))::bigint::text, true)
"""
MAX_SETTING_MS = 2**31 - 1  # of a setting

# About a transaction without a number: whether it is serializable, and a number after all if it has
# changed foreign tables.
READER = """
    SELECT current_setting('transaction_isolation'),
        CASE WHEN EXISTS (SELECT FROM pg_foreign_table) AND EXISTS (
            SELECT FROM pg_locks JOIN pg_foreign_table ON ftrelid = relation
            WHERE pid = pg_backend_pid() AND mode LIKE '%ExclusiveLock'
        ) THEN pg_current_xact_id() END
"""

# When the server began its statistics: it does so after a crash, but not after a restart in good
# order. Another server that takes its place has a time of its own.
LIFE = "SELECT (extract(epoch FROM stats_reset) * 1000000)::bigint::text FROM pg_stat_bgwriter"


# It changes when a standby is promoted, or a backup restored to a point in time.
TIMELINE = """
    SELECT CASE WHEN NOT pg_is_in_recovery()
        THEN left(pg_walfile_name(pg_current_wal_insert_lsn()), 8) END
"""

# By the clock of the database, which all programs share.
CONNECTED_AT = """
    SELECT extract(epoch FROM coalesce(backend_start, now()))
    FROM pg_stat_get_activity(pg_backend_pid())
"""


class DatabaseIdentity(NamedTuple):
    """Where a connection leads to; "" for what its server does not reveal."""

    conninfo: str  # reaches the database without the connection
    running: tuple[str | None, ...] = ()  # equal for two connections to the same database
    waits_for_locks: bool = False  # the connection has a `lock_timeout` of its own
    life: str = ""  # the answer to LIFE
    identity: str = ""  # to `recovery_connection.DATABASE_ID`
    timeline: str = ""  # to TIMELINE
    connected_at: str = ""  # to CONNECTED_AT


class PostgresBranch(Postgres):
    """A PostgreSQL database, and the user's transaction in it."""

    def __init__(
        self,
        session: Connection,
        place: DatabaseIdentity,
        password: bytes = b"",
        phase_s: float = math.inf,
    ) -> None:
        """`session` is the user's connection; `password` is `WithPassword.pickled`, if any.

        `phase_s` is the limit for each phase of the commit.
        """
        self._phase_s = phase_s
        conninfo = with_password(place.conninfo, None) if password else place.conninfo
        super().__init__(conninfo, place.identity, password)
        # A function outlasts any password; of two passwords, the later one is still valid.
        self.precedence = f"{bool(password):d} {float(place.connected_at or 0):018.6f}"
        self._session: Connection | None = session
        self._place = place
        self._may_be_prepared = False
        self._xid = ""  # of the session's transaction; "" if it has only read

    async def begin(self, *first: str) -> None:
        """Mark the transaction of the user's connection, and end its deadlocks.

        The commands `first` begin the transaction, unless the connection has begun it.
        """
        commands = [*first, MARK]
        if not self._place.waits_for_locks:
            limit_ms = 1000 * random.uniform(0.8, 1.2) * LOCK_S  # one of two should win
            commands.append(f"SET LOCAL lock_timeout = {limit_ms:.0f}")
        await self._in_session(*commands)

    async def has_written(self) -> bool:
        """See Participant; raises Refused if a statement has failed or has ended it."""
        limit_ms = round(min(1 + 1000 * random.uniform(0.6, 0.8) * self._phase_s, MAX_SETTING_MS))
        xid, mark, _ = await self._vote(WRITTEN.format(limit_ms=limit_ms), "SELECT 1")
        if mark != "open":
            raise errors.Refused(ENDED)
        if xid is None:
            isolation, xid = await self._vote(READER, "SELECT 1")
            # Without its commit, others may write what makes the reads inconsistent.
            self.commit_validates_reads = isolation == "serializable"
        self._xid = xid or ""
        return bool(xid)

    async def prepare(self, name: str) -> None:
        self._may_be_prepared = True
        await self._vote(f"PREPARE TRANSACTION '{name}'", "PREPARE TRANSACTION")

    async def commit_alone(self) -> None:
        if self._session is not None:
            try:
                await self._vote("COMMIT", "COMMIT")
                return
            except Away:
                if not self._xid:
                    raise
        status = await self._status()
        if status == "aborted":
            raise errors.Unavailable("its connection was lost before the commit")
        if status != "committed":  # the server may not have noticed yet that the connection is lost
            raise Away(f"its connection was lost; transaction {self._xid} is {status or 'unknown'}")

    async def commit(self, name: str) -> None:
        await self._end("COMMIT PREPARED", name, "committed")

    async def roll_back(self, name: str) -> None:
        """See Participant. Releasing the user's connection ends what is not prepared."""
        if self._may_be_prepared:
            await self._end("ROLLBACK PREPARED", name, "aborted")

    async def _end(self, command: str, name: str, expected: str) -> None:
        if await self._finish(command, name):
            return
        try:
            status = await self._status()
        except errors.OutcomeUnknown as error:
            raise HeuristicOutcome(f"{error}, and may have lost what was prepared") from error
        if status == "in progress":
            raise Away("another program is finishing it")
        if status != expected:  # otherwise the resolver was faster
            raise HeuristicOutcome(
                f"what was prepared there is {status or 'gone'}: another program has ended it, or "
                "a standby without it took over"
            )

    async def _finish(self, command: str, name: str) -> bool:
        if self._session is not None:
            try:
                await self._in_session(f"{command} '{name}'")
                return True
            except psycopg.errors.UndefinedObject:
                return False
            except (
                psycopg.errors.InsufficientPrivilege,  # a role of SET LOCAL ROLE has prepared it
                psycopg.errors.ObjectNotInPrerequisiteState,  # another program is finishing it
            ):
                pass
        found = await super()._finish(command, name)
        await self.close()
        return found

    async def _status(self) -> str | None:
        """What became of the user's transaction; raises OutcomeUnknown if nobody can know."""
        question, answer, event = LIFE, self._place.life, "crashed"
        if self._may_be_prepared and self._place.timeline:
            question, answer, event = TIMELINE, self._place.timeline, "failed over"
        try:
            ((status,),) = await self._reach.query(f"SELECT pg_xact_status('{self._xid}')")
            ((now,),) = await self._reach.query(question)
        except psycopg.errors.InvalidParameterValue:
            return "aborted"  # a server that has crashed does not know the number any more
        except psycopg.Error as error:
            raise Away(str(error)) from error  # it does not tell
        await self.close()
        if status == "committed" and (now or "") != answer:
            raise errors.OutcomeUnknown(f"the database {event} during the commit")
        return str(status) if status else None

    async def _vote(self, command: str, tag: str) -> tuple[str | None, ...]:
        """Run a command on which the transaction depends; returns the first row of its answer."""
        if self._session is not None:
            status = pq.TransactionStatus(self._session.info.transaction_status)
            reason = UNFIT.get(status)
            if reason is not None:
                raise errors.Refused(reason)
        try:
            answer = await self._in_session(command)
        except psycopg.Error as error:
            raise rollback_error(error) from error
        if answer.tag != tag:
            raise errors.Refused("an earlier statement had failed, and its error was ignored")
        return answer.row

    async def _in_session(self, *commands: str) -> CommandResult:
        """Run commands over the user's connection; returns the answer to the last one."""
        if self._session is None:
            raise Away("its connection was lost")
        try:
            *_, answer = await run(self._session, *commands)
            return answer
        except ConnectionLost as error:
            self._session = None
            raise Away(str(error)) from error


def rollback_error(error: psycopg.Error) -> errors.RayconsError:
    """The error for a transaction that PostgreSQL has rolled back."""
    said = str(error).strip()
    if (error.sqlstate or "").startswith(CONFLICTS):
        return errors.Conflict(said)
    disabled = isinstance(error, psycopg.errors.ObjectNotInPrerequisiteState)
    if disabled and "max_prepared_transactions" in said:  # a trigger may use the same code
        return errors.Refused(
            "prepared transactions are disabled: set max_prepared_transactions in postgresql.conf "
            "to the number of connections or more, and restart PostgreSQL"
        )
    if isinstance(error, psycopg.errors.OutOfMemory):
        return errors.Overloaded(said)
    return errors.Refused(said)
