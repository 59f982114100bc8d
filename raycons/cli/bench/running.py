"""Runs a benchmark: its cluster, its progress bar and its output."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from typing import TYPE_CHECKING, Any

import msgspec
from rich.console import RenderableType
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn
from rich.table import Table

from raycons.cli.bench.options import BenchTarget
from raycons.cli.output import Format, emit, fields, note, right_aligned, stderr, text
from raycons.cli.tools.isolation import has_chosen_ray
from raycons.errors import BadArgument

if TYPE_CHECKING:
    from raycons.aio import AsyncCluster
    from raycons.lab.bench.suite.plan import Plan
    from raycons.lab.bench.suite.records import ResultStore


def run_benchmark(
    benchmark: Callable[..., Awaitable[Any]],
    steps: str = "",
    table: Callable[[Any], RenderableType] = fields,
    *,
    place: BenchTarget,
    form: Format,
    **options: Any,
) -> None:
    """Call `benchmark` with the selected cluster and the options, and print its report.

    With a description of its `steps`, it also gets `progress`.
    """

    async def measure(cluster: AsyncCluster) -> Any:
        if not steps:
            return await benchmark(cluster, **options)
        with progress(steps) as done:
            return await benchmark(cluster, progress=done, **options)

    report = on_cluster(place, measure)
    emit(report, form, lambda: table(report))


def on_cluster[T](place: BenchTarget, measure: Callable[[AsyncCluster], Awaitable[T]]) -> T:
    """Measure the selected cluster."""
    from raycons.lab.bench.harness.arena import running_cluster, throwaway_cluster
    from raycons.lab.bench.harness.connections import open_session

    name, shape = place

    async def main() -> T:
        async with throwaway_cluster(shape) if name is None else running_cluster(name) as cluster:
            await open_session(cluster)
            return await measure(cluster)

    return run(main, name)


def run[T](main: Callable[[], Coroutine[Any, Any, T]], name: str | None) -> T:
    """Run `main` on uvloop: in the Ray of the cluster `name`, the chosen Ray, or a new one."""
    import uvloop

    from raycons.lab.bench.harness.arena import join_ray_and_await_nodes, private_ray

    if name is None and not has_chosen_ray():
        with private_ray():
            return uvloop.run(main())
    if name is None:
        join_ray_and_await_nodes()
    return uvloop.run(main())


def run_missing_rounds(plan: Plan, records: ResultStore) -> None:
    """Measure the rounds of a plan that the directory does not contain yet."""
    from raycons.lab.bench.harness.hosts import HostReservation
    from raycons.lab.bench.harness.placement import reserve_hosts
    from raycons.lab.bench.suite.dispatch import measure_rounds
    from raycons.lab.bench.suite.environment import describe_environment
    from raycons.lab.bench.suite.plan import durations_s
    from raycons.lab.bench.suite.records import GRID
    from raycons.lab.bench.suite.resuming import reuse_note
    from raycons.lab.bench.suite.runner import begin_suite, missing_rounds
    from raycons.lab.grids.breakdowns import explain_protocols
    from raycons.lab.grids.workers import simulate_rounds
    from raycons.runtime.cluster.ray_connection.connecting import join_or_start_ray

    async def measure() -> None:
        await (simulate_rounds if plan.is_simulated else measure_rounds)(rounds, records, stderr)
        if plan.profile == GRID:
            await explain_protocols(plan, records, stderr)

    if plan.hosts > 1 and plan.is_simulated:
        raise BadArgument(f"hosts={plan.hosts}: a simulated grid has no hosts")
    if plan.hosts > 1 and not has_chosen_ray():
        raise BadArgument(
            f"hosts={plan.hosts} needs a Ray cluster: pass --ray, or use `raycons bench submit`"
        )
    with contextlib.ExitStack() as stack:
        count = 1
        if has_chosen_ray() and not plan.is_simulated:
            join_or_start_ray()
            count = asyncio.run(reserve_hosts(stack.enter_context(HostReservation()), plan))
        begin_suite(records, plan, describe_environment(count))
        stack.enter_context(records.lock())
        rounds = missing_rounds(plan, records)
        if reused := reuse_note(plan, records, rounds):
            note(reused)
        if rounds and plan.is_simulated:
            asyncio.run(measure())
        elif rounds:
            minutes = round((plan.set_up_s + sum(durations_s(rounds))) / 60)
            duration = f"{minutes} minutes" if minutes > 1 else "a minute"
            note(f"{len(rounds)} rounds of {len(plan.cases)} cases: about {duration}")
            run(measure, None)


@contextlib.contextmanager
def progress(steps: str) -> Iterator[Callable[[int, int], None]]:
    """A progress bar on stderr; yields the function to call with the finished and all steps."""
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn())
    with Progress(*columns, TimeElapsedColumn(), console=stderr, transient=True) as bar:
        task = bar.add_task(steps, total=None)
        yield lambda done, total: bar.update(task, completed=done, total=total)


def rows_table(first: str, columns: Sequence[str], rows: object, **options: Any) -> Table:
    """A table with one column for each field of the rows, under these headings."""
    table = Table(first, *right_aligned(*columns), **options)
    for row in msgspec.to_builtins(rows):
        table.add_row(*map(text, row.values()))
    return table
