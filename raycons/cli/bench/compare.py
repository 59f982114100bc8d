"""`raycons bench compare`: compare with the physical bound, or with other systems."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from rich.console import RenderableType
from rich.table import Table

from raycons.cli.bench.options import (
    BenchTarget,
    cluster_and_format,
    comma_separated,
    time_and_size,
)
from raycons.cli.bench.running import run_benchmark, run_missing_rounds
from raycons.cli.options import count_option, path_option
from raycons.cli.output import Format, emit, right_aligned
from raycons.errors import BadArgument
from raycons.lab.bench.options import PEERS

if TYPE_CHECKING:
    from raycons.lab.bench.suite.plan import Plan


@click.command()
@click.option(
    "--peers",
    callback=comma_separated(click.Choice(PEERS)),
    metavar="NAME,...",
    help=f"Compare with these instead of the bound alone: {', '.join(PEERS)}.",
)
@click.option(
    "--clients",
    callback=comma_separated(click.IntRange(min=1)),
    metavar="N,...",
    help="Default: 64, and 1 for pages. Multiple values need --peers.",
)
@click.option(
    "--processes",
    callback=comma_separated(click.IntRange(min=1)),
    metavar="N,...",
    help="With --peers etcd or redis, instead of --clients: the number of processes, each making "
    "one blocking call at a time through the system's usual client.",
)
@time_and_size
@click.option(
    "--operation",
    type=click.Choice(["write", "read", "lock", "queue", "watch", "page"]),
    help="Default: write, or the first four with --processes. lock needs --peers, and queue needs "
    "--processes. watch and page need --peers etcd: watch changes a key with 1,000 watches on 10 "
    "connections, and page reads 50,000 keys in pages of 500.",
)
@count_option("--rounds", 7)
@path_option(
    "--out",
    metavar="DIR",
    help="With --peers: save results and raw samples in this directory, for `raycons report`.",
)
@cluster_and_format
def compare(
    peers: tuple[str, ...] | None,
    clients: tuple[int, ...] | None,
    processes: tuple[int, ...] | None,
    seconds: float,
    value_bytes: int,
    operation: Any,
    rounds: int,
    out: Path | None,
    place: BenchTarget,
    form: Format,
) -> int:
    """Compare raycons with the physical bound, or with other systems.

    Rounds of writes or reads alternate with rounds that measure the physical bound for writes.

    With --peers, each other system is started on this host with fresh data and three replicas. If
    one is missing, the output says what to install. With etcd, raycons is also measured through its
    etcd gateway, using the same client.
    """
    from raycons.lab.bench.keys.bound import compare_report

    _check_operation(operation, peers, processes)
    clients = clients or ((1,) if operation == "page" else (64,))
    if peers is not None:
        if place.name is not None:
            raise BadArgument("--peers starts its own cluster: omit --name")
        common = {"seconds": seconds, "value_bytes": value_bytes, "shape": place.shape}
        plan = _plan(peers, operation, clients, processes, rounds=rounds, **common)
        return _compare_with_peers(plan, out, form)
    operation = operation or "write"
    if operation == "lock":
        raise BadArgument(
            "--operation lock needs --peers; `raycons bench lock` compares locks with puts"
        )
    if len(clients) > 1 or out is not None:
        raise BadArgument("--out and multiple values for --clients need --peers; try --peers bound")
    load: dict[str, Any] = {"clients": clients[0], "seconds": seconds, "value_bytes": value_bytes}
    load |= {"operation": operation, "rounds": rounds}
    steps = f"bound and {operation}s, alternating"
    run_benchmark(compare_report, steps, _render_report, place=place, form=form, **load)
    return 0


def _check_operation(
    operation: str | None, peers: tuple[str, ...] | None, processes: tuple[int, ...] | None
) -> None:
    is_etcd_alone = peers and {*peers} <= {"gateway", "etcd"} and not processes
    if operation == "watch" and not is_etcd_alone:
        raise BadArgument(
            "--operation watch needs --peers etcd, and no other peer or --processes; `raycons bench"
            " watch` measures raycons's own watches"
        )
    if operation == "page" and not is_etcd_alone:
        raise BadArgument("--operation page needs --peers etcd, and no other peer or --processes")
    if operation == "queue" and not processes:
        raise BadArgument(
            "--operation queue needs --processes; `raycons bench queue` measures raycons alone"
        )
    if processes and not peers:
        raise BadArgument("--processes needs --peers; try --peers redis,etcd")


def _plan(
    peers: tuple[str, ...],
    operation: str | None,
    clients: tuple[int, ...],
    processes: tuple[int, ...] | None,
    **common: Any,
) -> Plan:
    from raycons.lab.bench.suite.blocking import cases as blocking
    from raycons.lab.bench.suite.peers.cases import comparison_cases, setup_time_s
    from raycons.lab.bench.suite.plan import Plan

    if processes:
        operations = (operation,) if operation else blocking.OPERATIONS
        planned = blocking.blocking_cases(
            peers, operations=operations, processes=processes, **common
        )
    else:
        names = ("gateway", *peers) if "etcd" in peers else peers
        planned = comparison_cases(
            names, operations=(operation or "write",), clients=clients, **common
        )
    cases = tuple(planned)
    set_up_s = setup_time_s(cases) + blocking.setup_time_s(cases)
    return Plan(profile="peers", cases=cases, rounds=common["rounds"], set_up_s=set_up_s)


def _compare_with_peers(plan: Plan, out: Path | None, form: Format) -> int:
    """Measure as a suite does, and show the results so far even after an interruption."""
    from raycons.cli.bench.peers import PeerReport, render_comparison, rows
    from raycons.lab.bench.harness.scratch import scratch_directory
    from raycons.lab.bench.suite.records import ResultStore
    from raycons.lab.bench.suite.resuming import open_results

    place: contextlib.AbstractContextManager[Path]
    place = scratch_directory("compare") if out is None else contextlib.nullcontext(out)
    with place as directory:
        records = ResultStore(directory) if out is None else open_results(out)

        def show() -> bool:
            results = [result for result in records.results() if result.case.family == "peer"]
            report = PeerReport(directory=None if out is None else str(out), rows=rows(results))
            emit(report, form, lambda: render_comparison(report))
            return any(result.problem and not result.absent for result in results)

        try:
            run_missing_rounds(plan, records)
        except KeyboardInterrupt:
            show()
            raise
        return 1 if show() else 0


def _render_report(report: Mapping[str, Any]) -> RenderableType:
    title = "{clients} batching clients, median of {rounds} rounds (min, max)".format_map(report)
    columns = right_aligned("bound", f"raycons {report['operation']}s", "ratio")
    table = Table("", *columns, title=title)
    for name, figure, ratio in (
        ("operations/s", "operations_per_second", "throughput_ratio"),
        ("p50 ms", "p50_ms", "p50_ratio"),
    ):
        spreads = report[f"bound_{figure}"], report[f"raycons_{figure}"], report[ratio]
        table.add_row(name, *(f"{it.median:,.5g} ({it.min:,.5g}, {it.max:,.5g})" for it in spreads))
    return table
