"""`raycons bench map`, `actor`, `queue` and `start`: what durable programs cost."""

from collections.abc import Mapping
from functools import partial
from importlib.util import find_spec
from typing import Any

import click
import msgspec
from rich.table import Table

from raycons.cli.bench.options import BenchTarget, cluster_and_format
from raycons.cli.bench.running import progress, rows_table, run_benchmark
from raycons.cli.options import choice_option, count_option, number_option
from raycons.cli.output import Format, emit, format_option, text
from raycons.cli.tools.isolation import has_chosen_ray
from raycons.errors import BadArgument

CASES = (
    *("vectors", "model", "large-file", "tiny-files", "far-bucket"),
    *("loss", "new-file", "busy", "situations"),
)


@click.command(name="map")
@choice_option("--job", ["tasks", "waits", "embed", "stages", "hang", "files"], "tasks")
@count_option("--units", help="The default depends on --job.")
@number_option("--unit-ms", 0.0, "How long each unit of --job tasks sleeps.")
@click.option(
    "--result-bytes",
    type=click.IntRange(min=0, max=1 << 20),
    default=0,
    help="Each call of --job tasks gets 500 units, and returns an array with rows of this size.",
)
@click.option("--case", type=click.Choice(CASES), help="For --job files.  [default: vectors]")
@click.option("--minio", is_flag=True, help="Store the files of --job files in a local MinIO.")
@click.option("--alone", is_flag=True, help="Run --job files without Ray Data.")
@click.option(
    "--default-reader",
    is_flag=True,
    help="Add Ray Data with its default Parquet reader to --job files.",
)
@count_option("--rounds", 5)
@cluster_and_format
def parallel_map(
    *,
    job: str,
    units: int | None,
    unit_ms: float,
    result_bytes: int,
    case: str | None,
    minio: bool,
    alone: bool,
    default_reader: bool,
    **options: Any,
) -> None:
    """Compare `cluster.map` with the simplest alternative, in alternating rounds.

    \b
    tasks   10,000 units vs. plain Ray tasks; a new program then reads the results back
    waits   20,000 calls of 100 ms, 200 at a time, vs. one asyncio.gather
    embed   4,000 texts with sentence-transformers vs. an ActorPool and Ray Data
    stages  two maps of 400 units of 50 ms at once vs. one after the other
    hang    a unit that hangs, with at_most=2, vs. ray.cancel
    files   cluster.map_batches vs. Ray Data; the units are rows, and --case is one of these:

    \b
    vectors     1,000,000 rows become vectors of 1.5 KB, using a trivial function
    model       2,000 paragraphs with sentence-transformers
    large-file  like vectors, from one file with 2 KB in each row
    tiny-files  like vectors, from 10,000 files
    far-bucket  1,000 small files in MinIO, with 30 ms of latency per request
    loss        2,000 rows of 35 ms; Ray and all disks are lost halfway through
    new-file    a second run, with one new file among 1,000
    busy        the utilization of a slow function, for four everyday inputs
    situations  how bad rows, edits and a lost cluster are handled; runs once
    """  # noqa: D301 - click keeps the lines after \b
    if job != "tasks" and unit_ms:
        raise click.UsageError(f"--unit-ms is for --job tasks, not for {job}")
    if job != "tasks" and result_bytes:
        raise click.UsageError(f"--result-bytes is for --job tasks, not for {job}")
    if result_bytes and not find_spec("numpy"):
        raise BadArgument("--result-bytes needs numpy: pip install numpy")
    if job == "files":
        from raycons.lab.bench.harness.arena import Shape

        if options.pop("place") != BenchTarget(None, Shape()) or has_chosen_ray():
            raise click.UsageError(
                "--job files starts and kills its own Ray instances and clusters: omit the "
                "options that select one"
            )
        systems = _file_systems(alone=alone, default_reader=default_reader)
        _compare_files(case or CASES[0], systems, units, minio=minio, **options)
        return
    if default_reader:
        raise click.UsageError(f"--default-reader is for --job files, not for {job}")
    if case or minio or alone:
        raise click.UsageError(f"--case, --minio and --alone are for --job files, not for {job}")
    from raycons.lab.bench.work.map_jobs import job_report
    from raycons.lab.bench.work.maps import map_report

    if job == "tasks":
        options |= {"units": units or 10_000, "unit_ms": unit_ms, "result_bytes": result_bytes}
        run_benchmark(map_report, "plain tasks and a parallel map, alternating", **options)
    else:
        steps = "a parallel map and its peers, alternating"
        run_benchmark(job_report, steps, _job_table, job=job, units=units, **options)


def _job_table(report: Mapping[str, Any]) -> Table:
    return rows_table(
        "",
        ("whole, s", "working, s", "whole ratio", "working ratio"),
        report["contenders"],
        title="job: {job}, units: {units:,}, rounds: {rounds}".format_map(report),
        caption="working: time since the first unit started; ratio: relative to cluster.map",
    )


def _file_systems(*, alone: bool, default_reader: bool) -> tuple[Any, ...]:
    """The systems that --job files compares. Raises BadArgument if a package is missing."""
    if not all(map(find_spec, ("pyarrow", "pandas"))):
        raise BadArgument("--job files needs more packages: pip install 'raycons[data]' pandas")
    from raycons.lab.bench.files.program import DEFAULT_READER, SYSTEMS

    return (SYSTEMS[:1] if alone else SYSTEMS) + (DEFAULT_READER,) * default_reader


def _compare_files(
    case: str, systems: tuple[Any, ...], rows: int | None, rounds: int, form: Format, *, minio: bool
) -> None:
    """Run one case of --job files, and print its report."""
    from raycons.lab.bench.files.measuring import files_report
    from raycons.lab.bench.files.program import DEFAULT_READER
    from raycons.lab.bench.files.situations import ROWS, observe_situations
    from raycons.lab.bench.files.utilization import measure_utilization

    if case == "busy":
        if minio or DEFAULT_READER in systems:
            raise click.UsageError(
                "--case busy uses local text files: omit --minio and --default-reader"
            )
        with progress("four workloads") as done:
            found = measure_utilization(systems, rows, rounds, done)
        emit(found, form, lambda: _files_table(f"case: busy, rounds: {rounds}", found))
    elif case == "situations":
        if rows or minio:
            raise click.UsageError("--case situations uses its own files: omit --units and --minio")
        with progress("the runs of six situations, for each system") as done:
            seen = sorted(observe_situations(systems, done), key=lambda each: each.situation)
        emit(seen, form, lambda: _files_table(f"a job of {ROWS:,} rows", seen))
    else:
        with progress(f"{' and '.join(systems)}, alternating") as done:
            report = files_report(
                case, systems, rows=rows, minio=minio, rounds=rounds, progress=done
            )
        title = f"case: {case}, rows: {report['rows']:,}, rounds: {rounds}"
        emit(report, form, lambda: _files_table(title, report["contenders"]))


def _files_table(title: str, found: object) -> Table:
    rows = msgspec.to_builtins(found)
    table = Table(*(name.replace("_", " ") for name in rows[0]), title=title)
    for row in rows:
        table.add_row(*("" if value is None else text(value) for value in row.values()))
    return table


@click.command()
@count_option("--calls", 1000)
@count_option("--rounds", 5)
@cluster_and_format
def actor(**options: Any) -> None:
    """Compare a durable actor with a plain Ray actor, and kill both.

    Rounds alternate between the two. Each round makes its calls one at a time, and then again with
    up to 1,000 in flight.
    """
    from raycons.lab.bench.work.actors import actor_report

    run_benchmark(actor_report, "a plain and a durable actor, alternating", **options)


@click.command()
@count_option("--workers", 8)
@count_option("--batch", 32, "How many items a worker takes at once.")
@count_option("--items", 20_000)
@count_option("--value-bytes", 64, least=0)
@count_option("--rounds", 5)
@cluster_and_format
def queue(**options: Any) -> None:
    """Measure a queue while worker processes take and complete its items."""
    from raycons.lab.bench.work.queues import queue_report

    run_benchmark(queue_report, "rounds of items", **options)


@click.command()
@count_option("--rounds", 5)
@format_option
def start(**options: Any) -> None:
    """Time new programs and tasks from their first import to their first result."""
    from raycons.lab.bench.harness.arena import Shape
    from raycons.lab.bench.work.starts import start_report

    title = "seconds: median of the rounds (min to max)"
    table = partial(rows_table, "", ("raycons", "Ray alone", "raycons adds"), title=title)
    steps, place = "starts, alternating with Ray alone", BenchTarget(None, Shape())
    run_benchmark(start_report, steps, table, place=place, **options)
