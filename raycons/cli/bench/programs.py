"""`raycons bench map`, `actor` and `queue`: what durable programs cost."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import click

from raycons.cli.bench.options import BenchTarget, cluster_options
from raycons.cli.bench.running import on_cluster, progress
from raycons.cli.output import Format, emit, fields, format_option

if TYPE_CHECKING:
    from raycons.aio import AsyncCluster
    from raycons.bench.actors import ActorReport
    from raycons.bench.maps import MapReport
    from raycons.bench.queues import QueueReport


@click.command(name="map")
@click.option("--units", type=click.IntRange(min=1), default=10_000, show_default=True)
@click.option(
    "--unit-ms",
    type=click.FloatRange(min=0),
    default=0.0,
    show_default=True,
    help="How long each unit sleeps.",
)
@click.option("--rounds", type=click.IntRange(min=1), default=5, show_default=True)
@cluster_options
@format_option
def parallel_map(units: int, unit_ms: float, rounds: int, place: BenchTarget, form: Format) -> None:
    """Run `cluster.map` and plain Ray tasks of the same function, in turns.

    A new program then reads the results back. Of the plain tasks, at most 10,000 run in a round.
    """
    from raycons.bench.maps import map_report

    async def measure(cluster: AsyncCluster) -> MapReport:
        with progress("plain tasks and a parallel map, in turns", rounds) as done:
            return await map_report(
                cluster.name, units=units, unit_ms=unit_ms, rounds=rounds, progress=done
            )

    report = on_cluster(place, measure)
    emit(report, form, lambda: fields(report))


@click.command()
@click.option("--calls", type=click.IntRange(min=1), default=1000, show_default=True)
@click.option("--rounds", type=click.IntRange(min=1), default=5, show_default=True)
@cluster_options
@format_option
def actor(
    calls: int,
    rounds: int,
    place: BenchTarget,
    form: Format,
) -> None:
    """Call a durable actor and a plain one of the same class, in turns, and kill both.

    Each round makes this many calls one by one, and as many with up to 1,000 in flight.
    """
    from raycons.bench.actors import actor_report

    async def measure(cluster: AsyncCluster) -> ActorReport:
        with progress("a plain and a durable actor, in turns", rounds) as done:
            return await asyncio.to_thread(
                actor_report, cluster.name, rounds=rounds, calls=calls, progress=done
            )

    report = on_cluster(place, measure)
    emit(report, form, lambda: fields(report))


@click.command()
@click.option("--workers", type=click.IntRange(min=1), default=8, show_default=True)
@click.option(
    "--batch",
    type=click.IntRange(min=1),
    default=32,
    show_default=True,
    help="How many items a worker takes at once.",
)
@click.option("--items", type=click.IntRange(min=1), default=20_000, show_default=True)
@click.option("--value-bytes", type=click.IntRange(min=0), default=64, show_default=True)
@click.option("--rounds", type=click.IntRange(min=1), default=5, show_default=True)
@cluster_options
@format_option
def queue(
    workers: int,
    batch: int,
    items: int,
    value_bytes: int,
    rounds: int,
    place: BenchTarget,
    form: Format,
) -> None:
    """Put items into a queue while processes take them and report them as done."""
    from raycons.bench.queues import queue_report

    async def measure(cluster: AsyncCluster) -> QueueReport:
        with progress("rounds of items", rounds) as done:
            return await queue_report(
                cluster,
                workers=workers,
                batch=batch,
                items=items,
                value_bytes=value_bytes,
                rounds=rounds,
                progress=done,
            )

    report = on_cluster(place, measure)
    emit(report, form, lambda: fields(report))
