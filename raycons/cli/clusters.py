"""`raycons up`, `down`, `status` and `clusters`."""

from __future__ import annotations

import contextlib
import os
import sys
import time
import warnings
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource
from rich import box
from rich.console import Group
from rich.live import Live
from rich.table import Table

from raycons.arguments import check_seconds
from raycons.cli import local_ray
from raycons.cli.archive_status import show_archive
from raycons.cli.etcd import gateway_options
from raycons.cli.output import Format, Text, emit, format_option, note, stdout
from raycons.cli.session import (
    CONNECT_TIMEOUT_S,
    configure_ray,
    connected,
    connected_read_only,
    name_option,
    quorums_option,
    roles_option,
    running_option,
    timeout_option,
)
from raycons.cli.transactions import ABANDON_OPTION, check_no_open_transactions
from raycons.config import PROTOCOLS
from raycons.errors import ArchiveError, ClusterNotFound, RayconsError
from raycons.features.api.quorums import parse_quorums
from raycons.runtime.cluster.ray_connection.ray_record import read_ray_record
from raycons.util.formatting import format_bytes

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from raycons.features.archive.settings import ArchiveSettings
    from raycons.features.etcd.settings import EtcdSettings
    from raycons.runtime.cluster.integrity import IntegrityReport
    from raycons.runtime.cluster.listing import ClusterSummary
    from raycons.runtime.cluster.status import ArchiveStatus, ClusterStatus

WATCH_S = 1.0
VERIFY_TIMEOUT_S = 3600.0


def _port_range(
    context: click.Context, option: click.Parameter, value: str | None
) -> tuple[int, int] | None:
    """FIRST-LAST as two numbers; `start` checks whether they are valid ports."""
    if value is None:
        return None
    first, _, last = value.partition("-")
    if not (first.isdecimal() and last.isdecimal()):
        raise click.BadParameter(f"{value!r}: expected two ports, such as 7000-7010")
    return int(first), int(last)


def _hosts(
    context: click.Context, option: click.Parameter, values: tuple[str, ...]
) -> dict[str, str] | str | None:
    """The argument `hosts` of `start`."""
    if values in ((), ("default",)):
        return next(iter(values), None)
    labels: dict[str, str] = {}
    for value in () if values == ("any",) else values:
        label, equals, condition = value.partition("=")
        if not (label and equals) or label in labels or "=" in condition:
            raise click.BadParameter(
                f"{value!r}: expected LABEL=VALUE, with one --hosts for each label; or any, or "
                "default"
            )
        labels[label] = condition
    return labels


@click.command()
@name_option
@click.option("--replicas", type=int, help="The number of members that hold the data.  [new: 3]")
@click.option("--storage", type=click.Choice(["disk", "memory"]), help="[new: disk]")
@click.option("--protocol", type=click.Choice(PROTOCOLS), help="[new: raft]")
@quorums_option
@roles_option
@click.option("--transport", type=click.Choice(["tcp", "actor"]), help="[new: tcp]")
@click.option(
    "--reads",
    type=click.Choice(["read-index", "lease"]),
    help="How the leader confirms that a read is fresh. Do not use lease on virtual machines that "
    "may be paused.  [new: read-index]",
)
@click.option("--path", type=click.Path(), help="The data root on each host.")
@click.option(
    "--port-range",
    metavar="FIRST-LAST",
    callback=_port_range,
    help="The ports for members. Defaults to any free ports.",
)
@click.option(
    "--hosts",
    metavar="LABEL=VALUE",
    multiple=True,
    callback=_hosts,
    help="Place replicas only on Ray nodes with this label; repeatable. Also accepts any or "
    "default.  [new: default, which excludes spot hosts and hosts that an autoscaler may remove]",
)
@click.option(
    "--repair-grace",
    type=float,
    help="Seconds that a member can be unreachable before it is replaced.  [new: 30]",
)
@click.option(
    "--fault-injection", is_flag=True, default=None, help="Allow injected faults, for tests."
)
@gateway_options(
    "--etcd",
    "--etcd-",
    help="Serve the etcd protocol on every host with a member. HOST defaults to 127.0.0.1. "
    "Replaces all earlier etcd options, even in a running cluster.",
)
@click.option("--no-etcd", is_flag=True, help="Stop serving the etcd protocol.")
@click.option(
    "--archive",
    metavar="URL",
    help="Keep a copy of everything in s3://, gs://, az:// or a shared folder, and recover from "
    "it if the disks are lost. Also works for an existing cluster.  [default: RAYCONS_ARCHIVE]",
)
@click.option(
    "--archive-max-lag",
    type=float,
    help="Seconds that the archive may fall behind before writes stop.  [new: 600]",
)
@click.option(
    "--archive-moved", is_flag=True, help="Confirm that the archive was moved from another URL."
)
@click.option(
    "--machines",
    default=1,
    show_default=True,
    help="Wait until Ray has this many hosts before creating a cluster.",
)
@timeout_option(60.0, "Seconds to wait for the hosts, and for a leader.")
@format_option
def up(
    name: str,
    quorums: str | None,
    etcd: EtcdSettings | None,
    no_etcd: bool,
    archive: str | None,
    archive_max_lag: float | None,
    archive_moved: bool,
    form: Format,
    **asked: Any,  # the other options are arguments of `start`
) -> None:
    """Create a cluster, or resume it from its data.

    An existing cluster keeps every setting that is not given here. A new one uses the defaults in
    brackets.

    If Ray is not running on this host, this command starts it, and it runs until `raycons down`.
    """
    import raycons
    from raycons.features.api.lifecycle import prepare_start

    if etcd is not None and no_etcd:
        raise click.UsageError("--etcd and --no-etcd contradict each other")
    configure_ray()
    if quorums:
        asked["quorums"] = parse_quorums(quorums, asked["replicas"], asked["roles"])
    asked["etcd"] = False if no_etcd else etcd
    asked["archive"] = _archive_settings(archive, archive_max_lag, archive_moved, asked["protocol"])
    with warnings.catch_warnings(action="ignore"):  # the start itself will repeat the warnings
        prepare_start("raycons.start", name, **asked)  # so a wrong option starts no Ray
    with join_or_start_ray(name), raycons.start(name, **asked) as cluster:
        status = cluster.status()
    emit(status, form, lambda: status_table(status))


def _archive_settings(
    url: str | None, max_lag: float | None, moved: bool, protocol: str | None
) -> ArchiveSettings | None:
    """The archive that the options describe. Raises BadArgument."""
    from raycons.features.archive.settings import VARIABLE, ArchiveSettings, check_archive

    url = os.environ.get(VARIABLE) or None if url is None else url
    if url is not None:
        return check_archive(ArchiveSettings(url, max_lag, moved), protocol or "raft")
    if max_lag is not None or moved:
        raise click.UsageError("--archive-max-lag and --archive-moved need --archive")
    return None


@contextlib.contextmanager
def join_or_start_ray(name: str) -> Iterator[None]:
    """Join the running Ray, or start one that outlives this command, unless the block fails.

    Raises ClusterHeld if the cluster runs in the Ray of a program, and so would end with that.
    """
    from raycons.runtime.cluster.ray_connection.connecting import join_ray
    from raycons.runtime.cluster.store_holders import check_not_held

    starts_ray = False
    try:
        join_ray("")
    except ClusterNotFound:
        check_not_held(name)
        note("Ray is not running: starting it on this host")
        local_ray.start()
        os.environ.pop("RAY_ADDRESS", None)  # "local" would start another Ray, for this process
        starts_ray = True
    try:
        yield
    except BaseException:
        if starts_ray and _end_unused_ray(beside=name):
            note("also stopped the Ray instance that was started for the cluster")
        raise


@click.command()
@name_option
@click.option("--destroy", is_flag=True, help="Also delete the data on all hosts.")
@click.option("--path", type=click.Path(), help="The data root, if it is not the default.")
@click.option(
    "--archive", metavar="URL", help="With --destroy: the archive, if the disks are gone."
)
@click.option("--yes", is_flag=True, help="Do not ask before deleting data.")
@click.option(
    ABANDON_OPTION,
    "abandons",
    is_flag=True,
    help="Delete the data even if databases are waiting for transaction decisions.",
)
@timeout_option(600.0)
@format_option
def down(
    name: str,
    destroy: bool,
    path: str | None,
    archive: str | None,
    yes: bool,
    abandons: bool,
    timeout: float,
    form: Format,
) -> None:
    """Stop a cluster and keep its data, so that `up` can resume it.

    If `up` started Ray and no other cluster needs it, this also stops Ray.
    """
    import raycons
    from raycons.runtime.cluster.lost_quorum import DataLostWarning

    if destroy and not yes:
        _confirm(name)
    configure_ray()
    if destroy and not abandons:
        check_no_open_transactions(name, asks=not yes)
    data = "its data is deleted" if destroy else "its data is kept"
    try:
        with warnings.catch_warnings(action="error", category=DataLostWarning):
            raycons.stop(name, destroy=destroy, path=path, archive=archive, timeout=timeout)
    except DataLostWarning as lost:  # the last thing that a stop does
        note(str(lost))
        data = "but it has lost data"
    except ClusterNotFound, ArchiveError:
        if _end_unused_ray():
            note("no clusters are left: stopped the Ray instance that `raycons up` started")
        raise
    stops_ray = _end_unused_ray()
    done = {"name": name, "destroyed": destroy, "ray_stopped": stops_ray}
    ending = "; also stopped the Ray instance that `raycons up` started" if stops_ray else ""
    emit(done, form, f"{name} is stopped, {data}{ending}")


def _confirm(name: str) -> None:
    """Ask before data is deleted; end the command unless the answer is yes."""
    try:
        agreed = click.confirm(f"Delete all data of cluster {name!r}?", err=True)
    except click.Abort:
        if sys.stdin is not None and sys.stdin.isatty():
            raise
        click.echo(err=True)
        raise click.UsageError(
            "--destroy needs confirmation, but there is no terminal: add --yes"
        ) from None
    if not agreed:
        note("nothing was stopped or removed")
        raise click.exceptions.Exit(1)


def _end_unused_ray(beside: str | None = None) -> bool:
    """End the Ray that `up` started, if this process uses it and no cluster but `beside` does.

    Returns whether Ray was ended.
    """
    import ray

    from raycons.runtime.cluster.naming import running_clusters

    record = read_ray_record()
    if record is None or not ray.is_initialized():
        return False
    if str(ray.get_runtime_context().gcs_address) != record.address:
        return False
    if any(cluster != beside for cluster in running_clusters()):
        return False
    if beside is not None:
        _clean_up_failed_start(beside)
    ray.shutdown()
    local_ray.stop(record)
    return True


def _clean_up_failed_start(name: str) -> None:
    """End the remains of a failed start: Ray waits 20 s and more for actors before it ends."""
    import raycons

    with contextlib.suppress(RayconsError):
        raycons.stop(name)


@click.command()
@running_option
@click.option(
    "--archive",
    metavar="URL",
    help="Show this archive instead. This is read-only and does not need Ray.",
)
@click.option("--watch", is_flag=True, help="Repeat until interrupted.")
@click.option(
    "--verify",
    is_flag=True,
    help="Have each member read its data, and compare their states. Exits with 1 on damage, a "
    "disagreement or an unfinished check. The default timeout is then an hour.",
)
@timeout_option(10.0)
@format_option
def status(
    name: str | None, archive: str | None, watch: bool, verify: bool, timeout: float, form: Format
) -> int:
    """Show every replica's role, term, log and lag.

    For a stopped cluster, show where its data is. For an archive, show its owner, its size and the
    progress of its jobs.
    """
    if verify:
        if watch or archive is not None:
            raise click.UsageError("--verify cannot be combined with --watch or --archive")
        return _verify(name, form, timeout)
    if archive is not None:
        return show_archive(archive, name, form, timeout, watch=watch)
    with connected_read_only(name) as cluster:
        now = cluster.status(timeout=timeout)
        if not watch:
            emit(now, form, lambda: status_table(now))
        elif form == "json":
            while True:
                emit(now, form, "")
                time.sleep(WATCH_S)
                now = cluster.status(timeout=timeout)
        else:
            with Live(status_table(now), console=stdout, auto_refresh=False) as live:
                while True:
                    time.sleep(WATCH_S)
                    live.update(status_table(cluster.status(timeout=timeout)), refresh=True)
    return 0


@click.command()
@timeout_option(600.0)
@format_option
def clusters(timeout: float, form: Format) -> None:
    """List running and stopped clusters.

    Searches all hosts of the Ray cluster, or only this host if Ray is not running.
    """
    import raycons

    configure_ray()
    found = raycons.clusters(timeout=timeout)
    emit(found, form, lambda: _clusters_table(found) if found else "there are no clusters")


def _clusters_table(found: Sequence[ClusterSummary]) -> Table:
    from raycons.runtime.cluster.store_holders import format_time

    table = Table(box=box.SIMPLE_HEAD, padding=(0, 1, 0, 0), pad_edge=False, show_edge=False)
    for column in ("name", "state", "replicas", "size", "since", "data"):
        table.add_column(column, overflow="fold")
    for each in found:
        table.add_row(
            Text(each.name),
            Text(each.state, style="green" if each.state == "running" else ""),
            str(each.replicas),
            format_bytes(each.size_bytes),
            format_time(each.since) if each.since is not None else "",
            Text("\n".join(each.places) or each.holder),
        )
    return table


def status_table(status: ClusterStatus) -> Group:
    """A cluster's status for a terminal."""
    from raycons.consensus.paxos.multipaxos.ballots import ballot_text
    from raycons.runtime.cluster.status import format_machines, term_or_ballot

    losses = "no quorum"
    if status.tolerates >= 0:
        losses = f"survives the loss of {format_machines(status.tolerates_machines)}"
    quorums = "" if status.quorums == "majority" else f"quorums {status.quorums}, "
    leader = f"replica {status.leader}" if status.leader else "none"
    head = Text.assemble(
        (status.name, "bold"),
        f": leader {leader}, {term_or_ballot(status)}, commit {status.commit:,}; {losses}\n"
        f"protocol {status.protocol}, {quorums}storage {status.storage}, "
        f"transport {status.transport}, reads {status.reads}",
    )
    table = Table(box=box.SIMPLE_HEAD, padding=0, pad_edge=False, show_edge=False)
    for column in ("id", "state", "role"):
        table.add_column(column, no_wrap=True)
    for column in ("ballot" if status.ballot else "term", "applied", "lag", "log", "store", "pid"):
        table.add_column(column, justify="right", no_wrap=True)
    table.add_column("address", no_wrap=True)
    for one in status.replicas:
        table.add_row(
            str(one.id),
            Text(one.state),
            Text(one.role, style="green" if one.id == status.leader else ""),
            ballot_text(one.term) if one.ballot else f"{one.term:,}",
            f"{one.applied:,}",
            f"{one.lag:,}",
            f"{one.log_entries:,}",
            format_bytes(one.store_bytes),
            str(one.pid),
            Text(one.address),
        )
    reasons = [Text(f"replica {one.id}: {one.reason}") for one in status.replicas if one.reason]
    etcd = [Text(f"etcd's protocol: {','.join(status.etcd)}")] if status.etcd else []
    archive = [_archive_line(status.archive)] if status.archive else []
    return Group(
        head, table, *_object_lines(status), *archive, *etcd, *reasons, *map(Text, status.notes)
    )


def _object_lines(status: ClusterStatus) -> list[Text]:
    copies = [one.state_machine for one in status.replicas if one.state_machine]
    copy = max(copies, key=lambda each: each.last_call, default=None)
    if copy is None or not copy.name:
        return []
    line = f"state machine {copy.name}: version {copy.version}"
    return [Text(f"{line}, snapshot of {format_bytes(copy.snapshot_bytes)}")]


def _archive_line(archive: ArchiveStatus) -> Text:
    state = f"{archive.lag_s:.1f} s behind" if archive.state == "serving" else archive.state
    line = f"archive {archive.url}: run {archive.run}, {state}"
    if archive.trouble and archive.state == "serving":
        line += f" (writes stop at {archive.max_lag_s:g} s)"
    return Text(f"{line}: {archive.trouble}", style="red") if archive.trouble else Text(line)


def _verify(name: str | None, form: Format, timeout: float) -> int:
    """Check the cluster's data, and print the result below its status; returns the exit code."""
    from raycons.runtime.client.background import background
    from raycons.runtime.cluster.integrity_check import check_integrity

    if click.get_current_context().get_parameter_source("timeout") is ParameterSource.DEFAULT:
        timeout = VERIFY_TIMEOUT_S
    check_seconds("timeout", timeout)
    with connected(name) as cluster:
        status = cluster.status(timeout=CONNECT_TIMEOUT_S)
        report = background().run(check_integrity(status, timeout))
    emit(
        {**status.to_dict(), "verify": report},
        form,
        lambda: Group(status_table(status), Text(), _integrity_table(report)),
    )
    return 0 if report.ok else 1


def _integrity_table(report: IntegrityReport) -> Group:
    table = Table(box=box.SIMPLE_HEAD, padding=(0, 1, 0, 0), pad_edge=False, show_edge=False)
    for column in ("id", "store", "comparison", "digest"):
        table.add_column(column, no_wrap=True)
    for one in report.members:
        table.add_row(
            str(one.id),
            Text(one.store, style="red" if one.id in report.damaged else ""),
            Text(one.comparison, style="red" if one.comparison == "disagrees" else ""),
            one.digest[:16],
        )
    read = sum(one.store in ("intact", "damaged") for one in report.members)
    compared = sum(one.comparison != "not compared" for one in report.members)
    states = "no states" if report.index is None else f"{compared} at index {report.index:,}"
    head = f"verify: read {read} of {len(report.members)} stores, and compared {states}"
    reasons = [f"replica {one.id}: {one.reason}" for one in report.members if one.reason]
    folders = [
        f"replica {one.id} has its store in {one.folder} on {one.hostname}"
        for one in report.members
        if one.folder and (one.id in report.damaged or one.comparison == "disagrees")
    ]
    advice = report.advice or ("Found no damage and no disagreement.",)
    return Group(Text(head), table, *map(Text, (*reasons, *folders, *advice)))
