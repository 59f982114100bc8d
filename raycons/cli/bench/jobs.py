"""`raycons bench submit`."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import TYPE_CHECKING

import click
from rich.text import Text

from raycons.cli.bench.options import chosen_grid, grid_option, hosts_option
from raycons.cli.options import choice_option, path_option
from raycons.cli.output import Format, emit, format_option, note
from raycons.errors import BadArgument, ClusterError
from raycons.lab.bench.options import PROFILES

if TYPE_CHECKING:
    from ray.job_submission import JobDetails

LAST_LINES = 10  # of a failed job's log, which Ray keeps whole


@click.command()
@click.option(
    "--address",
    envvar="RAY_API_SERVER_ADDRESS",
    default="http://127.0.0.1:8265",
    show_default=True,
    help="The address of the Ray dashboard.",
)
@choice_option("--profile", PROFILES, "quick")
@grid_option
@hosts_option
@path_option(
    "--out", required=True, help="A new directory for results, raw samples and the report."
)
@click.option("--job", metavar="ID", help="Follow this Ray job instead of starting a new one.")
@format_option
def submit(
    address: str,
    profile: str,
    grid: str | None,
    hosts: int | None,
    out: Path,
    job: str | None,
    form: Format,
) -> int:
    """Run a suite as a Ray job and fetch its results.

    The cluster's hosts need only Ray, and this host needs only the address of the Ray dashboard.
    Ctrl-C leaves the Ray job running. The exit code is 1 if the Ray job or any of its cases fails.

    With --job, it also downloads the sweeps, reports and saved experiments of any Ray job.
    """
    from raycons.cli.bench.suite_output import job_progress
    from raycons.lab.bench.suite.jobs import (
        connect_dashboard,
        download_results,
        download_saved_files,
        download_saved_results,
        job_environment,
        submit_grid,
        submit_suite,
        wait_for_job,
    )

    logging.disable(logging.INFO)  # Ray's client logs each package that it uploads
    chosen = chosen_grid(grid)
    if job is None:
        _check_new(out)
    dashboard = connect_dashboard(address)
    if job is None:
        hosts = hosts or (chosen.plan.hosts if chosen else 1)
        note(f"waiting for {hosts} hosts" if hosts > 1 else "looking for raycons on the hosts")
        environment = job_environment(dashboard, hosts)
        if chosen is None:
            job = submit_suite(dashboard, profile, environment, hosts)
        else:
            job = submit_grid(dashboard, chosen.text, chosen.code, environment, hosts)
        how = (
            "Ray first installs raycons"
            if "pip" in environment
            else "the hosts already have this raycons"
        )
        note(f"{job} is starting; {how}")
    try:
        with job_progress() as told:
            details = wait_for_job(dashboard, job, told)
    except KeyboardInterrupt:
        note(
            f"{job} keeps running: follow it with `raycons bench submit --address {address} --out "
            f"{out} --job {job}`, or stop it with `ray job stop --address {address} {job}`"
        )
        raise
    saved, failed = download_saved_files(dashboard, details, out), False
    for folder in download_saved_results(dashboard, details, out):
        _write_report(folder)
        saved.append(folder)
    if download_results(dashboard, details, out):
        failed = _report(out, form)
    elif saved:
        files = [str(file) for file in saved]
        emit({"files": files}, form, lambda: Text("\n".join(files)))
    else:
        _print_job_outcome(details)
        raise ClusterError(
            f"{job} {details.status.lower()} before it measured or saved anything; "
            f"`ray job logs --address {address} {job}` shows its log"
        )
    if details.status == "SUCCEEDED":
        return 0
    if not failed:  # otherwise the cases have reported the reason
        _print_job_outcome(details)
    raise ClusterError(
        f"{job} {details.status.lower()}; {out} contains the partial results, and `ray job logs "
        f"--address {address} {job}` shows its log"
    )


def _report(directory: Path, form: Format) -> bool:
    """Show and report the results; returns whether a case failed."""
    from raycons.cli.bench.suite_output import render_summary
    from raycons.lab.bench.suite.records import ResultStore
    from raycons.lab.bench.suite.summary import summarize_suite

    summary = summarize_suite(ResultStore(directory))
    _write_report(directory)
    emit(summary, form, lambda: render_summary(summary))
    return summary.failed > 0


def _write_report(directory: Path) -> None:
    from raycons.lab.bench.suite.records import ResultStore
    from raycons.lab.report import write

    if any(result.rounds or result.outcome for result in ResultStore(directory).results()):
        note(f"report: {write(directory, None, directory / 'report.html').page}")


def _print_job_outcome(details: JobDetails) -> None:
    """Why a job ended, according to Ray, with the end of its log."""
    for line in (details.message or "").splitlines()[-LAST_LINES:]:
        note(line)


def _check_new(directory: Path) -> None:
    try:
        held = directory.exists() and any(directory.iterdir())
    except OSError as error:
        raise BadArgument(
            f"{directory} cannot be read as a directory ({error.strerror}); choose another one"
        ) from error
    if held:
        raise BadArgument(f"{directory} is not empty: choose a new directory")
