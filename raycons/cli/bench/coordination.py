"""`raycons bench lock`, `watch`, `crowd` and `limiter`: the cost of coordination."""

from typing import Any

import click

from raycons.cli.bench.options import clients_option, cluster_and_format, time_and_size
from raycons.cli.bench.running import run_benchmark
from raycons.cli.options import count_option
from raycons.lab.bench.options import PROCESSES


@click.command()
@count_option("--clients", 1)
@time_and_size
@count_option("--rounds", 5)
@count_option("--kills", 20, "The number of holders to kill, one at a time.", least=0)
@cluster_and_format
def lock(**options: Any) -> None:
    """Measure uncontended locks and lock handover.

    Rounds of acquiring and releasing locks alternate with rounds of puts. For the handover,
    processes queue for one lock. Each holder is killed with kill -9, and the benchmark times how
    long the next process takes to get the lock.
    """
    from raycons.lab.bench.coordination.locks import lock_report

    run_benchmark(lock_report, "puts and locks, alternating", **options)


@click.command()
@count_option("--watchers", 1000)
@count_option("--processes", 10)
@count_option("--rounds", 5)
@count_option("--changes", 20, "Changes per round, at ten per second.")
@cluster_and_format
def watch(**options: Any) -> None:
    """Measure how long a change takes to reach many watchers of a key.

    Timing starts before the put. The watchers run in separate processes on this host.
    """
    from raycons.lab.bench.keys.watchers import watch_report

    run_benchmark(watch_report, "rounds of changes", **options)


@click.command()
@click.argument("kind", type=click.Choice(list(PROCESSES)))
@count_option("--members", 10_000)
@count_option(
    "--processes",
    help="The number of processes to spread them over.  [default: 100 for leases, otherwise 10]",
)
@clients_option
@time_and_size
@count_option("--rounds", 3)
@cluster_and_format
def crowd(kind: Any, processes: int | None, **options: Any) -> None:
    """Measure puts while other clients wait for one lock, hold leases, or watch keys.

    Rounds with and without these clients alternate.
    """
    from raycons.lab.bench.keys.interference import interference_report

    steps, processes = f"puts with and without {kind}, alternating", processes or PROCESSES[kind]
    run_benchmark(interference_report, steps, kind=kind, processes=processes, **options)


@click.command()
@count_option("--limit", 10_000, "Permits per second.")
@count_option("--processes", 10)
@count_option("--seconds", 5, "Seconds per round.")
@count_option("--rounds", 3)
@cluster_and_format
def limiter(**options: Any) -> None:
    """Measure a rate limiter with many processes, and then with one.

    Each process takes permits one at a time, as fast as it can. The benchmark fails if the limit is
    exceeded in any one-second window.
    """
    from raycons.lab.bench.coordination.limiters import limiter_report

    run_benchmark(limiter_report, "rounds of permits", **options)
