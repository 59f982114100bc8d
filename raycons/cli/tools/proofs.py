"""The output of a run's proofs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from rich.console import Group
from rich.table import Table

from raycons.cli.output import Text

if TYPE_CHECKING:
    from raycons.lab.chaos.proofs import Proof


def proof_table(proofs: Sequence[Proof]) -> Group:
    """One row for each claim: whether it holds, and the evidence.

    Counter-evidence follows below the table in whole lines, because it may end with a command.
    """
    table = Table(title="Proofs", title_justify="left", show_header=False)
    table.add_column()
    table.add_column()
    table.add_column(overflow="fold")
    for proof in proofs:
        sign = Text("holds", style="green") if proof.holds else Text("FAILS", style="bold red")
        table.add_row(sign, Text(proof.claim), Text(proof.detail if proof.holds else "see below"))
    failed = (proof for proof in proofs if not proof.holds)
    return Group(table, *(Text(f"{proof.claim}: {proof.detail}") for proof in failed))
