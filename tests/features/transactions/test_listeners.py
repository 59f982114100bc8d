"""The listeners of a SQLAlchemy session run once, and their work commits with the transaction."""

from contextlib import ExitStack
from typing import Any

import pytest
import sqlalchemy
from sqlalchemy import event
from sqlalchemy.orm import Session

import raycons
from raycons.errors import BadArgument, Refused
from raycons.features.api.blocking import Cluster
from tests.features.transactions.bank import ACCOUNTS, START, Bank, move
from tests.features.transactions.interventions import intervene
from tests.features.transactions.test_clients import Account, by_object, by_text, given, opened  # noqa: F401

# ruff: noqa: F811 - `opened` is a fixture


def count(bank: Bank, side: int) -> int:
    """The accounts that a test has added."""
    return len(bank.ask(side, "SELECT id FROM accounts")) - ACCOUNTS


@pytest.mark.parametrize("kind", ["session psycopg", "session psycopg2", "scoped psycopg"])
def test_each_listener_runs_once_on_its_side_of_the_decision(
    cluster: Cluster, bank: Bank, opened: ExitStack, kind: str
) -> None:
    session, _ = given(kind, bank, opened)
    seen: list[tuple[str, int, int]] = []

    def before(session: Session) -> None:
        seen.append(("before", bank.money_on(1), count(bank, 0)))
        session.add(Account(id=100 + len(seen), n=0))

    event.listen(session, "before_commit", before)
    event.listen(
        session, "after_commit", lambda _: seen.append(("after", bank.money_on(1), count(bank, 0)))
    )
    with raycons.transaction(cluster, left=session, right=bank.right) as t:
        by_object(t.left, -1)
        move(t.right, +1)
    assert seen == [("before", START, 0), ("after", START + 1, 1)]
    session.commit()  # the session still has its listeners
    assert seen[2:] == [("before", START + 1, 1), ("after", START + 1, 2)]


@pytest.mark.parametrize("name", ["before_commit", "after_flush", "after_flush_postexec"])
def test_a_listeners_row_that_fails_rolls_everything_back(
    cluster: Cluster, bank: Bank, opened: ExitStack, name: str
) -> None:
    session, _ = given("session psycopg", bank, opened)
    event.listen(session, name, lambda *_: session.add(Account(id=100, n=-1)), once=True)
    event.listen(session, "after_commit", lambda _: pytest.fail("nothing has committed"))

    def transfer(t: Any) -> None:
        by_object(t.left, -1)
        move(t.right, +1)

    with pytest.raises(sqlalchemy.exc.IntegrityError, match="accounts_n_check"):
        raycons.transact(transfer, cluster, left=session, right=bank.right)
    assert bank.money() == (START, START)
    assert session.get(Account, 0).n == START


def test_a_listener_writes_to_another_session_of_the_transaction(
    cluster: Cluster, bank: Bank, opened: ExitStack
) -> None:
    session, _ = given("session psycopg", bank, opened)
    engine = sqlalchemy.create_engine("postgresql+psycopg://", creator=lambda: bank.right)
    audit = opened.enter_context(Session(engine))
    counted: list[int] = []
    event.listen(session, "before_commit", lambda _: by_text(audit, +1))
    event.listen(session, "after_flush", lambda *_: audit.add(Account(id=100, n=0)))
    event.listen(session, "after_commit", lambda _: counted.append(count(bank, 1)))
    with raycons.transaction(cluster, audit=audit, left=session) as t:
        by_object(t.left, -1)
    assert (bank.money(), counted) == ((START - 1, START + 1), [1])


def test_an_open_savepoint_commits_with_the_rest(
    cluster: Cluster, bank: Bank, opened: ExitStack
) -> None:
    session, _ = given("session psycopg", bank, opened)
    with raycons.transaction(cluster, left=session, right=bank.right) as t:
        t.left.begin_nested()
        by_object(t.left, -1)
        move(t.right, +1)
    assert bank.money() == (START - 1, START + 1)


def test_a_listener_that_always_adds_more_is_refused(
    cluster: Cluster, bank: Bank, opened: ExitStack
) -> None:
    session, _ = given("session psycopg", bank, opened)
    ids = iter(range(100, 1000))
    event.listen(session, "after_flush", lambda *_: session.add(Account(id=next(ids), n=0)))
    with pytest.raises(Refused, match="after_flush listener"):
        raycons.transact(lambda t: by_object(t.left, -1), cluster, left=session)
    assert (bank.money_on(0), count(bank, 0)) == (START, 0)


def test_after_commit_runs_although_the_connection_broke_after_the_decision(
    cluster: Cluster, bank: Bank, opened: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    session, _ = given("session psycopg", bank, opened)
    seen: list[int] = []
    event.listen(session, "after_commit", lambda _: seen.append(bank.money_on(0)))
    with raycons.transaction(cluster, left=session, right=bank.right) as t:
        pid = t.left.scalar(sqlalchemy.text("SELECT pg_backend_pid()"))
        end = f"SELECT pg_terminate_backend({pid}, 10000)"
        intervene(monkeypatch, "commit", lambda: bank.ask(0, end))
        by_object(t.left, -1)
        move(t.right, +1)
    assert seen == [START - 1]


def test_a_version_of_sqlalchemy_without_these_internals_is_refused_before_the_block(
    cluster: Cluster, bank: Bank, opened: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    session, _ = given("session psycopg", bank, opened)
    monkeypatch.setattr(session, "dispatch", object())
    with pytest.raises(BadArgument, match="pass an engine or a connection"):
        raycons.transaction(cluster, left=session).__enter__()
