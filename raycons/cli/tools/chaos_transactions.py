"""`raycons chaos --transactions`: its databases, and its report."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from rich.console import Group, RenderableType

from raycons.cli.output import fields, note
from raycons.cli.tools.proofs import outcome_counts, proof_table, verdict_line
from raycons.config import WITH_A_LOG
from raycons.errors import BadArgument

if TYPE_CHECKING:
    from raycons.selftest.chaos.run import ChaosPlan, Progress
    from raycons.selftest.chaos.transactions import TransactionsReport


def check_options(storage: str, protocol: str, others: Mapping[str, object]) -> None:
    """Raise BadArgument for options that do not fit; none of the `others` does."""
    for option, value in others.items():
        if value:
            raise BadArgument(
                f"--transactions starts its own Ray instance, so it cannot be used with --{option}"
            )
    if storage != "disk":
        raise BadArgument("--transactions kills all of Ray, which only --storage disk survives")
    if protocol not in WITH_A_LOG:
        raise BadArgument(f"--transactions needs a protocol with a log, and {protocol} has none")


def run(plan: ChaosPlan, settings: Mapping[str, Any], progress: Progress) -> TransactionsReport:
    """Carry out a run with two temporary servers; `settings` are those of `raycons.start`."""
    from raycons.features.transactions.interface import check_psycopg

    check_psycopg()
    from raycons.lab.bench.databases.postgres import PostgresServer
    from raycons.lab.bench.harness.scratch import scratch_directory, scratch_root
    from raycons.selftest.chaos.transactions import check_kinds, run_chaos

    check_kinds(plan.kinds)
    with PostgresServer() as left, PostgresServer() as right, scratch_directory("tx") as scratch:
        report = run_chaos((left, right), settings, plan, scratch=scratch, progress=progress)
        if not report.verdict:
            kept = tempfile.mkdtemp(prefix="raycons-transactions-", dir=scratch_root())
            shutil.copytree(scratch / "logs", kept, dirs_exist_ok=True)
            note(f"the journals and the output of the programs are kept in {kept}")
    return report


def table(report: TransactionsReport) -> RenderableType:
    """The report for a terminal."""
    title = f"transactions: {report.rounds} rounds of faults in {report.seconds:.0f} s"
    rows = {
        "clients": str(report.clients),
        "transfers": outcome_counts(report),
        "faults": ", ".join(f"{n} {kind}" for kind, n in report.faults.items()),
    }
    measured = fields(rows, f"{title}, seed {report.seed}")
    measured.columns[1].justify = "left"
    end = verdict_line(report.verdict, "every transfer was atomic, and no locks remain")
    return Group(measured, proof_table(report.proofs), end)
