"""`raycons transactions`: transactions over databases that have not ended everywhere.

Also keeps `raycons down --destroy` from deleting decisions that databases still wait for.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click
import msgspec
from rich.console import Group

from raycons.cli.hints import AliasGroup
from raycons.cli.output import Format, emit, format_option, new_table, note
from raycons.cli.session import connected, running_option
from raycons.errors import ClusterNotFound, OutcomeUnknown, RayconsError, Unavailable, Unsupported

if TYPE_CHECKING:
    from raycons.features.transactions.listing import DatabaseInfo, TransactionInfo

ANSWER_TIMEOUT_S = 10.0
CONFIRMATION_WORD = "abandon"
ABANDON_OPTION = "--abandon-transactions"


class TransactionJson(msgspec.Struct, frozen=True):
    """An open transaction, for JSON."""

    id: str
    age_s: float
    decision: str
    waits_for: tuple[str, ...]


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
    emit({"address": database, "forgotten": known}, form, f"database {database!r} {said}")
    return 0 if known else 1


def _show(name: str | None, form: Format, *, resolve: bool) -> None:
    from raycons.features.transactions.listing import transactions as open_transactions
    from raycons.features.transactions.unreachable import unreachable_warning

    with connected(name) as cluster:
        found = open_transactions(cluster, resolve=resolve)
    now = time.time()
    listed = [
        TransactionJson(id, round(max(now - began_at, 0.0), 1), decision, waits_for)
        for id, began_at, decision, waits_for in found.transactions
    ]
    report = {"transactions": listed, "databases": [each._asdict() for each in found.databases]}
    emit(report, form, lambda: _tables(listed, found.databases))
    for database in found.databases:
        if database.resolver:
            note(f"warning: {unreachable_warning(database.address, database.resolver)}")


def _tables(listed: Sequence[TransactionJson], databases: Sequence[DatabaseInfo]) -> Group:
    headers = "transaction", "age", "decision", "waiting for"
    open_ones = new_table(*headers, caption=f"open transactions: {len(listed):,}")
    for each in listed:
        open_ones.add_row(each.id, f"{each.age_s:,.0f} s", each.decision, ", ".join(each.waits_for))
    if not databases:
        return Group(open_ones)
    known = new_table("database", "from here", "from the resolver")
    for address, here, resolver in databases:
        known.add_row(address, here or "answers", resolver or "answers")
    return Group(open_ones, known)


def check_no_open_transactions(name: str, *, asks: bool) -> None:
    """End the command if transactions of the cluster are open, unless the user abandons them.

    `asks`: there is a user to ask.
    """
    from raycons.features.transactions.listing import describe

    left = _open_transactions(name)
    if not left:
        return
    note(
        "these transactions have not finished in every database. Without the cluster's decisions, "
        "they stay prepared and hold their locks until you resolve them manually:"
    )
    for each in left:
        note(f"  {describe(each)}")
    if asks:
        said = click.prompt(
            f"Type {CONFIRMATION_WORD!r} to delete the decisions", default="", err=True
        )
        if said.strip() == CONFIRMATION_WORD:
            return
    note(
        "nothing was stopped or removed. `raycons transactions resolve` finishes them once the "
        f"databases are reachable; {ABANDON_OPTION} deletes the decisions"
    )
    raise click.exceptions.Exit(1)


def _open_transactions(name: str) -> Sequence[TransactionInfo]:
    """What remains open after an attempt to finish it; nothing if the cluster cannot say."""
    import raycons
    from raycons.features.transactions.listing import last_known_transactions, transactions

    try:
        with raycons.connect(name, timeout=ANSWER_TIMEOUT_S) as cluster:
            try:
                return transactions(cluster, resolve=True).transactions
            except Unavailable, OutcomeUnknown:  # a cluster without a majority is often destroyed
                return last_known_transactions(cluster)
    except ClusterNotFound, Unsupported:  # it does not run, or has no transactions
        return ()
    except RayconsError as error:
        note(f"cannot tell whether databases are waiting for decisions from {name!r}: {error}")
        return ()
