"""Passwords that change, and tokens that expire, while programs keep their connections."""

import asyncio
import secrets
import threading
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import psycopg
import pytest

import raycons
from raycons import aio
from raycons.cli.main import run
from raycons.errors import BadArgument
from raycons.features.api.blocking import Cluster
from raycons.features.transactions.listing import forget_database, transactions
from raycons.features.transactions.participants import Away
from raycons.features.transactions.passwords import WithPassword, fetch_password
from raycons.features.transactions.records import TransactionRecords
from raycons.features.transactions.registration import CoordinatorRegistration
from raycons.features.transactions.resolver import check_resolver_access
from raycons.runtime.serialization.pickles import dumps
from tests.features.transactions.bank import START, Bank, move
from tests.waiting import eventually

WAIT_S = 60


class Role:
    """A role on the left server that needs a password, and the programs that use it."""

    def __init__(self, cluster: Cluster, bank: Bank, opened: ExitStack) -> None:
        self.name = f"app_{secrets.token_hex(4)}"
        self.dsn = f"{bank.servers[0].dsn} user={self.name}"
        self.address = f"{self.name}@{bank.servers[0].folder}:5432/postgres"
        self._cluster, self._bank, self._opened = cluster, bank, opened
        self.admin = opened.enter_context(psycopg.connect(bank.servers[0].dsn, autocommit=True))

    def change(self, password: str) -> None:
        self.admin.execute(f"ALTER ROLE {self.name} PASSWORD '{password}'".encode())

    def connect(self, password: str) -> psycopg.Connection[Any]:
        return self._opened.enter_context(closing(psycopg.connect(self.dsn, password=password)))

    def refuses(self, password: str) -> bool:
        try:
            self.connect(password).close()
        except psycopg.OperationalError:
            return True
        return False

    def program(self) -> Cluster:
        """A handle that has introduced no database yet."""
        return self._opened.enter_context(raycons.connect(self._cluster.name))

    def transfer(self, left: Any, program: Cluster | None = None) -> None:
        with raycons.transaction(program or self._cluster, left=left, right=self._bank.right) as t:
            move(t.left, -1)
            move(t.right, +1)

    def stored(self) -> bytes:
        return self._cluster._client.run(
            lambda each: TransactionRecords(each).database(self.address)
        ).pickled

    def is_noted(self, program: Cluster) -> bool:
        """Whether the program has heard that the resolver is locked out."""
        registration = program._cluster.client.companions[CoordinatorRegistration]
        return self.address in registration._databases.lockouts.reasons

    def resolver_logs_in(self) -> bool:
        """Whether it can with what the cluster has stored for this role."""
        return asyncio.run(check_resolver_access(self._cluster.name, self.stored())) == ""


@pytest.fixture
def role(cluster: Cluster, bank: Bank) -> Iterator[Role]:
    """Its password is "first"."""
    rules = bank.servers[0].folder / "data" / "pg_hba.conf"
    with ExitStack() as opened:
        role = Role(cluster, bank, opened)
        role.admin.execute(f"CREATE ROLE {role.name} LOGIN PASSWORD 'first'".encode())
        role.admin.execute(f"GRANT ALL ON accounts TO {role.name}".encode())
        rules.write_text(f"local all {role.name} scram-sha-256\n{rules.read_text()}")
        role.admin.execute("SELECT pg_reload_conf()")
        eventually(lambda: role.refuses("wrong"), within_s=WAIT_S, what="it needs a password")
        yield role
        forget_database(cluster, role.address)


def test_an_old_connection_does_not_bring_its_password_back(role: Role) -> None:
    old = role.connect("first")
    role.transfer(old)
    role.change("second")
    role.transfer(role.connect("second"))
    with warnings.catch_warnings(action="error", category=RuntimeWarning):
        for program in (None, role.program()):
            role.transfer(old, program)
    assert b"password=second" in role.stored()
    assert role.resolver_logs_in()


def test_of_two_valid_tokens_the_later_one_is_kept(cluster: Cluster, bank: Bank) -> None:
    """The earlier one expires first. This role needs none, so each is valid."""
    with ExitStack() as opened:
        role = Role(cluster, bank, opened)
        role.admin.execute(f"CREATE ROLE {role.name} LOGIN SUPERUSER".encode())
        opened.callback(forget_database, cluster, role.address)
        earlier, later = role.connect("earlier"), role.connect("later")
        role.transfer(later)
        role.transfer(earlier, role.program())
        assert b"password=later" in role.stored()


def test_a_resolver_that_is_locked_out(
    cluster: Cluster,
    role: Role,
    bank: Bank,
    caplog: pytest.LogCaptureFixture,
    capsys: pytest.CaptureFixture[str],
) -> None:
    old = role.connect("first")
    role.transfer(old)
    role.change("second")
    said = f"the resolver cannot reach {role.address}, .*password authentication failed"
    eventually(lambda: role.is_noted(cluster), within_s=WAIT_S, what="the program hears of it")
    assert f"event=resolver-cannot-reach address={role.address}" in caplog.text
    for program in (None, role.program()):
        with pytest.warns(RuntimeWarning, match=said):
            role.transfer(old, program)
    assert bank.money() == (START - 3, START + 3)
    assert run(["transactions", "--name", cluster.name]) == 0
    assert f"warning: the resolver cannot reach {role.address}" in capsys.readouterr().err

    with warnings.catch_warnings(action="error", category=RuntimeWarning):
        role.transfer(role.connect("second"))
        role.transfer(old)
    eventually(lambda: not role.is_noted(cluster), within_s=WAIT_S, what="the note is deleted")
    assert not any(each.resolver for each in transactions(cluster).databases)


@pytest.mark.parametrize("source", ["function", pytest.param("file", marks=pytest.mark.long)])
def test_the_resolver_gets_the_password_by_itself(role: Role, tmp_path: Path, source: str) -> None:
    file = tmp_path / "password"
    file.write_text("first\n")
    password: Any = file if source == "file" else lambda: file.read_text().strip()
    role.transfer(WithPassword(role.connect("first"), password))
    role.transfer(WithPassword(role.dsn, password))
    role.transfer(role.connect("first"), role.program())  # a later connection, but a mere password
    assert b"first" not in role.stored()
    role.change("second")
    assert not role.resolver_logs_in()
    file.write_text("second\n")
    assert role.resolver_logs_in()


@pytest.mark.long
def test_the_password_file_of_libpq(role: Role, tmp_path: Path) -> None:
    file = tmp_path / "pgpass"
    file.touch(0o600)
    file.write_text("*:*:*:*:first\n")
    role.transfer(f"{role.dsn} passfile={file}")
    role.change("second")
    assert not role.resolver_logs_in()
    file.write_text("*:*:*:*:second\n")
    assert role.resolver_logs_in()


def test_a_function_that_fails_in_the_resolver(role: Role, bank: Bank, tmp_path: Path) -> None:
    left = WithPassword(role.connect("first"), tmp_path / "absent")
    with pytest.raises(raycons.Unavailable, match="password is not available: FileNotFoundError"):
        role.transfer(left)
    assert bank.money() == (START, START)


def test_asyncio(cluster: Cluster, role: Role, bank: Bank) -> None:
    async def main() -> None:
        left, right = WithPassword(role.dsn, lambda: "first"), bank.servers[1].dsn
        async with (
            await aio.connect(cluster.name) as handle,
            aio.transaction(handle, left=left, right=right) as t,
        ):
            await move(t.left, -1)
            await move(t.right, +1)

    asyncio.run(main())
    assert bank.money() == (START - 1, START + 1)
    assert b"password=" not in role.stored()


def test_what_gives_no_password() -> None:
    async def later() -> str:
        return "secret"

    lock = threading.Lock()
    unfit: list[Any] = ["secret", later, lambda: lock]
    for password in unfit:
        with pytest.raises(BadArgument, match="function") as caught:
            WithPassword("dbname=orders", password)
        assert "secret" not in str(caught.value)
    with pytest.raises(Away, match="returned a dict, not a string"):
        asyncio.run(fetch_password(dumps(dict)))


calls: list[threading.Event] = []


def hang() -> str:
    calls.append(threading.Event())
    calls[-1].wait(WAIT_S)
    return "late"


def test_a_function_that_hangs_is_called_once() -> None:
    async def main() -> None:
        for _ in range(3):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(fetch_password(dumps(hang)), 0.01)
        assert await fetch_password(dumps(str)) == ""  # another database is not delayed
        waiting = asyncio.create_task(fetch_password(dumps(hang)))
        await asyncio.sleep(0)
        eventually(lambda: calls, within_s=WAIT_S, what="it is called")
        calls[0].set()
        assert (await waiting, len(calls)) == ("late", 1)

    asyncio.run(main())
