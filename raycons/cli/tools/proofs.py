"""The output of a run with faults: its measurements, its proofs and its verdict."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from rich.console import Group
from rich.table import Column, Table

from raycons.cli.output import Text

if TYPE_CHECKING:
    from raycons.lab.chaos.proofs import Proof


NOTHING_LOST = "nothing lost or repeated, all replicas equal, linearizable"


def proof_table(proofs: Sequence[Proof]) -> Group:
    """One row for each claim: whether it holds, and the evidence.

    Counter-evidence follows below the table in whole lines, because it may end with a command.
    """
    detail = Column(overflow="fold")
    table = Table("", "", detail, title="Proofs", title_justify="left", show_header=False)
    for proof in proofs:
        sign = Text("holds", style="green") if proof.holds else Text("FAILS", style="bold red")
        table.add_row(sign, Text(proof.claim), Text(proof.detail if proof.holds else "see below"))
    failed = (proof for proof in proofs if not proof.holds)
    return Group(table, *(Text(f"{proof.claim}: {proof.detail}") for proof in failed))


def verdict_line(holds: bool, claim: str) -> Text:
    """The claim that all proofs together support, or else that one has failed."""
    if holds:
        return Text(f"Verdict: {claim}", "bold green")
    return Text("Verdict: a check failed", "bold red")


def outcome_counts(report: Any) -> str:
    """How the operations of a run have ended."""
    outcomes = "acknowledged", "unknown", "refused"
    return ", ".join(f"{getattr(report, outcome):,} {outcome}" for outcome in outcomes)
