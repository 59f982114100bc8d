"""`raycons demo`."""

from __future__ import annotations

import signal
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING

import click
from rich.console import Group, RenderableType
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn
from rich.text import Text

from raycons.cli.dashboard import port_option, serve_demo
from raycons.cli.options import path_option
from raycons.cli.output import Format, emit, fields, format_option, note, stderr
from raycons.cli.session import configure_ray
from raycons.cli.tools.isolation import isolated_command
from raycons.cli.tools.proofs import NOTHING_LOST, outcome_counts, proof_table, verdict_line

if TYPE_CHECKING:
    from raycons.lab.bench.availability.failover import Milliseconds
    from raycons.lab.bench.demo.run import DemoReport


@click.command()
@path_option(
    "--report",
    "page",
    dir_okay=False,
    default="raycons-demo.html",
    show_default=True,
    help="The file for the report; an existing one is overwritten.",
)
@click.option(
    "--compare",
    is_flag=True,
    help="Instead, compare the throughput, latency and failover of Raft and MultiPaxos, and check "
    "that each stays linearizable.",
)
@click.option(
    "--dashboard",
    is_flag=True,
    help="Instead, keep a cluster busy until Ctrl-C, so you can watch and break it in the "
    "dashboard.",
)
@port_option
@format_option
@isolated_command
def demo(page: Path, compare: bool, dashboard: bool, port: int | None, form: Format) -> int:
    """Kill leaders under load, and check the result.

    The demo also kills lock holders and the program that started a job over files (or a plain map,
    without pyarrow), isolates the leader, and restarts everything. Finally, a job loses Ray and all
    disks, and resumes from its archive.

    It runs three members in its own Ray instance, with temporary data, and writes the measurements
    and checks to a web page. The exit code is 1 if a check fails. A history that is not
    linearizable is saved.
    """
    if compare and dashboard:
        raise click.UsageError("--compare and --dashboard are different demos: choose one")
    if dashboard:
        return serve_demo(port, form)
    if port is not None:
        raise click.UsageError("--port sets the dashboard's port: add --dashboard")
    if page.suffix != ".html":
        raise click.UsageError(f"--report {page}: the file name must end in .html")
    configure_ray()
    former = signal.signal(signal.SIGTERM, _interrupt_once)
    try:
        if compare:
            from raycons.cli.tools.demo_compare import run_comparison

            return run_comparison(page, form)
        return _run_faults(page, form)
    finally:
        signal.signal(signal.SIGTERM, former)


def _interrupt_once(number: int, frame: FrameType | None) -> None:
    """Act like one Ctrl-C. `make` and `timeout` repeat a SIGTERM, which would abort the cleanup."""
    signal.signal(number, lambda *_: None)  # child processes would inherit SIG_IGN
    handler = signal.getsignal(signal.SIGINT)  # that of asyncio, while it runs
    (handler if callable(handler) else signal.default_int_handler)(number, frame)


def _run_faults(page: Path, form: Format) -> int:
    import uvloop

    from raycons.lab.bench.demo.run import STEPS, run_demo
    from raycons.lab.bench.harness.arena import private_ray
    from raycons.lab.bench.harness.scratch import scratch_directory
    from raycons.lab.bench.suite.records import ResultStore
    from raycons.lab.report import write

    columns = (BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
    with Progress(*columns, TextColumn("{task.description}"), console=stderr) as bar:
        task = bar.add_task("starting Ray", total=STEPS + 1)

        def step(what: str) -> None:
            bar.update(task, description=what, advance=1)
            if not stderr.is_terminal:
                stderr.print(what)

        with scratch_directory("demo-results") as results:
            with private_ray():
                report = uvloop.run(run_demo(step, ResultStore(results)))
            bar.update(task, description="done", completed=STEPS + 1)
            bar.stop()
            emit(report, form, lambda: _table(report))
            written = write(results, None, page)
    note(f"the report: {written.page.resolve()}")
    return 0 if report.verdict else 1


def _table(report: DemoReport) -> RenderableType:
    def spread(times: Milliseconds) -> str:
        return f"p50 {times.p50:.0f}, max {times.max:.0f} ms"

    kills, turns = report.failover_ms, report.handover_ms
    measured = {
        "durable writes per second": f"{report.operations_per_second:,}",
        "latency p50 / p99": f"{report.p50_ms:.1f} / {report.p99_ms:.1f} ms",
        f"failover after kill -9, {len(kills.samples)} times": spread(kills),
        "failover after a partition": f"{report.partition_ms:.0f} ms",
        f"lock handover after kill -9, {len(turns.samples)} times": spread(turns),
        "restart of all members": f"{report.restart_s:.1f} s",
        "writes under faults": outcome_counts(report),
    }
    title = f"{report.replicas} members on {report.storage}, {report.clients} clients"
    end = Text.assemble(verdict_line(report.verdict, NOTHING_LOST), f" ({report.elapsed_s:.0f} s)")
    return Group(fields(measured, title), proof_table(report.proofs), end)
