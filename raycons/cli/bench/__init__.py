"""`raycons bench`: throughput, latency, failover, and comparisons."""

from __future__ import annotations

import os

import click

from raycons.cli.bench.archive import archive
from raycons.cli.bench.compare import compare
from raycons.cli.bench.coordination import crowd, lock, watch
from raycons.cli.bench.dashboard import dashboard
from raycons.cli.bench.failovers import elections, failover
from raycons.cli.bench.jobs import submit
from raycons.cli.bench.large import large
from raycons.cli.bench.limiters import limiter
from raycons.cli.bench.loads import bound, read, write
from raycons.cli.bench.partition import cap
from raycons.cli.bench.programs import actor, parallel_map, queue
from raycons.cli.bench.starts import start
from raycons.cli.bench.suite import suite
from raycons.cli.bench.transactions import transactions
from raycons.cli.session import configure_ray, ignore_archive


@click.group()
@click.pass_context
def bench(context: click.Context) -> None:
    """Measure throughput, latency and failover.

    Each bench starts a Ray and a cluster of its own and removes them. With RAY_ADDRESS set, as in a
    Ray job, it only creates the cluster. With --name it uses a running cluster. `elections` needs
    neither Ray nor a cluster.
    """
    context.obj = "RAY_ADDRESS" in os.environ  # whether the user chose a Ray
    configure_ray()
    ignore_archive()


for command in (
    write,
    read,
    lock,
    watch,
    crowd,
    large,
    parallel_map,
    actor,
    queue,
    limiter,
    transactions,
    dashboard,
    archive,
    start,
    failover,
    cap,
    bound,
    compare,
    elections,
    suite,
    submit,
):
    bench.add_command(command)
