"""Writes the results of campaigns into a Markdown file, as one table for each group of bugs.

The file has two lines for each group, between which its table is replaced:

    <!-- mutants of elections: begin -->
    <!-- mutants of elections: end -->
"""

import os
import platform
import time
from pathlib import Path

from raycons.errors import BadArgument
from raycons.selftest.mutants.detection import MutantResult, MutationReport
from raycons.selftest.mutants.registry import GROUPS, choose


def update(path: Path, report: MutationReport, command: str) -> None:
    """Write a table for each complete duty in the report between the duty's markers.

    Raises BadArgument if the file lacks a duty's markers, or if no duty is complete.
    """
    text = path.read_text(encoding="utf-8")
    written = 0
    for duty in GROUPS:
        results = [found for found in report.mutants if found.duty == duty]
        if {found.name for found in results} != {one.name for one in choose([duty])}:
            continue
        begin, end = f"<!-- mutants of {duty}: begin -->", f"<!-- mutants of {duty}: end -->"
        before, opened, rest = text.partition(begin)
        _, closed, after = rest.partition(end)
        if not opened or not closed:
            raise BadArgument(f"{path} lacks the lines {begin!r} and {end!r} for the table")
        text = f"{before}{begin}\n{render(results, report, command)}{end}{after}"
        written += 1
    if not written:
        raise BadArgument(f"{path} has one table per group: run all mutants of a group")
    path.write_text(text, encoding="utf-8")


def render(results: list[MutantResult], report: MutationReport, command: str) -> str:
    """One duty's table as Markdown, with the command, the date and the host."""
    day = time.strftime("%Y-%m-%d")  # only for readers
    lines = ["| mutant | source | found | median | min | max | by |", "|---" * 7 + "|"]
    for one in results:
        cells = [
            f"**{one.name}**: {one.description}",
            one.source,
            f"{one.found}/{one.campaigns}",
            *format_seed_counts(one, report.seeds),
            ", ".join(one.invariants) or "-",
        ]
        lines.append(f"| {' | '.join(cells)} |")
    table = "\n".join(lines)
    return f"\n{table}\n\n`{command}`, {day}, {describe_host()}.\n\n"


def format_seed_counts(found: MutantResult, seeds: int) -> tuple[str, str, str]:
    """The median, minimum and maximum of seeds until detection; `>200`: not within 200."""
    beyond = f">{seeds}"
    return (
        beyond if found.median_seeds is None else f"{found.median_seeds:g}",
        beyond if found.min_seeds is None else str(found.min_seeds),
        beyond if found.max_seeds is None else str(found.max_seeds),
    )


def describe_host() -> str:
    """A short description of this computer."""
    return (
        f"{os.cpu_count()} cores, {platform.system()} {platform.machine()}, "
        f"Python {platform.python_version()}"
    )
