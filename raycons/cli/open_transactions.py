"""Keeps `raycons down --destroy` from deleting decisions that databases still wait for."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from raycons.cli.output import note
from raycons.errors import ClusterNotFound, OutcomeUnknown, RayconsError, Unavailable, Unsupported

if TYPE_CHECKING:
    from collections.abc import Sequence

    from raycons.features.transactions.listing import TransactionInfo

ANSWER_TIMEOUT_S = 10.0
CONFIRMATION_WORD = "abandon"
OPTION = "--abandon-transactions"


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
        f"databases are reachable; {OPTION} deletes the decisions"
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
