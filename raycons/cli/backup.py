"""`raycons backup` and `restore`."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click
from rich.progress import (
    BarColumn,
    DownloadColumn,
    Progress,
    TextColumn,
    TimeElapsedColumn,
    TransferSpeedColumn,
)

from raycons.cli.clusters import join_or_start_ray, status_table
from raycons.cli.output import Format, check_directory, emit, format_option, note, stderr
from raycons.cli.session import configure_ray, connected, running_option, timeout_option
from raycons.util.formatting import format_bytes


@click.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@running_option
@click.option(
    "--from-store",
    "folder",
    metavar="FOLDER",
    type=click.Path(path_type=Path),
    help="Back up the store of one stopped member on this host, without Ray or a quorum.",
)
@format_option
def backup(file: Path, name: str | None, folder: Path | None, form: Format) -> None:
    """Back up a cluster to FILE.

    The backup is a consistent snapshot of the keys, queues, steps and durable actors, without the
    history of the keys. The cluster keeps serving requests.

    If most disks are lost, stop the cluster with `raycons down`, and pass a surviving member's
    folder, DATA_ROOT/NAME/replica-N, to --from-store. Such a backup may lack the latest writes,
    and may contain writes that were never committed. If several stores survive, keep the backup
    with the highest term, and then the highest index.
    """
    check_directory(file)
    log_end = ""
    if folder is None:
        with connected(name) as cluster, _progress_bar("copied") as progress:
            made = cluster.backup(file, progress=progress)
    else:
        from raycons.features.backups.from_store import save_store

        with _progress_bar("copied") as progress:
            made = save_store(folder, file, name, progress)
        log_end = f"; its log ends in term {made.term:,} at index {made.index:,}"
        note(
            "This backup comes from a single member: the latest writes may be missing, and writes "
            "that were never committed may appear. Stop all old members before you restore it."
        )
    size = format_bytes(made.size_bytes)
    words = f"{made.file}: {made.cluster} as of revision {made.revision:,}, {size}{log_end}"
    emit(made, form, words)


@click.command()
@click.argument("file")
@click.option("--name", help="The new cluster's name.  [default: the original name]")
@click.option("--replicas", type=int, help="[default: as in the backup]")
@click.option(
    "--storage", type=click.Choice(["disk", "memory"]), help="[default: as in the backup]"
)
@click.option("--path", type=click.Path(), help="The data root on each host.")
@click.option("--machines", default=1, show_default=True, help="Wait for this many hosts first.")
@timeout_option(60.0, "Seconds to wait for the hosts, and for a leader once the data is loaded.")
@format_option
def restore(file: str, name: str | None, form: Format, **options: Any) -> None:
    """Create a cluster from the backup FILE.

    FILE can also be the URL of an archive. This creates a copy, which needs --name, and does not
    affect the cluster that owns the archive.

    The name must not be in use. If it differs from the original name, jobs and schedules start
    paused. etcd gateways are not restored. If Ray is not running on this host, this command starts
    it, and it runs until `raycons down`.
    """
    import raycons
    from raycons.features.archive.settings import is_archive
    from raycons.features.backups.file import read_header

    configure_ray()
    if is_archive(file) and name is None:
        raise click.UsageError(
            "a copy of an archive needs --name; to resume the original cluster, use `up --archive`"
        )
    original = file if is_archive(file) else read_header(Path(file)).cluster
    name = name or original
    with join_or_start_ray(name), _progress_bar("restored") as progress:
        restored = raycons.restore(file, name, progress=progress, **options)
    with restored as cluster:
        status = cluster.status()
    if name != original:
        stderr.print(f"This is a copy of {original!r}: its jobs and schedules, if any, are paused.")
    emit(status, form, lambda: status_table(status))


@contextlib.contextmanager
def _progress_bar(doing: str) -> Iterator[Callable[[int, int], None]]:
    """A progress bar at the terminal; yields the function that moves it."""
    columns = (
        TextColumn("{task.description}"),
        BarColumn(),
        DownloadColumn(),
        TransferSpeedColumn(),
        TimeElapsedColumn(),
    )
    with Progress(*columns, console=stderr, transient=True) as bars:
        task = bars.add_task(doing, total=None)
        yield lambda done, of: bars.update(task, completed=done, total=of or None)
