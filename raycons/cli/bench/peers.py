"""The output of `raycons bench compare --peers`: figures, guarantees and ratios of each peer."""

from collections.abc import Sequence

import msgspec
from rich.console import Group, RenderableType
from rich.table import Table

from raycons.cli.output import text
from raycons.lab.bench.suite.records import Result, Spread
from raycons.lab.report.content.peers import not_interleaved, ratios, ratios_with_one_client

THROUGHPUT, LATENCY = "operations_per_second", "p50_ms"


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """One system under one load, over its rounds."""

    subject: str
    version: str
    operation: str
    clients: int
    processes: int = 0  # of blocking clients, each in its own; 0: coroutines of one process
    connections: int = 1  # of raycons under this load
    durable: str  # what is on which disks when the answer arrives
    asked_with: str
    rounds: int
    operations_per_second: Spread | None  # None, here and below: there are no rounds
    p50_ms: Spread | None
    p99_ms: Spread | None
    # raycons's figures in relation to this system's, round by round; None for its own client.
    throughput_ratio: Spread | None
    p50_ratio: Spread | None
    # Of raycons's gateway: the system that its ratios relate its own figures to.
    ratios_to: str = ""
    problem: str  # why there is no ratio, or no more rounds, and what to do about it


class PeerReport(msgspec.Struct, frozen=True, kw_only=True):
    """raycons and its peers, measured in turns on the same host."""

    directory: str | None  # contains the figures and their samples
    rows: tuple[Row, ...]


def rows(results: Sequence[Result]) -> tuple[Row, ...]:
    """One row for each result."""
    further = {figure: ratios_with_one_client(results, figure) for figure in (THROUGHPUT, LATENCY)}
    compared = {
        figure: {
            ratio.other.case.name: ratio.spread.rounded(3) for ratio in ratios(results, figure)
        }
        | {ratio.ours.case.name: ratio.spread.rounded(3) for ratio in further[figure]}
        for figure in (THROUGHPUT, LATENCY)
    }
    rivals = {ratio.ours.case.name: ratio.other.case.subject for ratio in further[THROUGHPUT]}
    late = {result.case.name: result.problem for result in not_interleaved(results)}
    return tuple(
        Row(
            subject=result.case.subject,
            version=str(result.case.parameters.get("version", "")),
            operation=str(result.case.parameters["operation"]),
            clients=int(result.case.parameters["clients"]),
            processes=int(result.case.parameters.get("processes", 0)),
            connections=int(result.case.parameters.get("processes", 1)),
            durable=result.case.durable,
            asked_with=str(result.case.parameters.get("client", "")),
            rounds=len(result.rounds),
            **result.spreads(operations_per_second=3, p50_ms=3, p99_ms=3),
            throughput_ratio=compared[THROUGHPUT].get(result.case.name),
            p50_ratio=compared[LATENCY].get(result.case.name),
            ratios_to=rivals.get(result.case.name, ""),
            problem=result.problem or late.get(result.case.name, ""),
        )
        for result in results
    )


def render_comparison(report: PeerReport) -> RenderableType:
    """A table of figures, one of guarantees, and what could not be measured."""
    figures = Table(title="median of the rounds (min to max)", title_justify="left")
    callers = "processes" if any(row.processes for row in report.rows) else "batching\nclients"
    for column in ("", callers, "operations/s", "p50 ms", "raycons does", "raycons is"):
        figures.add_column(column, justify="right" if column else "left", no_wrap=True)
    load: tuple[str, int] | None = None
    for row in report.rows:
        if load not in (None, (row.operation, row.clients)):
            figures.add_section()
        load = (row.operation, row.clients)
        figures.add_row(
            f"{row.subject}, {row.operation}",
            text(row.clients),
            *(text(msgspec.to_builtins(one)) for one in (row.operations_per_second, row.p50_ms)),
            _format_ratio(
                row.throughput_ratio, f"as much as {row.ratios_to}" if row.ratios_to else "as much"
            ),
            _format_ratio(row.p50_ratio, "as fast"),
        )
    title = "what an acknowledgment guarantees"
    promises = Table("", "version", "on disk", "client", title=title, title_justify="left")
    told = {(row.subject, row.version, row.durable, row.asked_with): None for row in report.rows}
    for promise in told:
        promises.add_row(*promise)
    problems = {f"{row.subject}: {row.problem}": None for row in report.rows if row.problem}
    return Group(figures, promises, *problems)


def _format_ratio(ratio: Spread | None, what: str) -> str:
    return "" if ratio is None else f"{ratio.median:.3g} times {what}"
