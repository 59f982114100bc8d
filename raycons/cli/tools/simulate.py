"""`raycons simulate`: many seeds of the simulator, or one of them again."""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import click
import msgspec
from rich.progress import Progress
from rich.table import Table

from raycons.cli.options import choice_option, count_option, path_option, positive_option
from raycons.cli.output import (
    Format,
    check_directory,
    format_option,
    json_line,
    note,
    right_aligned,
    stderr,
    stdout,
)
from raycons.errors import BadArgument
from raycons.lab.simulation.scenario import Scenario
from raycons.selftest.simulation.campaign import (
    DEFAULT_SECONDS,
    PROTOCOLS,
    CampaignResult,
    SeedFailure,
    simulate,
)
from raycons.selftest.simulation.determinism import check_determinism
from raycons.selftest.simulation.protocols import GROUP_PROTOCOLS
from raycons.selftest.simulation.shrink import MinimalFailure, shrink

EVENT_LOG_LINES = 40

fault_seconds_option = positive_option(
    "--seconds", DEFAULT_SECONDS, "Simulated seconds of faults in each seed."
)


@click.command(name="simulate")
@choice_option("--protocol", PROTOCOLS, "raft")
@count_option("--seeds", 100)
@click.option("--first-seed", type=int, default=0, show_default=True, help="The first seed.")
@click.option("--seed", type=int, help="Run only this seed.")
@fault_seconds_option
@count_option("--jobs", 1)
@click.option(
    "--check-determinism",
    "compared",
    type=click.IntRange(min=1),
    metavar="N",
    help="Run N seeds twice instead, in processes with different hash seeds, and compare.",
)
@click.option(
    "--shrink",
    "shrinks",
    is_flag=True,
    help="Reduce a failing seed to the faults that it needs, and show them (in JSON: `shrunk`, "
    "for each violation).",
)
@path_option(
    "--trace",
    "picture",
    dir_okay=False,
    help="With --seed: write a chart of the last two seconds to this .html, .svg, .png, .pdf, "
    ".json or .log file. With --shrink, chart the reduced run.",
)
@click.option(
    "--require-coverage",
    is_flag=True,
    help="Exit with 3 if a listed rare event never happened.",
)
@format_option
@click.pass_context
def command(
    context: click.Context,
    protocol: str,
    seeds: int,
    first_seed: int,
    seed: int | None,
    seconds: float,
    jobs: int,
    compared: int | None,
    require_coverage: bool,
    shrinks: bool,
    picture: Path | None,
    form: Format,
) -> None:
    """Simulate clusters with faults, step by step.

    If an invariant is violated, this prints a command that replays the run, and exits with code 1.
    The output also lists the rare events that never occurred.
    """
    if compared is not None:
        context.exit(compare(range(first_seed, first_seed + compared), seconds, form, protocol))
    if picture is not None:
        check_picture(picture, seed, protocol)
    if seed is not None:
        first_seed, seeds = seed, 1
    try:
        with counting(f"{seeds} seeds of {seconds:g} virtual seconds", seeds) as advance:
            campaign = simulate(protocol, seeds, first_seed, seconds, jobs, advance)
    except BadArgument as error:
        raise click.UsageError(str(error)) from error
    if form == "table":
        _print_table(campaign)
    shrunk: list[MinimalFailure] = []
    for finding in campaign.violations if shrinks else ():
        shrunk.append(_shrink_failure(finding, seconds, protocol))
        if form == "table":
            print_shrunk(shrunk[-1])
    if form == "json":
        reduced = {"shrunk": shrunk} if shrinks else {}
        click.echo(json_line(msgspec.to_builtins(campaign) | reduced))
    if picture is not None:
        draw(picture, campaign, shrunk[0].scenario if shrunk else None)
    if campaign.violations:
        context.exit(1)
    context.exit(3 if require_coverage and campaign.never_reached else 0)


@contextlib.contextmanager
def counting(description: str, total: int) -> Iterator[Callable[[object], None]]:
    """A progress bar in a terminal; yields the function to call with each result."""
    with Progress(console=stderr, transient=True, disable=not stderr.is_terminal) as progress:
        task = progress.add_task(description, total=total)
        yield lambda _: progress.advance(task)


def print_story(story: Sequence[str]) -> None:
    """Print the last events of a run."""
    for line in story[-EVENT_LOG_LINES:]:
        stdout.print(line)


def check_picture(picture: Path, seed: int | None, protocol: str) -> None:
    """Raise UsageError or BadArgument if the picture could not be drawn later."""
    from raycons.trace.trace import check_name

    if seed is None:
        raise click.UsageError("--trace draws one seed: choose one, such as --seed 17")
    if protocol not in GROUP_PROTOCOLS:
        raise click.UsageError(
            f"--trace cannot draw a run of {protocol}: read the printed events instead"
        )
    check_name(picture)
    check_directory(picture)


def draw(picture: Path, campaign: CampaignResult, scenario: Scenario | None) -> None:
    """Run the campaign's one seed again, in its own scenario or another, and draw its end."""
    from raycons.selftest.simulation.replay import trace_end_of_seed

    seed, seconds = campaign.first_seed, campaign.virtual_seconds
    trace_end_of_seed(campaign.protocol, seed, seconds, scenario).save(picture)
    note(f"chart written to {picture}")


def _shrink_failure(finding: SeedFailure, seconds: float, protocol: str) -> MinimalFailure:
    """Remove what the failure of a seed does not need."""
    seed = finding.seed
    with Progress(console=stderr, transient=True) as progress:
        task = progress.add_task(f"shrinking seed {seed}", total=None)
        shrunk = shrink(
            seed, seconds, lambda name: progress.update(task, description=name), protocol
        )
    if shrunk is None:
        raise click.ClickException(f"seed {seed} did not fail again; run --check-determinism")
    return shrunk


def print_shrunk(shrunk: MinimalFailure) -> None:
    """Print the story of a failing seed's reduced scenario."""
    broken = shrunk.outcome.violation
    assert broken is not None
    print_story(shrunk.outcome.story)
    stdout.print(
        f"seed {shrunk.outcome.seed}, after {shrunk.runs} runs: "
        f"{broken.invariant}: {broken.message}"
    )
    stdout.print(f"needs: {', '.join([*shrunk.faults, *shrunk.bends]) or 'no fault'}")
    stdout.print(f"does not need: {', '.join(shrunk.left_out) or 'nothing that could be left out'}")


def compare(seeds: range, seconds: float, form: Format, protocol: str) -> int:
    """Run each seed in two processes and print which differ; returns the exit code."""
    differences = check_determinism(seeds, seconds, protocol)
    if form == "json":
        click.echo(json_line({"seeds": len(seeds), "differences": differences}))
    else:
        for found in differences:
            click.echo(f"seed {found.seed}: {found.traces[0]} in one process, {found.traces[1]}")
        equal = len(seeds) - len(differences)
        click.echo(f"{equal} of {len(seeds)} seeds were the same in two processes")
    return 1 if differences else 0


def _print_table(campaign: CampaignResult) -> None:
    last_seed = campaign.first_seed + campaign.seeds - 1
    title = f"{campaign.protocol}, seeds {campaign.first_seed} to {last_seed}"
    table = Table("measure", *right_aligned("value"), title=title)
    table.add_row("violations", str(len(campaign.violations)))
    table.add_row("seeds per second", f"{campaign.seeds_per_second:.2f}")
    table.add_row("events", f"{campaign.events:,}")
    table.add_row("events per second", f"{campaign.events_per_second:,.0f}")
    table.add_section()
    for name, count in campaign.coverage.items():
        table.add_row(name, f"{count:,}")
    stdout.print(table)
    if campaign.never_reached:
        stdout.print(f"never reached: {', '.join(campaign.never_reached)}")
    for finding in campaign.violations:
        _print_failure(finding, campaign.protocol)


def _print_failure(finding: SeedFailure, protocol: str) -> None:
    print_story(finding.story)
    stdout.print(
        f"seed {finding.seed}, step {finding.step}, virtual second {finding.time_s}: "
        f"{finding.invariant}: {finding.message}",
        style="bold red",
    )
    stdout.print(f"replay: {finding.replay}")
    if protocol in GROUP_PROTOCOLS:
        stdout.print(f"as a picture: {finding.replay} --trace seed-{finding.seed}.html")
