"""`raycons bench failover` and `elections`: the time until there is a new leader."""

from collections.abc import Mapping
from functools import partial
from typing import Any

import click
from msgspec.structs import replace
from rich.console import RenderableType
from rich.table import Table

from raycons.cli.bench.options import BenchTarget, cluster_and_format, out_option
from raycons.cli.bench.running import on_cluster, progress
from raycons.cli.options import choice_option, count_option
from raycons.cli.output import Format, emit, fields, format_option, right_aligned
from raycons.cli.tools.isolation import has_chosen_ray
from raycons.errors import BadArgument
from raycons.lab.bench.options import FAULTS


@click.command()
@choice_option(
    "--fault",
    FAULTS,
    "kill",
    "With node, the benchmark starts several Ray nodes and kills an entire one.",
)
@count_option("--trials", 20)
@click.option(
    "--election-timeout-ms",
    type=click.IntRange(min=1),
    metavar="T",
    help="Followers wait for T to 2T ms; heartbeats are sent every T/2.  [default: as for a new "
    "cluster]",
)
@click.option(
    "--between-hosts",
    is_flag=True,
    help="Run the members and the client on separate virtual hosts, and alternate with etcd. "
    "Needs Linux, root and etcd.",
)
@cluster_and_format
def failover(
    fault: Any,
    trials: int,
    election_timeout_ms: int | None,
    between_hosts: bool,
    place: BenchTarget,
    form: Format,
) -> None:
    """Measure the time from a fault on the leader to the next acknowledged write.

    Only writes issued after the fault count. With --protocol caspaxos, which has no leader, the
    fault hits the member that the client uses. Otherwise the time is split into detection, election
    and first commit.
    """
    from raycons.lab.bench.availability.failover import failover_report
    from raycons.lab.bench.availability.node_failures import on_own_nodes
    from raycons.lab.bench.harness.arena import timing
    from raycons.lab.bench.suite.elections.hosts import compare_between_hosts

    shape = replace(
        place.shape,
        fault_injection=fault in ("kill", "partition") and not between_hosts,
        raft=None if election_timeout_ms is None else timing(election_timeout_ms),
    )

    if fault == "node" and (place.name is not None or has_chosen_ray()):
        raise BadArgument(
            "--fault node only kills Ray nodes that the benchmark started itself: omit --name and "
            "--ray, and run it outside a Ray job"
        )
    if between_hosts:
        _check_between_hosts(fault, election_timeout_ms, place)
    with progress(f"{fault} the serving member") as done:
        measure = partial(failover_report, fault=fault, trials=trials, progress=done)
        if fault == "node":
            report = on_own_nodes(shape, measure)
        elif between_hosts:
            report = compare_between_hosts(shape, fault, trials, done)
        else:
            report = on_cluster(place._replace(shape=shape), measure)
    emit(report, form, lambda: fields(report))


def _check_between_hosts(fault: str, timeout_ms: int | None, place: BenchTarget) -> None:
    from raycons.lab.bench.suite.elections.cases import COMPARED_FAULTS, MIN_ETCD_TIMEOUT_MS

    if place.name is not None or has_chosen_ray():
        raise BadArgument(
            "--between-hosts starts its own Ray instance: omit --name and --ray, and run it "
            "outside a Ray job"
        )
    too_short = timeout_ms is not None and timeout_ms < MIN_ETCD_TIMEOUT_MS
    if fault not in COMPARED_FAULTS or place.shape.replicas != 3 or too_short:
        raise BadArgument(
            "--between-hosts compares with etcd, so it needs --fault kill or pause, three "
            f"replicas, and an election timeout of at least {MIN_ETCD_TIMEOUT_MS} ms"
        )


@click.command()
@count_option(
    "--trials",
    1000,
    "Crashes per series. The 150-150 series uses a tenth as many, because its votes keep "
    "splitting.",
)
@out_option("Save results and samples in this directory, as a suite does.")
@format_option
def elections(trials: int, out: str | None, form: Format) -> None:
    """Simulate elections and compare them with figure 16 of the Raft paper.

    Measures the time without a leader by running the real protocol code in virtual time, without
    Ray. It runs once with pre-vote, and once without, as in the paper.
    """
    from raycons.lab.bench.availability.figure_16 import elections_report
    from raycons.lab.bench.suite.records import ResultStore

    records = None if out is None else ResultStore(out)
    with progress("leader crashes") as done:
        report = elections_report(trials, records, done)
    emit(report, form, lambda: _render_elections(report))


def _render_elections(report: Mapping[str, Any]) -> RenderableType:
    table = Table(
        "timeouts",
        "pre-vote",
        *right_aligned("median", "mean", "p99", "worst"),
        "Raft paper",
        title="Time from a leader's crash to the next leader's election, ms",
        caption=f"{report['given_up_after_ms']:,.0f}: no leader by then",
    )
    words = {"min_ms": "always over", "p50_ms": "median", "mean_ms": "mean", "max_ms": "worst"}
    for series in report["series"]:
        published = ", ".join(
            f"{words[name]} {value:,.0f}" for name, value in series["published"].items()
        )
        for switch, times, paper in (
            ("off", series["without_pre_vote"], published),
            ("on", series["with_pre_vote"], ""),
        ):
            figures = (times.p50_ms, times.mean_ms, times.p99_ms, times.max_ms)
            table.add_row(series["timeouts_ms"], switch, *(f"{one:,.0f}" for one in figures), paper)
    return table
