"""`raycons status --archive URL`, which needs no Ray."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING

from rich.console import Group, RenderableType
from rich.live import Live

from raycons.arguments import check_seconds
from raycons.cli.output import Format, Text, emit, new_table, note, stdout
from raycons.errors import ArchiveError
from raycons.util.formatting import format_bytes, format_job_state, format_span, printable

if TYPE_CHECKING:
    from raycons.features.archive.core.status import StoredStatus

WATCH_S = 5.0  # each look lists the bucket, and the summary changes no more often

_OWNERS = {
    "running": "is running on {host}",
    "stopped": "was stopped on {host}",
    "silent": "ran on {host} and has gone silent: it has either died or cannot reach the archive",
    "dead": "ran on {host} and has died",
    "moved": "has moved to {moved_to}",
    "destroyed": "was destroyed by a program on {host}",
}


def show_archive(url: str, name: str | None, form: Format, timeout_s: float, *, watch: bool) -> int:
    """Print the status; returns the exit code, which is 1 for a damaged archive."""
    now = _read(url, name, timeout_s)
    if not watch:
        emit(now, form, lambda: describe(now, time.time()))
        return int(bool(now.trouble))
    looks = _looks(now, partial(_read, url, name, timeout_s))
    if form == "json":
        for now, failure in looks:
            if failure:
                note(failure)
            else:
                emit(now, form, "")
    else:
        with Live(console=stdout, auto_refresh=False) as live:
            for now, failure in looks:
                warning = [Text(printable(failure), style="red")] if failure else []
                live.update(Group(describe(now, time.time()), *warning), refresh=True)
    return 0


def _looks(
    now: StoredStatus, read: Callable[[], StoredStatus]
) -> Iterator[tuple[StoredStatus, str]]:
    """The latest status, and why there is no later one. A watch outlasts an outage."""
    failure = ""
    while True:
        yield now, failure
        time.sleep(WATCH_S)
        try:
            now, failure = read(), ""
        except ArchiveError as error:
            failure = str(error)


def _read(url: str, name: str | None, timeout_s: float) -> StoredStatus:
    from raycons.features.archive.core.status import read_status
    from raycons.features.archive.running.liveness import has_died_here
    from raycons.features.archive.running.tasks import Tasks
    from raycons.features.archive.settings import address
    from raycons.features.archive.stores import reach_bucket

    async def read() -> StoredStatus:
        async with asyncio.timeout(check_seconds("--timeout", timeout_s)) as limit:
            try:
                bucket = await reach_bucket(address(url), is_reader=True)
                return await read_status(bucket, Tasks(), lambda claim: has_died_here(claim.token))
            except asyncio.CancelledError:
                if limit.expired():
                    late = f"the archive {url} could not be read within {timeout_s:g} s"
                    raise ArchiveError.timed_out(f"{late}: increase --timeout") from None
                raise

    status = asyncio.run(read())
    if name not in (None, status.cluster):
        raise ArchiveError(f"the archive {url} belongs to cluster {status.cluster!r}, not {name!r}")
    return status


def describe(status: StoredStatus, now: float) -> Group:
    """The status for a terminal, at the time `now`."""
    owner = _OWNERS[status.owner].format(host=status.hostname, moved_to=status.moved_to)
    if status.owner == "stopped":
        owner += (
            "; the archive has all its writes"
            if status.complete
            else ", before all writes were archived"
        )
    data = f"; data as of {_moment(status.data_at)}" if status.data_at else "; no data"
    age = format_span(max(round(now - status.written_at), 0))
    lines = [
        f"archive {status.url}: {format_bytes(status.size_bytes)} in {status.objects:,} objects",
        f"cluster {status.cluster!r} (run {status.run}) {owner}",
        f"last written {_moment(status.written_at)}, {age} ago{'' if status.trouble else data}",
    ]
    parts: list[RenderableType] = [Text(printable(line)) for line in lines]
    if status.trouble:
        parts.append(Text(printable(status.trouble), style="red"))
    if status.batches:
        parts += _batches(status)
    elif status.batches is not None:
        parts.append(Text("it has no jobs"))
    elif status.data_at:
        parts.append(
            Text(
                "it has no summary of its jobs, because it was written before raycons 0.3.0; run "
                f"`raycons restore {printable(status.url)} --name COPY` to inspect a copy"
            )
        )
    return Group(*parts)


def _batches(status: StoredStatus) -> list[RenderableType]:
    batches = status.batches or ()
    table = new_table("job", "state", ">done", ">failed", ">total")
    for each in batches:
        total = f"{'about ' * each.estimated}{each.total:,}{' rows' * bool(each.output)}"
        name = Text(printable(each.name))
        state = Text(printable(format_job_state(each.state, each.failed)))
        table.add_row(name, state, f"{each.done:,}", f"{each.failed:,}", total)
    notes = [f"{each.name} writes to {each.output}" for each in batches if each.output]
    notes += [f"{each.name} is waiting: {each.trouble}" for each in batches if each.trouble]
    if more := (status.batch_count or 0) - len(batches):
        notes.append(f"and {more:,} more jobs")
    heading = Text(f"jobs as of {_moment(status.batches_at or 0.0)}:")
    return [heading, table, *(Text(printable(each)) for each in notes)]


def _moment(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds).astimezone():%Y-%m-%d %H:%M:%S %Z}"
