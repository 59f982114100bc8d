"""`raycons explore`: every order of events in a small scope."""

import time
from contextlib import nullcontext
from pathlib import Path

import click
from rich.table import Column, Table

from raycons.charts import combined
from raycons.charts.saving import check_file_name
from raycons.cli.hints import AliasGroup
from raycons.cli.options import count_option, path_option
from raycons.cli.output import (
    Format,
    check_directory,
    emit,
    fields,
    format_option,
    note,
    right_aligned,
    stdout,
    text,
)
from raycons.errors import BadArgument
from raycons.selftest.atomic_commit.protocols import PROTOCOLS, ProtocolAnalysis, analyze_protocol
from raycons.selftest.model_checking.charts import chart_of
from raycons.selftest.model_checking.explorer import explore
from raycons.selftest.model_checking.synod import SynodStateSpace
from raycons.selftest.mutants.synod import all_synod_mutants, find_synod_mutant

MAX_STATES = 5_000_000


_max_states_option = count_option("--states", MAX_STATES, "Stop after exploring this many states.")


@click.group(cls=AliasGroup, name="explore")
def command() -> None:
    """Explore every order of events in a small configuration.

    Every message may arrive at any time, repeatedly, or never.
    """


@command.command()
@count_option("--proposers", help="Default: 2.")
@count_option("--acceptors", help="Default: 3.")
@click.option(
    "--rounds",
    metavar="N[,N...]",
    help="The highest ballot round: one number for all proposers, or one for each. Default: 1.",
)
@click.option(
    "--without-refusals", is_flag=True, help="Omit refusals, which leaves a tenth of the states."
)
@click.option(
    "--mistake",
    type=click.Choice([each.name for each in all_synod_mutants()]),
    help="Plant a bug. The scope defaults to one that exposes it.",
)
@path_option(
    "--chart",
    dir_okay=False,
    help="Write a chart of the counterexample to this .svg, .png, .pdf or .txt file.",
)
@_max_states_option
@format_option
@click.pass_context
def synod(
    context: click.Context,
    proposers: int | None,
    acceptors: int | None,
    rounds: str | None,
    without_refusals: bool,
    mistake: str | None,
    chart: Path | None,
    states: int,
    form: Format,
) -> None:
    """Check single-decree Paxos: can two values be chosen?

    States that differ only in the numbering of acceptors count once. 2 proposers, 3 acceptors and
    one round have about 300,000 states and take half a minute. Larger scopes soon take hours.

    If an invariant is violated, this prints the shortest counterexample and exits with code 1.
    """
    if chart is not None:
        check_file_name(chart, ".txt")
        check_directory(chart)
    planted = None if mistake is None else find_synod_mutant(mistake)
    own = any(each is not None for each in (proposers, acceptors, rounds)) or without_refusals

    def scope() -> SynodStateSpace:
        if planted is not None and not own:
            return planted.state_space()
        numbers = _rounds(rounds or "1")
        return SynodStateSpace(
            proposers or 2, acceptors or 3, numbers, refusals=not without_refusals
        )

    with nullcontext() if planted is None else planted.applied():
        begin, explored = time.monotonic(), scope()
        found = explore(explored, states)
        seconds = round(time.monotonic() - begin, 3)
        drawn = chart_of(found, explored) if chart is not None and found.broken else None
    figures = {"states": found.states, "transitions": found.transitions, "depth": found.depth}
    _show(figures | {"seconds": seconds}, found.broken, found.story, form)
    if chart is not None and drawn is None:
        note(f"no violation was found, so no chart was written to {chart}")
    elif chart is not None and drawn is not None:
        drawn.save(chart)
        note(f"chart written to {chart}")
    context.exit(0 if found.broken is None else 1)


@command.command()
@click.option(
    "--protocol",
    type=click.Choice(list(PROTOCOLS)),
    required=True,
    help="Two-phase commit, three-phase commit, or Paxos Commit.",
)
@path_option(
    "--chart", dir_okay=False, help="Write the charts to this .html, .svg, .png, .pdf or .txt file."
)
@_max_states_option
@format_option
@click.pass_context
def commit(
    context: click.Context, protocol: str, chart: Path | None, states: int, form: Format
) -> None:
    """Check whether an atomic commit protocol can block or disagree.

    A coordinator and two participants complete one transaction: first with a crash, then with a
    partition, then with both. For each case, a chart shows the shortest path to a state in which a
    participant can never decide, or two have decided differently. If there is no such state, it
    shows how they all decide.

    The exit code is 1 if the protocol can block or disagree.
    """
    if chart is not None:
        combined.check_extension(chart)
        check_directory(chart)
    begin = time.monotonic()
    found, charts = analyze_protocol(protocol, states)
    report = {"protocol": found.protocol, "seconds": round(time.monotonic() - begin, 3)}
    emit(report | {"costs": found.costs, "verdicts": found.verdicts}, form, lambda: _table(found))
    if form == "table":
        stdout.print("\n" + combined.text(charts), end="")
    if chart is not None:
        combined.save(charts, chart)
        note(f"chart written to {chart}")
    context.exit(1 if any(each.blocked or each.broken for each in found.verdicts) else 0)


def _table(found: ProtocolAnalysis) -> Table:
    """A column for each kind of failure."""
    costs, protocol = found.costs, PROTOCOLS[found.protocol]
    caption = (
        f"If nothing fails: {costs.message_delays} message delays, {costs.messages} messages, "
        f"{costs.forced_writes} forced writes."
    )
    if protocol.fewer:
        caption += "\nWith both failures: one acceptor, which does not crash, instead of three."
    table = Table(
        Column("with", style="cyan"),
        *right_aligned(*(each.failure for each in found.verdicts)),
        title=f"{protocol.title}, every order of events",
        title_justify="left",
        caption=caption,
        caption_justify="left",
    )
    rows = {
        "states": [text(each.states) for each in found.verdicts],
        "transitions": [text(each.transitions) for each in found.verdicts],
        "depth": [text(each.depth) for each in found.verdicts],
        "can block": [text(bool(each.blocked)) for each in found.verdicts],
        "can disagree": [text(each.broken is not None) for each in found.verdicts],
    }
    for name, cells in rows.items():
        table.add_row(name, *cells)
    return table


def _rounds(text: str) -> int | list[int]:
    try:
        numbers = [int(each) for each in text.split(",")]
    except ValueError:
        raise BadArgument(f"--rounds {text}: expected a number, or one for each proposer") from None
    return numbers[0] if len(numbers) == 1 else numbers


def _show(figures: dict[str, float], broken: str | None, story: list[str], form: Format) -> None:
    title = "single-decree Paxos, every order of events"
    emit({**figures, "broken": broken, "story": story}, form, lambda: fields(figures, title))
    if form == "json":
        return
    if broken is None:
        stdout.print("No two values are chosen in any of them.")
        return
    for line in story:
        stdout.print(line)
    stdout.print(broken, style="bold red")
