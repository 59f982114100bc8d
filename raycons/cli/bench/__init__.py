"""`raycons bench`: throughput, latency, failover, and comparisons.

options        the options that several benchmarks share
running        provides a benchmark's cluster, progress bar and output
loads          `write`, `read`, `bound` and `large`
failovers      `failover` and `elections`
partition      `cap`
compare        `compare`
peers          the output of `compare --peers`
suite          `suite`
suite_output   the progress and results of a suite
jobs           `submit`
coordination   `lock`, `watch`, `crowd` and `limiter`
programs       `map`, `actor`, `queue` and `start`
servers        `transactions`, `dashboard` and `archive`
"""

import click

from raycons.cli.bench.compare import compare
from raycons.cli.bench.coordination import crowd, limiter, lock, watch
from raycons.cli.bench.failovers import elections, failover
from raycons.cli.bench.jobs import submit
from raycons.cli.bench.loads import bound, large, read, write
from raycons.cli.bench.partition import cap
from raycons.cli.bench.programs import actor, parallel_map, queue, start
from raycons.cli.bench.servers import archive, dashboard, transactions
from raycons.cli.bench.suite import suite
from raycons.cli.hints import AliasGroup
from raycons.cli.session import configure_ray
from raycons.cli.tools.isolation import isolated_command, ray_option


@click.group(cls=AliasGroup)
def bench() -> None:
    """Measure throughput, latency and failover.

    Each benchmark starts a temporary Ray instance and cluster. With --ray, or inside a Ray job, it
    creates only the cluster. With --name, it uses a running cluster. `elections` needs neither Ray
    nor a cluster.
    """
    configure_ray()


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
):
    assert command.callback is not None
    command.callback = isolated_command(command.callback)
    bench.add_command(command if command in (archive, elections) else ray_option(command))
bench.add_command(submit)  # it starts nothing on this host
