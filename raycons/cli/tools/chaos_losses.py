"""`raycons chaos --faults everything`: its options, its databases, and its report."""

from __future__ import annotations

import contextlib
import shutil
import tempfile
from collections.abc import Mapping
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from rich.console import Group, RenderableType

from raycons.cli.output import fields, note
from raycons.cli.tools.proofs import proof_table, verdict_line
from raycons.config import WITH_A_LOG
from raycons.errors import BadArgument

if TYPE_CHECKING:
    from raycons.lab.chaos.losses.run import LossReport

FAULT = "everything"
LOSSES = 5


def check_options(kinds: str | None, protocol: str, others: Mapping[str, object]) -> None:
    """Raise BadArgument for options that do not fit; none of the `others` does."""
    if kinds != FAULT:
        raise BadArgument(
            f"--losses and --minio are for the fault {FAULT!r}, which must be the only one: "
            f"--faults {FAULT}"
        )
    for option, value in others.items():
        if value:
            raise BadArgument(
                f"the fault {FAULT!r} needs its own Ray instance, so it cannot be used with "
                f"--{option}"
            )
    if protocol not in WITH_A_LOG:
        raise BadArgument(
            f"the fault {FAULT!r} needs a protocol with a log, and {protocol} has none"
        )


def run(
    losses: int, seed: int, settings: Mapping[str, Any], *, transfers: bool, minio: bool
) -> LossReport:
    """Carry out a run, in folders or in a bucket; `settings` are those of `raycons.start`."""
    from raycons.features.transactions.interface import check_psycopg
    from raycons.lab.bench.archive.minio import minio_server
    from raycons.lab.bench.databases.postgres import PostgresServer
    from raycons.lab.bench.harness.scratch import scratch_directory, scratch_root
    from raycons.lab.chaos.losses.run import LossPlan, run_losses

    if transfers:
        check_psycopg()
    with contextlib.ExitStack() as stack:
        databases = [stack.enter_context(PostgresServer()) for _ in range(2 * transfers)]
        scratch = stack.enter_context(scratch_directory("loss"))
        output = str(scratch / "output")
        if minio:
            server = stack.enter_context(minio_server())
            stack.enter_context(server.instead_of_aws())
            bucket = server.new_url()
            settings, output = {**settings, "archive": f"{bucket}/archive"}, f"{bucket}/output"
        if find_spec("pyarrow") is None:
            note("skipping the job over files, which needs pip install 'raycons[data]'")
            output = ""
        report = run_losses(
            settings,
            LossPlan(losses=losses, seed=seed, output=output),
            scratch=scratch,
            progress=lambda done, doing: note(f"{done} of {losses} losses: {doing}"),
            databases=databases,
        )
        if not report.verdict:
            kept = tempfile.mkdtemp(prefix="raycons-losses-", dir=scratch_root())
            folders = [each for each in ("logs", "archive", "output") if (scratch / each).exists()]
            for folder in folders:
                shutil.copytree(scratch / folder, f"{kept}/{folder}")
            note(f"kept in {kept}: {', '.join(folders)}")
    return report


def table(report: LossReport) -> RenderableType:
    """The report for a terminal."""
    title = (
        f"{report.losses} losses of Ray and all disks in {report.seconds:.0f} s, seed {report.seed}"
    )
    measured = {
        "additional losses during startup": str(report.interrupted_starts),
        "most work that a worker repeated": f"{max(report.repeated_s):.1f} s",
    }
    end = verdict_line(report.verdict, "the job resumed, and nothing confirmed was lost")
    return Group(fields(measured, title), proof_table(report.proofs), end)
