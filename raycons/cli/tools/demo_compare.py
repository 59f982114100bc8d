"""`raycons demo --compare`."""

from pathlib import Path

import uvloop
from rich import box
from rich.console import Group, RenderableType
from rich.table import Table

from raycons.cli.output import Format, Text, emit, note
from raycons.lab.bench.demo.comparison import (
    ComparisonReport,
    ProtocolResult,
    compare_protocols,
)
from raycons.lab.bench.harness.arena import private_ray
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.experiments.experiment import Experiment
from raycons.lab.report import write
from raycons.lab.report.elements.parts import Picture

LINEARIZABLE = {True: Text("yes", "green"), False: Text("NO", "bold red"), None: Text("-")}


def run_comparison(page: Path, form: Format) -> int:
    """Measure, print the table and write the report; returns the exit code."""
    note("starting Ray; the demo takes a minute or two")
    with scratch_directory("demo-results") as root, private_ray():
        results = root / "results"
        note("Raft: recording one election")
        election = _draw_election(root / "election.svg")
        report = uvloop.run(compare_protocols(ResultStore(results), note))
        emit(report, form, lambda: comparison_table(report))
        written = write(results, None, page, pictures=[election])
    note(f"the report: {written.page.resolve()}")
    return 0 if report.verdict else 1


def _draw_election(file: Path) -> Picture:
    """Kill the leader of three Raft actors, and draw that into an SVG file."""
    with Experiment("raft", clients=8, rtt_ms=20, backend="ray") as x:
        x.run(0.5)
        x.kill(x.leader)
        x.wait_for("election")
        x.run(0.5)
    x.save(file)
    note = "A separate run, with 20 ms added to each round trip to make the election visible."
    return Picture("One election", file.read_text(encoding="utf-8"), note=note)


def comparison_table(report: ComparisonReport) -> RenderableType:
    """A row per protocol, followed by what went wrong."""
    table = Table(
        "protocol",
        title="Durable writes per second, and their median latency",
        caption=f"Failover is the median write outage after {report.kills} kills and "
        f"{report.pauses} pauses of the leader. A kill closes its connections, which the others "
        "notice at once. After a pause, they wait for their election timeout.",
        title_justify="left",
        caption_justify="left",
        box=box.HORIZONTALS,
        padding=(0, 0, 0, 1),
        show_lines=True,
    )
    table.columns[0].max_width = 16
    loads = (f"{count} client{'s' * (count != 1)}" for count in report.clients)
    for heading in (*loads, "failover", "linearizable"):
        table.add_column(heading, justify="right", no_wrap=True)
    for row in report.protocols:
        table.add_row(
            row.protocol,
            *(_load(row, count) for count in report.clients),
            _failovers(row),
            LINEARIZABLE[row.linearizable],
        )
    problems = (f"{row.protocol}: {each}" for row in report.protocols for each in row.problems)
    return Group(table, *map(Text, problems))


def _failovers(row: ProtocolResult) -> str:
    times_ms = {"kill": row.failover_ms, "pause": row.pause_failover_ms}
    lines = (f"{fault} {ms:,.0f} ms" for fault, ms in times_ms.items() if ms is not None)
    return "\n".join(lines) or "-"


def _load(row: ProtocolResult, clients: int) -> str:
    if clients not in row.p50_ms:
        return "-"
    return f"{row.operations_per_second[clients]:,.0f}/s\n{row.p50_ms[clients]:,.1f} ms"
