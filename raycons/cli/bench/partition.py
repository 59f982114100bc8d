"""`raycons bench cap`: a partition, from both sides and at each level."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import replace
from rich.table import Column, Table

from raycons.cli.bench.options import BenchTarget, cluster_and_format, out_option
from raycons.cli.bench.running import on_cluster
from raycons.cli.options import positive_option
from raycons.cli.output import Format, emit, note, right_aligned

if TYPE_CHECKING:
    from rich.console import RenderableType

    from raycons.lab.bench.availability.partition_report import CapReport


@click.command()
@positive_option("--seconds", 4.0, "The duration of the partition.")
@positive_option(
    "--rate", 40.0, "Requests per second per client. There is one client for each level and side."
)
@positive_option("--max-lag", 1.0, "The maximum age for bounded-staleness reads, in seconds.")
@click.option("--keep-leader", is_flag=True, help="Isolate a follower instead of the leader.")
@out_option("Save all requests in this directory, for `raycons report DIR`.")
@cluster_and_format
def cap(
    seconds: float,
    rate: float,
    max_lag: float,
    keep_leader: bool,
    out: str | None,
    place: BenchTarget,
    form: Format,
) -> None:
    """Measure each consistency level during a network partition.

    Clients run on both sides. For each side and level, this reports the share of requests that were
    answered, their latency, and how stale the answers were. A running cluster (--name) must have
    fault injection enabled.
    """
    from raycons.lab.bench.availability.partition_report import begin_records, cap_report

    load: dict[str, Any] = {"seconds": seconds, "rate": rate, "max_lag_s": max_lag}
    records = None if out is None else begin_records(out, **load)
    measure = partial(cap_report, leader=not keep_leader, records=records, **load)
    report = on_cluster(place._replace(shape=replace(place.shape, fault_injection=True)), measure)
    if records is not None:
        note(f"saved; run `raycons report {out}` to plot the requests over time")
    emit(report, form, lambda: _render_report(report))


def _render_report(report: CapReport) -> RenderableType:
    who = "the leader" if report.cut_off_led else "a follower"
    table = Table(
        *(Column(heading, no_wrap=True) for heading in ("side", "level")),
        *right_aligned("answered", "median", "p99", "oldest answer"),
        title=f"{report.seconds:g} s without member {report.cut_off}, {who}",
        caption=f"{report.requests_per_second:g} requests per second per client, each with a "
        f"timeout of {report.timeout_ms:g} ms",
    )
    side = ""
    for one in report.served:
        if side and one.side != side:
            table.add_section()
        figures = (one.p50_ms, one.p99_ms, one.oldest_ms)
        table.add_row(
            "" if one.side == side else one.side,
            one.level,
            "no requests" if one.answered_percent is None else f"{one.answered_percent:g} %",
            *("" if figure is None else f"{figure:,.1f} ms" for figure in figures),
        )
        side = one.side
    return table
