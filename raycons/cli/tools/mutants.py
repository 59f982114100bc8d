"""`raycons mutants`: lists the planted bugs, and counts the seeds that it takes to find each."""

from collections.abc import Sequence

import click
from rich.console import Group
from rich.table import Table

from raycons.cli.options import count_option
from raycons.cli.output import Format, Text, emit, format_option, new_table, right_aligned, stdout
from raycons.cli.tools.simulate import counting, fault_seconds_option, print_story
from raycons.selftest.mutants import Mutant, choose
from raycons.selftest.mutants.detection import (
    MutantResult,
    MutationReport,
    run_campaigns,
    run_unmutated,
)
from raycons.selftest.mutants.registry import GROUPS

LISTED = ("name", "duty", "description", "source")  # by `--list`; as in `MutantResult`


@click.command(name="mutants", epilog=f"Groups: {', '.join(GROUPS)}.")
@click.argument("names", nargs=-1, metavar="[NAME...]")
@click.option(
    "--list", "only_list", is_flag=True, help="Describe the bugs without running the simulator."
)
@count_option("--campaigns", 5)
@count_option("--seeds", 200, "The limit for each campaign.")
@fault_seconds_option
@count_option("--jobs", 1)
@click.option("--seed", type=int, help="Run one mutant with this seed, and print its events.")
@format_option
@click.pass_context
def command(
    context: click.Context,
    names: tuple[str, ...],
    only_list: bool,
    campaigns: int,
    seeds: int,
    seconds: float,
    jobs: int,
    seed: int | None,
    form: Format,
) -> None:
    """Check that the simulator finds planted bugs.

    Plants the named bugs or groups of bugs, or all of them by default. For each bug, a campaign
    tries one seed after another until an invariant is violated.

    The exit code is 1 if a campaign misses its bug. With --seed, it is 1 if that seed finds the
    bug, as with `raycons simulate`.
    """
    chosen = choose(names)
    if only_list:
        if seed is not None:
            raise click.UsageError("--list runs nothing: omit --seed")
        listed = [{field: getattr(one, field) for field in LISTED} for one in chosen]
        emit(listed, form, lambda: _list_table(listed))
        return
    if seed is not None:
        if len(chosen) != 1:
            raise click.UsageError("--seed replays one mutant: name it")
        context.exit(replay(chosen[0], seed, seconds))
    with counting(f"{len(chosen)} mutants", len(chosen)) as advance:
        report = run_campaigns(chosen, campaigns, seeds, seconds, jobs, advance)
    emit(report, form, lambda: _table(report))
    context.exit(0 if all(found.found == campaigns for found in report.mutants) else 1)


def replay(mutant: Mutant, seed: int, seconds: float) -> int:
    """Run one seed with the bug planted, and print how it ended; returns the exit code."""
    with mutant.applied():
        outcome = run_unmutated(mutant, seed, seconds)
    broken = outcome.violation
    if broken is None:
        stdout.print(f"{mutant.name}: seed {seed} did not find it in {outcome.events} events")
        return 0
    print_story(outcome.story)
    stdout.print(
        f"{mutant.name}: seed {seed}, step {broken.step}, virtual second {broken.time_s}: "
        f"{broken.invariant}: {broken.message}",
        style="bold red",
    )
    return 1


def _list_table(listed: Sequence[dict[str, str]]) -> Table:
    table = new_table("mutant", "group", "description", "source")
    for one in listed:
        table.add_row(*one.values())
    return table


def _table(report: MutationReport) -> Group:
    title = f"{report.campaigns} campaigns of at most {report.seeds} seeds"
    table = Table("mutant", *right_aligned("found", "median", "min", "max"), "by", title=title)
    for found in report.mutants:
        table.add_row(
            found.name,
            f"{found.found}/{found.campaigns}",
            *_seed_counts(found, report.seeds),
            ", ".join(found.invariants),
        )
    replays = (Text(f"replay: {found.replay}") for found in report.mutants if found.replay)
    return Group(table, *replays)


def _seed_counts(found: MutantResult, seeds: int) -> tuple[str, str, str]:
    """The median, minimum and maximum of seeds until detection; `>200`: not within 200."""
    beyond = f">{seeds}"
    return (
        beyond if found.median_seeds is None else f"{found.median_seeds:g}",
        beyond if found.min_seeds is None else str(found.min_seeds),
        beyond if found.max_seeds is None else str(found.max_seeds),
    )
