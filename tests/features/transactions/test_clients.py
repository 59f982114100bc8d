"""The clients of PostgreSQL that people have: psycopg2, SQLAlchemy and Django."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import django.conf
import psycopg
import psycopg2.pool
import pytest
import sqlalchemy
from django.db.transaction import TransactionManagementError
from django.db.utils import ConnectionHandler
from sqlalchemy.orm import (
    DeclarativeBase,
    Mapped,
    Session,
    mapped_column,
    scoped_session,
    sessionmaker,
)

import raycons
from raycons import aio
from raycons.errors import BadArgument, Conflict, Refused
from raycons.features.api.blocking import Cluster
from raycons.features.transactions.conflicts import conflict_of
from tests.features.transactions.bank import START, Bank, move

Write = Callable[[Any, int], object]  # changes the account with what the transaction shows
CHANGE = "UPDATE accounts SET n = n + %s WHERE id = 0"


class Base(DeclarativeBase):
    """What SQLAlchemy asks for."""


class Account(Base):
    """A row of the bank."""

    __tablename__ = "accounts"
    id: Mapped[int] = mapped_column(primary_key=True)
    n: Mapped[int]


def by_cursor(shown: Any, change: int) -> None:
    with shown.cursor() as cursor:
        cursor.execute(CHANGE, (change,))


def by_text(shown: Any, change: int) -> None:
    shown.execute(sqlalchemy.text(f"UPDATE accounts SET n = n + {change} WHERE id = 0"))


def by_object(shown: Any, change: int) -> None:
    shown.get(Account, 0).n += change  # written by the next flush


@pytest.fixture
def opened() -> Iterator[ExitStack]:
    """Closes at the end what a test opens."""
    with ExitStack() as opened:
        yield opened


def engine(bank: Bank, opened: ExitStack, driver: str, server: int = 0) -> sqlalchemy.Engine:
    connect = {"psycopg": psycopg.connect, "psycopg2": psycopg2.connect}[driver]
    made = sqlalchemy.create_engine(
        f"postgresql+{driver}://", creator=lambda: connect(bank.servers[server].dsn)
    )
    opened.callback(made.dispose)
    return made


def of_django(bank: Bank, opened: ExitStack) -> Any:
    if not django.conf.settings.configured:
        django.conf.settings.configure()
        django.setup()
    place = {"NAME": "postgres", "USER": "postgres", "HOST": str(bank.servers[0].folder)}
    made: Any = ConnectionHandler(
        {"default": {"ENGINE": "django.db.backends.postgresql", **place}}
    )["default"]
    opened.callback(made.close)
    return made


def given(kind: str, bank: Bank, opened: ExitStack) -> tuple[Any, Write]:
    """What a user passes, and how this changes an account."""
    match kind.split():
        case ["psycopg2"]:
            connection = psycopg2.connect(bank.servers[0].dsn)
            opened.callback(connection.close)
            return connection, by_cursor
        case ["psycopg2", "pool"]:
            pool = psycopg2.pool.SimpleConnectionPool(1, 2, bank.servers[0].dsn)
            opened.callback(pool.closeall)
            return pool, by_cursor
        case ["engine", driver]:
            return engine(bank, opened, driver), by_text
        case ["connection", driver]:
            return opened.enter_context(engine(bank, opened, driver).connect()), by_text
        case ["raw", driver]:
            raw = engine(bank, opened, driver).raw_connection()
            opened.callback(raw.close)
            return raw, by_cursor
        case ["session", driver]:
            return opened.enter_context(Session(engine(bank, opened, driver))), by_object
        case ["scoped", driver]:
            scoped = scoped_session(sessionmaker(engine(bank, opened, driver)))
            opened.callback(scoped.remove)
            return scoped, by_object
    return of_django(bank, opened), by_cursor


KINDS = [
    "psycopg2",
    "psycopg2 pool",
    *(
        f"{kind} {driver}"
        for kind in ("engine", "session", "raw")
        for driver in ("psycopg", "psycopg2")
    ),
    "connection psycopg2",
    "scoped psycopg",
    "django",
]


@pytest.mark.parametrize("kind", KINDS)
def test_clients(cluster: Cluster, bank: Bank, opened: ExitStack, kind: str) -> None:
    left, write = given(kind, bank, opened)

    def transfer(fails: bool = False) -> None:
        with raycons.transaction(cluster, left=left, right=bank.right) as t:
            write(t.left, -1)
            move(t.right, +1)
            if fails:
                raise ZeroDivisionError

    for _ in range(2):
        transfer()
        if kind.startswith("connection"):
            left.rollback()  # SQLAlchemy's own transaction, which has nothing to commit
        assert sum(bank.money()) == 2 * START
        with pytest.raises(ZeroDivisionError):
            transfer(fails=True)
        if kind.startswith("connection"):
            left.rollback()
    assert bank.money() == (START - 2, START + 2)
    assert not bank.prepared()


def test_psycopg2_refuses_commit_in_the_block_and_not_afterwards(
    cluster: Cluster, bank: Bank, opened: ExitStack
) -> None:
    left, write = given("psycopg2", bank, opened)
    with raycons.transaction(cluster, left=left, right=bank.right) as t:
        write(t.left, -1)
        move(t.right, +1)
        with pytest.raises(psycopg2.ProgrammingError, match="commit cannot be used"):
            t.left.commit()
    write(left, -1)
    left.commit()
    assert bank.money() == (START - 2, START + 1)


def test_errors_of_psycopg2(cluster: Cluster, bank: Bank, opened: ExitStack) -> None:
    left, write = given("psycopg2", bank, opened)

    def transfer(statement: str) -> None:
        with raycons.transaction(cluster, left=left, right=bank.right) as t:
            write(t.left, -1)
            move(t.right, +1)
            with t.left.cursor() as cursor:
                cursor.execute(statement)

    with pytest.raises(Refused, match=r"left: cannot PREPARE .* temporary objects"):
        transfer("CREATE TEMP TABLE a (b int)")
    with pytest.raises(Refused, match="left: a COMMIT or ROLLBACK statement"):
        transfer("ROLLBACK")
    with psycopg.connect(bank.servers[0].dsn) as other:
        other.execute("LOCK transfers")
        with pytest.raises(Conflict) as caught:
            transfer("SET LOCAL lock_timeout = 10; LOCK transfers")
    assert isinstance(caught.value, psycopg2.errors.LockNotAvailable)
    assert caught.value.pgcode == "55P03"
    assert conflict_of(psycopg2.errors.UniqueViolation("twice")) is None
    assert bank.money() == (START, START)


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
@pytest.mark.parametrize("in_block", [False, True])
def test_a_flush_that_fails_rolls_everything_back(
    cluster: Cluster, bank: Bank, opened: ExitStack, driver: str, in_block: bool
) -> None:
    session, write = given(f"session {driver}", bank, opened)

    def transfer() -> None:
        with raycons.transaction(cluster, left=session, right=bank.right) as t:
            move(t.right, +1)
            write(t.left, -2 * START)
            if in_block:
                t.left.flush()

    with pytest.raises(sqlalchemy.exc.IntegrityError, match="accounts_n_check"):
        transfer()
    assert bank.money() == (START, START)
    assert session.get(Account, 0).n == START


def test_django_runs_its_hooks_after_the_commit(
    cluster: Cluster, bank: Bank, opened: ExitStack
) -> None:
    left, write = given("django", bank, opened)
    seen = []

    def transfer(fails: bool) -> None:
        with raycons.transaction(cluster, left=left, right=bank.right) as t:
            write(t.left, -1)
            left.on_commit(lambda: seen.append(bank.money()[0]))
            with pytest.raises(TransactionManagementError):
                left.commit()
            assert 1 // (not fails)

    transfer(fails=False)
    with pytest.raises(ZeroDivisionError):
        transfer(fails=True)
    assert seen == [START - 1]
    assert left.get_autocommit()


def test_a_conflict_after_the_commit_repeats_nothing(
    cluster: Cluster, bank: Bank, opened: ExitStack
) -> None:
    left, write = given("django", bank, opened)
    conflicts = [Conflict("of another transaction")]

    def hook() -> None:
        if conflicts:
            raise conflicts.pop()

    def withdraw(t: Any) -> None:
        write(t.left, -1)
        left.on_commit(hook)

    with pytest.raises(Conflict):
        raycons.transact(withdraw, cluster, left=left)
    assert bank.money()[0] == START - 1


def test_an_exception_that_is_false_rolls_back(cluster: Cluster, bank: Bank) -> None:
    class Problems(Exception):
        def __len__(self) -> int:
            return 0

    def withdraw(t: Any) -> None:
        move(t.left, -1)
        raise Problems

    with pytest.raises(Problems):
        raycons.transact(withdraw, cluster, left=bank.left, right=bank.right)
    assert bank.money() == (START, START)


def test_a_session_with_a_second_bind_is_refused(
    cluster: Cluster, bank: Bank, opened: ExitStack
) -> None:
    binds = {Account: engine(bank, opened, "psycopg")}
    session = opened.enter_context(Session(engine(bank, opened, "psycopg"), binds=binds))

    def transfer(t: Any) -> None:
        by_object(t.left, -1)
        move(t.right, +1)

    with pytest.raises(Refused, match="one session per database"):
        raycons.transact(transfer, cluster, left=session, right=bank.right)
    assert bank.money() == (START, START)


@pytest.mark.parametrize("second", ["psycopg", "psycopg2", "sqlite"])
@pytest.mark.parametrize("written", ["never", "before", "inside", "by a hook"])
def test_a_bind_that_is_already_open_must_have_nothing_to_commit(
    cluster: Cluster, bank: Bank, opened: ExitStack, second: str, written: str
) -> None:
    if second == "sqlite":
        other = sqlalchemy.create_engine("sqlite://")
        opened.callback(other.dispose)
        Base.metadata.create_all(other)
        with Session(other) as session, session.begin():
            session.add(Account(id=0, n=START))
    else:
        other = engine(bank, opened, second, server=1)
    session = opened.enter_context(Session(engine(bank, opened, "psycopg"), binds={Account: other}))
    account = session.get_one(Account, 0)

    def deposit(*_: object) -> None:
        account.n += 1
        session.flush()

    def transfer(t: Any) -> None:
        by_text(t.left, -1)
        if written == "inside":
            account.n += 1

    if written == "before":
        deposit()
    elif written == "by a hook":
        sqlalchemy.event.listen(session, "before_commit", deposit)
    if written == "never":
        raycons.transact(transfer, cluster, left=session)
    else:
        with pytest.raises(Refused, match="one session per database"):
            raycons.transact(transfer, cluster, left=session)
    assert (bank.money_on(0), account.n) == (START - (written == "never"), START)


@pytest.mark.parametrize("is_open", [False, True])
def test_a_commit_inside_the_block_does_not_commit_a_second_bind(
    cluster: Cluster, bank: Bank, opened: ExitStack, is_open: bool
) -> None:
    binds = {Account: engine(bank, opened, "psycopg", server=1)}
    session = opened.enter_context(Session(engine(bank, opened, "psycopg"), binds=binds))
    if is_open:
        session.get_one(Account, 0)

    def transfer(t: Any) -> None:
        by_text(t.left, -1)
        by_object(t.left, +1)
        t.left.commit()

    with pytest.raises(Refused, match="one session per database"):
        raycons.transact(transfer, cluster, left=session)
    assert bank.money() == (START, START)


def test_a_write_to_a_foreign_table_through_an_open_bind_is_refused(
    cluster: Cluster, bank: Bank, opened: ExitStack
) -> None:
    binds = {Account: engine(bank, opened, "psycopg", server=1)}
    session = opened.enter_context(Session(engine(bank, opened, "psycopg"), binds=binds))
    info = bank.right.info
    with bank.right.transaction():
        bank.right.execute(
            "CREATE EXTENSION postgres_fdw; CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw "
            f"OPTIONS (host '{info.host}', port '{info.port}', dbname '{info.dbname}');"
            "CREATE USER MAPPING FOR USER SERVER far "
            f"OPTIONS (user '{info.user}', password '{info.password}');"
            "CREATE FOREIGN TABLE far (id int, n int) SERVER far OPTIONS (table_name 'accounts')"
        )
    opened.callback(bank.right.commit)
    opened.callback(bank.right.execute, "DROP EXTENSION postgres_fdw CASCADE")
    opened.callback(session.close)
    session.connection({"mapper": Account}).exec_driver_sql("UPDATE far SET n = n + 1")
    with pytest.raises(Refused, match="one session per database"):
        raycons.transact(lambda t: by_text(t.left, -1), cluster, left=session)
    assert bank.money() == (START, START)


def test_asyncio_names_the_clients_that_it_takes(
    cluster: Cluster, bank: Bank, opened: ExitStack
) -> None:
    async def main() -> None:
        async with await aio.connect(cluster.name) as handle:
            for kind, said in {
                "psycopg2": "which needs raycons.transaction",
                "connection psycopg": "which needs raycons.transaction",
                "engine psycopg": "pass a psycopg 3 async connection or pool",
            }.items():
                with pytest.raises(BadArgument, match=said):
                    await aio.transaction(handle, left=given(kind, bank, opened)[0]).__aenter__()

    asyncio.run(main())


def test_what_cannot_take_part(cluster: Cluster, bank: Bank, opened: ExitStack) -> None:
    class Connection:
        __module__ = "asyncpg.connection"

    def begin(given: Any) -> None:
        with raycons.transaction(cluster, left=given):
            pytest.fail("it began")

    with pytest.raises(
        BadArgument, match=r"'left' is a Connection from asyncpg, .* psycopg\.Async"
    ):
        begin(Connection())
    lite = sqlalchemy.create_engine("sqlite://")
    opened.callback(lite.dispose)
    with pytest.raises(BadArgument, match=r"'left' is of type Connection.* a psycopg 3, psycopg2"):
        begin(lite)
    for secret in ({"password": "hunter2"}, "postgresql+psycopg://app:hunter2@db1/orders"):
        with pytest.raises(BadArgument) as caught:
            begin(secret)
        assert "hunter2" not in str(caught.value)
    left, write = given("psycopg2", bank, opened)
    write(left, -1)
    with pytest.raises(BadArgument, match="'left' is already in a transaction: commit it or"):
        begin(left)
    left.commit()
    assert bank.money()[0] == START - 1
