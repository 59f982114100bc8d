"""`raycons bench archive`."""

from __future__ import annotations

import click

from raycons.cli.output import Format, emit, fields, format_option, note

PARTS = ("cost", "lag", "continuing", "repeated")


@click.command()
@click.option(
    "--only",
    type=click.Choice(PARTS),
    multiple=True,
    help="Measure this part; may be repeated.  [default: all]",
)
@click.option("--rounds", type=click.IntRange(min=1), default=5, show_default=True)
@click.option(
    "--seconds",
    type=click.FloatRange(min=0, min_open=True),
    default=3.0,
    show_default=True,
    help="Of writes in each round.",
)
@click.option(
    "--units", type=click.IntRange(min=1), default=50_000, show_default=True, help="Of each map."
)
@click.option(
    "--size-mib",
    type=click.IntRange(min=1),
    default=1024,
    show_default=True,
    help="Of the large cluster that continues; this needs ten times as much free disk space.",
)
@format_option
def archive(
    only: tuple[str, ...], rounds: int, seconds: float, units: int, size_mib: int, form: Format
) -> None:
    """Measure what an archive costs, how far it lags, and how fast a cluster continues from it.

    It always starts a Ray of its own, and a temporary S3 server: `minio` must be on the PATH.
    """
    from raycons.lab.bench.archive.measuring import ArchivePlan, archive_report

    plan = ArchivePlan(only or PARTS, rounds, seconds, units, size_mib)
    report = archive_report(plan, lambda part: note(f"measuring: {part}"))
    emit(report, form, lambda: fields(report))
