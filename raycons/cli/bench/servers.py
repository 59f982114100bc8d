"""`raycons bench transactions`, `dashboard` and `archive`, which each start another server."""

from typing import Any

import click
from rich.table import Table

from raycons.cli.bench.options import BenchTarget, cluster_and_format, comma_separated
from raycons.cli.bench.running import rows_table, run_benchmark
from raycons.cli.dashboard import check_extra
from raycons.cli.options import count_option, number_option, positive_option
from raycons.cli.output import Format, emit, fields, format_option, note

PARTS = ("cost", "lag", "continuing", "repeated")  # of `archive`


@click.command()
@click.option(
    "--clients",
    callback=comma_separated(click.IntRange(min=1)),
    default="1,16",
    show_default=True,
    help="One or more numbers, separated by commas.",
)
@positive_option("--seconds", 0.25, "The duration of each measurement.")
@count_option("--rounds", 40)
@cluster_and_format
def transactions(**options: Any) -> None:
    """Compare transactions with plain two-phase commit.

    Alternating rounds transfer money between two temporary PostgreSQL servers. PostgreSQL must be
    installed on this host: `apt-get install postgresql`.
    """
    from raycons.lab.bench.databases.postgres import PostgresServer
    from raycons.lab.bench.databases.transfers import transfer_report

    async def benchmark(cluster: Any, **given: Any) -> object:
        with PostgresServer() as left, PostgresServer() as right:
            return await transfer_report(cluster, (left, right), **given)

    def table(report: Any) -> Table:
        ratios = "p50, ratio", "plain + a put, ratio"
        columns = *ratios, "raycons, ms", "plain, ms", "raycons/s", "plain/s"
        caption = f"median and range of {report['rounds']} rounds"
        rows = report["transfers"]
        return rows_table("clients", columns, rows, caption=caption, caption_justify="left")

    run_benchmark(benchmark, "with and without raycons, alternating", table, **options)


@click.command()
@count_option(
    "--units",
    1_000_000,
    "The number of units in the job, of which a tenth fail. The benchmark also creates as "
    "many keys, half as many items, and one queue per 500 units.",
    least=10,
)
@number_option("--seconds", 1, "Seconds per load.", least=0.1)
@count_option("--rounds", 60)
@cluster_and_format
def dashboard(place: BenchTarget, **options: Any) -> None:
    """Measure the dashboard's response times and its effect on writes.

    Rounds of writes alternate between ten open pages and none.
    """
    if place.name is not None:
        raise click.UsageError(
            "this benchmark fills a cluster with data, so it creates its own: omit --name"
        )
    check_extra()
    from raycons.lab.bench.dashboard import dashboard_report

    run_benchmark(dashboard_report, "rounds of writes", place=place, **options)


@click.command()
@click.option(
    "--only",
    type=click.Choice(PARTS),
    multiple=True,
    help="Measure this part; may be repeated.  [default: all]",
)
@count_option("--rounds", 5)
@positive_option("--seconds", 3.0, "How long to write in each round.")
@count_option("--units", 50_000, "The number of units per job.")
@count_option(
    "--size-mib",
    1024,
    "The size of the cluster to recover; needs ten times as much free disk space.",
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
