"""`raycons transactions`: transactions over databases that have not ended everywhere."""

import time

import click
import msgspec
from rich.console import Group
from rich.table import Table

from raycons.cli.hints import AliasGroup
from raycons.cli.output import Format, emit, format_option, note
from raycons.cli.session import connected, running_option


class TransactionJson(msgspec.Struct, frozen=True):
    """An open transaction, for JSON."""

    id: str
    age_s: float
    decision: str
    waits_for: tuple[str, ...]


class DatabaseJson(msgspec.Struct, frozen=True):
    """A database, for JSON."""

    address: str
    here: str
    resolver: str


class Report(msgspec.Struct, frozen=True):
    """Everything that is open, for JSON."""

    transactions: list[TransactionJson]
    databases: list[DatabaseJson]


class ForgetResult(msgspec.Struct, frozen=True):
    """What became of a database, for JSON."""

    address: str
    forgotten: bool


@click.group(cls=AliasGroup, invoke_without_command=True)
@running_option
@format_option
@click.pass_context
def transactions(context: click.Context, name: str | None, form: Format) -> None:
    """List open database transactions and what they are waiting for."""
    context.obj = name
    if context.invoked_subcommand is None:
        _show(name, form, resolve=False)


@transactions.command()
@running_option
@format_option
@click.pass_context
def resolve(context: click.Context, name: str | None, form: Format) -> None:
    """Finish every transaction that can be finished now, and list the rest."""
    _show(name or context.obj, form, resolve=True)


@transactions.command()
@click.argument("database")
@running_option
@format_option
@click.pass_context
def forget(context: click.Context, database: str, name: str | None, form: Format) -> int:
    """Stop waiting for DATABASE, a listed address that is permanently gone."""
    from raycons.features.transactions.listing import forget_database

    with connected(name or context.obj) as cluster:
        known = forget_database(cluster, database)
    said = "was forgotten" if known else "is not known"
    emit(ForgetResult(database, known), form, lambda: f"database {database!r} {said}")
    return 0 if known else 1


def _show(name: str | None, form: Format, *, resolve: bool) -> None:
    from raycons.features.transactions.listing import transactions as open_transactions
    from raycons.features.transactions.unreachable import unreachable_warning

    with connected(name) as cluster:
        found = open_transactions(cluster, resolve=resolve)
    now = time.time()
    report = Report(
        [
            TransactionJson(
                each.id, round(max(now - each.began_at, 0.0), 1), each.decision, each.waits_for
            )
            for each in found.transactions
        ],
        [DatabaseJson(*each) for each in found.databases],
    )
    emit(report, form, lambda: _tables(report))
    for database in found.databases:
        if database.resolver:
            note(f"warning: {unreachable_warning(database.address, database.resolver)}")


def _tables(report: Report) -> Group:
    open_ones = Table(
        caption=f"open transactions: {len(report.transactions):,}", caption_justify="left"
    )
    for column in ("transaction", "age", "decision", "waiting for"):
        open_ones.add_column(column, overflow="fold")
    for each in report.transactions:
        age = f"{each.age_s:,.0f} s"
        open_ones.add_row(each.id, age, each.decision, ", ".join(each.waits_for))
    if not report.databases:
        return Group(open_ones)
    databases = Table()
    for column in ("database", "from here", "from the resolver"):
        databases.add_column(column, overflow="fold")
    for known in report.databases:
        databases.add_row(known.address, known.here or "answers", known.resolver or "answers")
    return Group(open_ones, databases)
