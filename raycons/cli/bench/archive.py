"""`raycons bench archive`."""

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
    help="How long to write in each round.",
)
@click.option(
    "--units",
    type=click.IntRange(min=1),
    default=50_000,
    show_default=True,
    help="The number of units per job.",
)
@click.option(
    "--size-mib",
    type=click.IntRange(min=1),
    default=1024,
    show_default=True,
    help="The size of the cluster to recover; needs ten times as much free disk space.",
)
@format_option
def archive(
    only: tuple[str, ...], rounds: int, seconds: float, units: int, size_mib: int, form: Format
) -> None:
    """Measure an archive's overhead, lag and recovery time.

    This always starts its own Ray instance and a temporary S3 server, so `minio` must be on PATH.
    """
    from raycons.lab.bench.archive.measuring import ArchivePlan, archive_report

    plan = ArchivePlan(only or PARTS, rounds, seconds, units, size_mib)
    report = archive_report(plan, lambda part: note(f"measuring: {part}"))
    emit(report, form, lambda: fields(report))
