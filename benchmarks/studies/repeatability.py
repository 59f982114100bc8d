"""Repeats the search for the highest rate: `python -m benchmarks.studies.repeatability`.

Searches with and without a bound alternate with closed loops, which show the host's own noise.
"""

from __future__ import annotations

import math
import tempfile
from pathlib import Path

import click

from raycons.lab import sweep
from raycons.lab.bench.harness.arena import private_ray
from raycons.lab.bench.suite.loads.search import STEPS_PER_DOUBLING
from raycons.lab.bench.suite.records import AUTO, Result, ResultStore


def describe(result: Result) -> str:
    """The rounds of a case, and their range in steps of the search."""
    given = result.case.parameters
    name = "search" if given.get("offered_per_second") == AUTO else "closed loop"
    if "max_p99_ms" in given:
        name += f", p99 within {given['max_p99_ms']:g} ms"
    rates = [one.confirmed_rate or one.figures["operations_per_second"] for one in result.rounds]
    parts = [f"per second {', '.join(f'{rate:.0f}' if rate else 'none' for rate in rates)}"]
    if rates and all(rates):
        parts.append(f"range {STEPS_PER_DOUBLING * math.log2(max(rates) / min(rates)):.1f} steps")
    for figure in ("p50_ms", "p99_ms"):
        values = ", ".join(f"{ms:.1f}" for ms in result.values(figure))
        parts.append(f"{figure} {values or 'none'}")
    return f"{name}: {'; '.join(parts)}"


@click.command(context_settings={"show_default": True})
@click.option("--rounds", default=5)
@click.option("--seconds", default=2.0)
@click.option("--max-p99-ms", default=50.0)
@click.option("--out", type=click.Path(path_type=Path), help="Keep the results in this folder.")
def main(rounds: int, seconds: float, max_p99_ms: float, out: Path | None) -> None:
    """Measure Raft with 64 independent clients, and print how far the rounds are apart."""
    with private_ray(), tempfile.TemporaryDirectory() as temporary:
        results = sweep(
            rate=[None, AUTO],
            max_p99_ms=[None, max_p99_ms],
            connections=None,
            rounds=rounds,
            seconds=seconds,
            out=out or temporary,
        )
        for result in ResultStore(results.path).results():
            click.echo(describe(result))


if __name__ == "__main__":
    main()
