"""`raycons bench suite`."""

from pathlib import Path
from typing import Any

import click
import msgspec

from raycons.cli.bench.options import chosen_grid, grid_option, hosts_option
from raycons.cli.bench.running import run_missing_rounds
from raycons.cli.options import choice_option, path_option
from raycons.cli.output import Format, emit, format_option, note
from raycons.lab.bench.options import FAMILIES, PROFILES


@click.command()
@choice_option("--profile", PROFILES, "quick")
@grid_option
@hosts_option
@path_option(
    "--out",
    help="A new directory for results and raw samples, or the directory of an interrupted run. In "
    "a Ray job, it defaults to one next to Ray's logs.",
)
@click.option(
    "--only",
    type=click.Choice(FAMILIES),
    multiple=True,
    help="Run only this family of cases; can be given several times.",
)
@format_option
def suite(
    profile: str,
    grid: str | None,
    hosts: int | None,
    out: Path | None,
    only: tuple[Any, ...],
    form: Format,
) -> int:
    """Measure throughput, latency and failover across many workloads.

    The workloads vary the clients, value sizes, replicas, protocols, YCSB mixes and request rates.
    The quick profile takes minutes. The full profile takes hours, and also grows clusters. The
    smoke profile runs a few cases once, to check that everything works.

    Each case runs for several rounds, interleaved with the others. Repeat the command to resume an
    interrupted suite. If a case fails, the others still run, and the exit code is 1.
    """
    from raycons.cli.bench.suite_output import render_summary
    from raycons.lab.bench.suite.jobs import results_directory
    from raycons.lab.bench.suite.profiles import plan_of
    from raycons.lab.bench.suite.records import ResultStore
    from raycons.lab.bench.suite.resuming import open_results
    from raycons.lab.bench.suite.summary import summarize_suite

    chosen = chosen_grid(grid)
    if out is None:
        out = results_directory()
        note(f"writing results to {out}; fetch them with `raycons bench submit --job`")
        records = ResultStore(out)
    else:
        records = open_results(out)
    plan = chosen.plan if chosen else plan_of(profile)
    plan = msgspec.structs.replace(plan, hosts=hosts or plan.hosts)
    if only:
        plan = plan.only(only)
    try:
        run_missing_rounds(plan, records)
    except KeyboardInterrupt:
        note(f"{out} contains the rounds so far; repeat the command with --out {out} to resume")
        raise
    summary = summarize_suite(records)
    emit(summary, form, lambda: render_summary(summary))
    return 1 if summary.failed else 0
