"""Runs the demo with Raft in two rows: `python -m benchmarks.studies.equal_rows`.

Any difference between the rows is noise. In nine of ten runs, their throughputs should be within
15 % at each number of clients, and the report should claim no difference in throughput. The runs
share one Ray instance, and omit the faults, which follow the loads. This needs a quiet host.
"""

from __future__ import annotations

import sys
from pathlib import Path

import click
import uvloop

from raycons.lab.bench.demo import comparison
from raycons.lab.bench.harness.arena import Shape, private_ray
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.setups import Setup
from raycons.lab.report.differences import WITHIN, differences
from raycons.lab.report.loading import read

MAX_RATIO = 1.15
MIN_PASSING_SHARE = 0.9


class SecondRow(Setup, frozen=True):
    """An equal cluster under another name."""

    @property
    def subject(self) -> str:
        """See `Setup`."""
        return f"{super().subject} again"

    @property
    def suffix(self) -> str:
        """See `Setup`."""
        return f"{super().suffix}-again"


def run_passes(folder: Path) -> bool:
    """Measure one run into a new folder, and print how far its rows are apart."""
    report = uvloop.run(comparison.compare_protocols(ResultStore(folder), lambda step: None))
    if problems := [problem for row in report.protocols for problem in row.problems]:
        click.echo(f"failed: {problems[0]}")
        return False
    first, second = (row.operations_per_second for row in report.protocols)
    ratios = {clients: second[clients] / first[clients] for clients in report.clients}
    [(_, effects)] = differences(read(folder))
    [verdict] = (effect.partition(":")[0] for effect in effects if "throughput" in effect)
    changes = ", ".join(f"{ratio - 1:+.0%} with {clients}" for clients, ratio in ratios.items())
    click.echo(f"{changes} clients; {verdict.lower()}")
    return verdict == WITHIN and all(1 / MAX_RATIO <= it <= MAX_RATIO for it in ratios.values())


@click.command(context_settings={"show_default": True})
@click.option("--runs", type=click.IntRange(min=1), default=10)
@click.option("--rounds", type=click.IntRange(min=3), default=comparison.ROUNDS)
@click.option("--out", type=click.Path(path_type=Path), help="Keep the results in this new folder.")
def main(runs: int, rounds: int, out: Path | None) -> None:
    """Print each run's differences in throughput; the exit code is 1 if too few runs pass."""
    if out is not None and out.exists():
        raise click.UsageError(f"--out {out} already exists: name a new folder")
    vars(comparison).update(
        SETUPS=(Setup(Shape()), SecondRow(Shape())), ROUNDS=rounds, KILLS=0, PAUSES=0
    )
    with private_ray(), scratch_directory("equal-rows") as scratch:
        passed = sum(run_passes((out or scratch) / str(run + 1)) for run in range(runs))
    click.echo(f"{passed} of {runs} runs passed")
    sys.exit(passed < MIN_PASSING_SHARE * runs)


if __name__ == "__main__":
    main()
