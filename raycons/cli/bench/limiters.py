"""`raycons bench limiter`: the permits of a rate limit, for many processes and for one."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from raycons.cli.bench.options import BenchTarget, cluster_options
from raycons.cli.bench.running import on_cluster, progress
from raycons.cli.output import Format, emit, fields, format_option

if TYPE_CHECKING:
    from raycons.aio import AsyncCluster
    from raycons.lab.bench.coordination.limiters import LimiterReport


@click.command()
@click.option(
    "--limit",
    type=click.IntRange(min=1),
    default=10_000,
    show_default=True,
    help="Permits in any second.",
)
@click.option("--processes", type=click.IntRange(min=1), default=10, show_default=True)
@click.option(
    "--seconds", type=click.IntRange(min=1), default=5, show_default=True, help="Of each round."
)
@click.option("--rounds", type=click.IntRange(min=1), default=3, show_default=True)
@cluster_options
@format_option
def limiter(
    limit: int, processes: int, seconds: int, rounds: int, place: BenchTarget, form: Format
) -> None:
    """Take permits of a limiter in many processes at once, and then in one alone.

    The processes take them one by one, as fast as they come. The bench fails if any second had more
    than the limit.
    """
    from raycons.lab.bench.coordination.limiters import limiter_report

    async def measure(cluster: AsyncCluster) -> LimiterReport:
        with progress("rounds of permits", rounds) as done:
            return await limiter_report(
                cluster,
                limit=limit,
                processes=processes,
                seconds=seconds,
                rounds=rounds,
                progress=done,
            )

    report = on_cluster(place, measure)
    emit(report, form, lambda: fields(report))
