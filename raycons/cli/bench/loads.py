"""`raycons bench write`, `read`, `bound` and `large`: throughput and latency."""

from functools import partial
from typing import Any

import click

from raycons.cli.bench.options import cluster_and_format, load_options
from raycons.cli.bench.running import rows_table, run, run_benchmark
from raycons.cli.options import choice_option, count_option
from raycons.cli.output import Format, emit, fields, format_option


@click.command()
@load_options
@count_option(
    "--connections",
    1,
    "Spread the clients over this many connections. Each batches the requests of its clients.",
)
@cluster_and_format
def write(**options: Any) -> None:
    """Measure durable puts from concurrent clients in one process."""
    from raycons.lab.bench.keys.loads import write_report

    run_benchmark(write_report, **options)


@click.command()
@load_options
@choice_option(
    "--level",
    ["linearizable", "session", "stale"],
    "linearizable",
    "How recent the results must be.",
)
@click.option("--max-lag", type=float, help="The maximum age of a session read, in seconds.")
@count_option("--processes", 1, "Spread the clients over this many processes.")
@cluster_and_format
def read(**options: Any) -> None:
    """Measure gets from concurrent clients."""
    from raycons.lab.bench.keys.loads import read_report

    run_benchmark(read_report, **options)


@click.command()
@load_options
@format_option
def bound(form: Format, **options: Any) -> None:
    """Measure the physical bound for writes.

    Three actors send the same bytes, with the same hops and syncs, but without consensus.
    """
    from raycons.lab.bench.keys.bound import bound_report

    report = run(partial(bound_report, **options), None)
    emit(report, form, lambda: fields(report))


@click.command()
@count_option("--keys", 1_000_000)
@click.option(
    "--puts",
    type=click.IntRange(1, 100_000),
    default=100_000,
    show_default=True,
    help="The size of the transaction.",
)
@cluster_and_format
def large(**options: Any) -> None:
    """Measure how large requests affect concurrent writes.

    One client writes while another pages through, counts, commits and deletes many keys.
    """
    from raycons.lab.bench.keys.large import large_report

    columns = "duration, s", "p50 ms", "p99 ms", "max ms", "elections", "member MiB"
    steps = f"storing {options['keys']:,} keys, then large requests"
    run_benchmark(large_report, steps, partial(rows_table, "writes during", columns), **options)
