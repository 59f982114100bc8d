"""`raycons chaos`: faults on a real cluster under load, and the proofs afterwards."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import click
import msgspec
from rich.console import Group, RenderableType
from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn
from rich.table import Table

from raycons.charts.saving import check_file_name, save_picture
from raycons.cli.bench.options import BenchTarget, cluster_and_format
from raycons.cli.options import count_option, path_option, positive_option
from raycons.cli.output import Format, check_directory, emit, fields, right_aligned, stderr
from raycons.cli.session import configure_ray
from raycons.cli.tools import chaos_losses
from raycons.cli.tools.isolation import chosen_address, has_chosen_ray, isolated_command, ray_option
from raycons.cli.tools.proofs import NOTHING_LOST, outcome_counts, proof_table, verdict_line
from raycons.config import WITH_A_LOG
from raycons.errors import BadArgument

if TYPE_CHECKING:
    from raycons.aio import AsyncCluster
    from raycons.lab.bench.harness.arena import Shape
    from raycons.lab.chaos.hosts import LocalHosts
    from raycons.lab.chaos.nodes import LocalNodes
    from raycons.selftest.chaos.report import ChaosReport
    from raycons.selftest.chaos.run import ChaosPlan


@click.command()
@positive_option(
    "--minutes", 1.0, "How long to inject faults; the last round always runs to completion."
)
@click.option(
    "--faults",
    "kinds",
    metavar="KIND,...",
    help="Inject only these kinds of fault (see docs/internals/verification.md). Defaults to all "
    "that apply.",
)
@count_option(
    "--losses",
    help="With --faults everything, instead of --minutes: how many times a job loses Ray and all "
    f"disks, and resumes from its archive.  [default: {chaos_losses.LOSSES}]",
)
@click.option(
    "--minio",
    is_flag=True,
    help="With --faults everything: keep the archive and the output of the job over files in a "
    "temporary MinIO instead of folders.",
)
@click.option("--seed", default=0, show_default=True, help="Selects the schedule of faults.")
@click.option(
    "--transactions",
    is_flag=True,
    help="Transfer money between two temporary PostgreSQL servers, and kill programs, databases, "
    "the leader, the resolver and Ray.",
)
@click.option(
    "--etcd",
    is_flag=True,
    help="Send the load through the etcd protocol, and also kill its gateways.",
)
@ray_option
@click.option(
    "--nodes",
    type=click.IntRange(2, 9),
    help="Start this many Ray nodes, each with its own disk, and kill them, too; not with --name.",
)
@click.option(
    "--hosts",
    type=click.IntRange(2, 9),
    help="Simulate this many hosts with network namespaces, with a Ray node on each, and "
    "partition them too (needs Linux, root and iptables); not with --name or --nodes.",
)
@click.option(
    "--ray-failures",
    "failing",
    type=click.IntRange(0, 30),
    default=0,
    show_default=True,
    help="Percentage of Ray's actor calls that fail in each of three ways; not with --name.",
)
@path_option("--picture", help="Write a chart of the run to this .svg, .png or .pdf file.")
@isolated_command
@cluster_and_format
def chaos(
    minutes: float,
    kinds: str | None,
    losses: int | None,
    minio: bool,
    seed: int,
    transactions: bool,
    etcd: bool,
    nodes: int | None,
    hosts: int | None,
    failing: int,
    picture: Path | None,
    place: BenchTarget,
    form: Format,
) -> int:
    """Inject faults into a cluster under load.

    Afterwards, check that nothing was lost and that the history is linearizable. The exit code is 1
    if a check fails.

    By default, this starts a temporary Ray instance and cluster. With --ray, or inside a Ray job,
    it creates only the cluster. With --name, it uses a running cluster and heals all faults at the
    end. That cluster's members are killed or paused only if they run on this host, and disconnected
    only if it was started with --fault-injection.
    """
    name, shape = place.name, msgspec.structs.replace(place.shape, fault_injection=True)
    others = {"name": name, "nodes": nodes, "hosts": hosts, "picture": picture, "etcd": etcd}
    others |= {"ray-failures": failing, "ray": chosen_address()}
    configure_ray()
    chosen = ("replicas", "protocol", "transport", "quorums", "roles")
    settings = {field: getattr(shape, field) for field in chosen}
    if losses or minio or chaos_losses.FAULT in (kinds or "").split(","):
        chaos_losses.check_options(kinds, shape.protocol, others)
        settings["storage"] = shape.storage
        lost = chaos_losses.run(
            losses or chaos_losses.LOSSES, seed, settings, transfers=transactions, minio=minio
        )
        emit(lost, form, lambda: chaos_losses.table(lost))
        return 0 if lost.verdict else 1
    if transactions:
        from raycons.cli.tools import chaos_transactions

        chaos_transactions.check_options(shape.storage, shape.protocol, others)
        plan = _plan(minutes, kinds, seed, failing)
        with _progress(plan) as progress:
            result = chaos_transactions.run(plan, settings, progress)
        emit(result, form, lambda: chaos_transactions.table(result))
        return 0 if result.verdict else 1
    if picture is not None:
        check_file_name(picture)
        check_directory(picture)
    chosen_ray = name is not None or has_chosen_ray()
    if chosen_ray and failing:
        raise BadArgument("--ray-failures works only in a Ray instance that this command starts")
    if chosen_ray and nodes is not None:
        raise BadArgument("--nodes works only in a Ray instance that this command starts")
    if hosts is not None:
        _check_hosts(has_other_ray=chosen_ray or nodes is not None)
    if etcd:
        _check_etcd(shape.protocol)
    import uvloop

    from raycons.lab.chaos.kinds import check_names
    from raycons.selftest.chaos.rpc_failures import rpc_failure_environment

    plan = _plan(minutes, kinds, seed, failing, etcd=etcd)
    check_names(plan.kinds)
    os.environ.update(rpc_failure_environment(failing))
    with _ray(chosen_ray, nodes, hosts) as ground, _progress(plan) as progress:
        report = uvloop.run(_run(name, shape, plan, ground, progress))
    if picture is not None:
        from raycons.selftest.chaos.picture import svg

        save_picture(svg(report), picture)
    emit(report, form, lambda: _table(report))
    return 0 if report.verdict else 1


def _plan(
    minutes: float, kinds: str | None, seed: int, failing: int, *, etcd: bool = False
) -> ChaosPlan:
    from raycons.selftest.chaos.run import ChaosPlan

    return ChaosPlan(minutes * 60, tuple(kinds.split(",")) if kinds else (), seed, failing, etcd)


def _check_etcd(protocol: str) -> None:
    from raycons.features.etcd.hosting.service import needs_log_error
    from raycons.lab.chaos.etcd_client import check_grpc

    if protocol not in WITH_A_LOG:
        raise BadArgument(needs_log_error(protocol))
    check_grpc()


def _check_hosts(*, has_other_ray: bool) -> None:
    from raycons.lab.chaos.namespaces import missing_requirement

    if has_other_ray:
        raise BadArgument(
            "--hosts starts its own Ray instance, so it cannot be used with --name or --nodes"
        )
    if reason := missing_requirement():
        raise BadArgument(f"--hosts: {reason}")


class _FaultTargets(NamedTuple):
    """The Ray nodes that the run may kill, or the hosts that it may cut off."""

    nodes: LocalNodes | None = None
    hosts: LocalHosts | None = None


@contextlib.contextmanager
def _ray(chosen: bool, nodes: int | None, hosts: int | None) -> Iterator[_FaultTargets]:
    """The Ray of the run; yields the parts of it that may fail."""
    from raycons.lab.bench.harness.arena import private_ray
    from raycons.lab.bench.harness.scratch import scratch_directory
    from raycons.lab.chaos.hosts import LocalHosts
    from raycons.lab.chaos.nodes import LocalNodes

    if hosts is not None:
        with scratch_directory("hosts") as root, LocalHosts(root, hosts) as cut_off:
            yield _FaultTargets(hosts=cut_off)
    elif nodes is not None:
        with scratch_directory("nodes") as root, LocalNodes(root, nodes) as killed:
            yield _FaultTargets(nodes=killed)
    else:
        with contextlib.nullcontext() if chosen else private_ray():
            yield _FaultTargets()


async def _run(
    name: str | None,
    shape: Shape,
    plan: ChaosPlan,
    ground: _FaultTargets,
    progress: Callable[[float, str], None],
) -> ChaosReport:
    from raycons.lab.bench.harness.arena import running_cluster, throwaway_cluster
    from raycons.lab.bench.harness.scratch import scratch_directory, scratch_root
    from raycons.lab.chaos.gateways import open_gateways
    from raycons.lab.chaos.nodes import spread_cluster
    from raycons.selftest.chaos.run import run_chaos

    def arena() -> contextlib.AbstractAsyncContextManager[AsyncCluster]:
        if ground != _FaultTargets():
            return spread_cluster(**msgspec.structs.asdict(shape))
        return throwaway_cluster(shape, "chaos") if name is None else running_cluster(name)

    with scratch_directory("history") as scratch:
        async with arena() as cluster:
            if plan.etcd and name is None:
                await open_gateways(cluster.name, on_own_hosts=ground.hosts is not None)
            return await run_chaos(
                cluster,
                plan,
                scratch=scratch,
                keep_in=scratch_root(),
                progress=progress,
                nodes=ground.nodes,
                hosts=ground.hosts,
            )


@contextlib.contextmanager
def _progress(plan: ChaosPlan) -> Iterator[Callable[[float, str], None]]:
    columns = (BarColumn(), TimeElapsedColumn(), TextColumn("{task.description}"))
    with Progress(*columns, console=stderr, transient=True) as bar:
        task = bar.add_task("starting", total=plan.seconds)

        def show(past: float, what: str) -> None:
            bar.update(task, description=what, completed=past)
            if not stderr.is_terminal:
                stderr.print(f"{past:6.1f} s  {what}")

        yield show


def _table(report: ChaosReport) -> RenderableType:
    title = (
        f"{report.protocol}: {report.replicas} members on {report.storage} over "
        f"{report.transport}, {report.rounds} rounds of faults in {report.seconds:.0f} s, "
        f"seed {report.seed}" + (", through etcd's protocol" if report.etcd else "")
    )
    measured = {
        "seconds with an acknowledged write": f"{report.available:.1%}",
        "longest time without one": f"{report.longest_silence_ms:,.0f} ms",
        "writes": outcome_counts(report),
    }
    end = verdict_line(report.verdict, NOTHING_LOST)
    return Group(fields(measured, title), _faults_table(report), proof_table(report.proofs), end)


def _faults_table(report: ChaosReport) -> Table:
    columns = right_aligned("times", "failovers", "p50 ms", "max ms", "longest silence ms")
    table = Table("kind", *columns, title="Faults", title_justify="left")
    for one in report.faults:
        times_ms = one.failover_p50_ms, one.failover_max_ms, one.silence_max_ms
        cells = ("-" if ms is None else f"{ms:,.0f}" for ms in times_ms)
        table.add_row(one.kind, str(one.count), str(one.failovers), *cells)
    return table
