"""`raycons batch`: parallel maps."""

from __future__ import annotations

import reprlib
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click
import msgspec
from rich.console import Group, RenderableType
from rich.table import Table

from raycons.cli.output import Format, Text, emit, format_option
from raycons.cli.session import connected, running_option
from raycons.errors import BadArgument
from raycons.formatting import printable

if TYPE_CHECKING:
    from raycons.api.blocking import Cluster
    from raycons.batches.blocking import Batch


class BatchJson(msgspec.Struct, frozen=True):
    """A batch and its progress, for JSON."""

    name: str
    state: str  # running, reading (its inputs, while it runs), waiting, cancelled or finished
    done: int
    failed: int
    total: int
    per_second: float
    left_s: float | None
    trouble: str  # why it is waiting
    straggler: str


class FailedUnitJson(msgspec.Struct, frozen=True):
    """A failed unit, for JSON."""

    number: int
    input: str  # shortened
    error: str
    traceback: str


class Running(msgspec.Struct, frozen=True):
    """A unit that runs, for JSON."""

    number: int
    input: str  # shortened
    attempt: int
    age_s: float
    host: str
    pid: int
    is_straggler: bool


class ChangeResult(msgspec.Struct, frozen=True, omit_defaults=True):
    """What was done to a batch, for JSON."""

    name: str
    cancelled: bool = False
    deleted: bool = False
    retried: int | None = None  # units


@click.command(name="batch")
@click.argument("batch_name", metavar="[BATCH]", required=False)
@click.option("--watch", is_flag=True, help="Show a progress bar until its end.")
@click.option("--running", is_flag=True, help="List the units that run now, the oldest first.")
@click.option("--failed", is_flag=True, help="List its failed units with their errors.")
@click.option("--retry", is_flag=True, help="Run its failed units again, and go on after --cancel.")
@click.option("--cancel", is_flag=True, help="Run no more units; the results stay.")
@click.option("--delete", is_flag=True, help="Delete it with its results.")
@running_option
@format_option
def command(batch_name: str | None, name: str | None, form: Format, **flags: bool) -> int:
    """List the batches that `cluster.map` has started, or show or change BATCH.

    With --watch, the exit code is 1 if a unit has failed, or the batch was cancelled. Ctrl-C ends
    only the command, not the batch.
    """
    chosen = [flag for flag, is_set in flags.items() if is_set]
    if len(chosen) > 1:
        raise click.UsageError(f"give either --{chosen[0]} or --{chosen[1]}")
    if chosen and batch_name is None:
        raise click.UsageError(f"--{chosen[0]} needs the name of a batch; `raycons batch` has them")
    with connected(name) as cluster:
        if batch_name is None:
            found = _list_batches(cluster)
            emit(found, form, lambda: _table(found))
            return 0
        return _run_action(cluster.batch(batch_name), chosen[0] if chosen else "", form)


def _run_action(batch: Batch[Any], action: str, form: Format) -> int:
    named = f"batch {batch.name!r}"
    match action:
        case "failed":
            failures = _failures(batch)
            emit(failures, form, lambda: _failure_list(failures))
        case "running":
            units = _running(batch)
            emit(units, form, lambda: _running_list(units))
        case "retry":
            count = batch.retry()
            changed = ChangeResult(batch.name, retried=count)
            emit(changed, form, lambda: f"{named} goes on; failed units to run again: {count:,}")
        case "cancel":
            batch.cancel()
            emit(ChangeResult(batch.name, cancelled=True), form, lambda: f"{named} was cancelled")
        case "delete":
            batch.delete()
            emit(ChangeResult(batch.name, deleted=True), form, lambda: f"{named} was deleted")
        case _:
            has_failed = action == "watch" and batch.watch().failed > 0
            shown = _to_json(batch)
            emit(shown, form, lambda: _table([shown]))
            return int(has_failed)
    return 0


def _list_batches(cluster: Cluster) -> list[BatchJson]:
    found = []
    for batch in cluster.batches():
        with suppress(BadArgument):  # it was deleted meanwhile
            found.append(_to_json(batch))
    return found


def _to_json(batch: Batch[Any]) -> BatchJson:
    progress = batch.progress()
    state = "waiting" if progress.trouble else "reading" if progress.reading else "running"
    return BatchJson(
        batch.name,
        "finished" if progress.finished else "cancelled" if progress.cancelled else state,
        progress.done,
        progress.failed,
        progress.total,
        progress.per_second,
        progress.left_s,
        progress.trouble,
        progress.straggler,
    )


def _table(found: Sequence[BatchJson]) -> RenderableType:
    from raycons.batches.bar import format_rate
    from raycons.batches.progress import format_duration

    if not found:
        return "there are no batches: cluster.map(name, function, inputs) starts one"
    table = Table()
    for column in ("batch", "state"):
        table.add_column(column, overflow="fold")
    for column in ("done", "failed", "total", "rate", "left"):
        table.add_column(column, justify="right")
    for each in found:
        table.add_row(
            printable(each.name),
            each.state,
            *(f"{count:,}" for count in (each.done, each.failed, each.total)),
            format_rate(each.per_second) if each.per_second else "",
            format_duration(each.left_s) if each.left_s else "",
        )
    waiting = [f"{printable(each.name)} waits: {each.trouble}" for each in found if each.trouble]
    slow = [f"{printable(each.name)}: {each.straggler}" for each in found if each.straggler]
    return Group(table, *waiting, *slow)


def _failures(batch: Batch[Any]) -> list[FailedUnitJson]:
    from raycons.batches.storage.outcomes import describe_failure
    from raycons.shards.blocking import FileBatch

    if isinstance(batch, FileBatch):
        return [
            FailedUnitJson(row.number or 0, row.file, row.error, row.traceback)
            for row in batch.failed()
        ]
    return [
        FailedUnitJson(each.number, _shortened(each.input), *describe_failure(each.error))
        for each in batch.failed()
    ]


def _shortened(value: object) -> str:
    short = reprlib.Repr()
    short.maxstring = short.maxother = 200
    return short.repr(value)


def _running(batch: Batch[Any]) -> list[Running]:
    return [Running(*each._replace(input=_shortened(each.input))) for each in batch.running()]


def _running_list(units: Sequence[Running]) -> RenderableType:
    from raycons.batches.progress import format_duration

    if not units:
        return "no unit runs"
    table = Table()
    table.add_column("unit", justify="right")
    table.add_column("input", overflow="fold")
    for column in ("attempt", "age"):
        table.add_column(column, justify="right")
    table.add_column("host", overflow="fold")
    table.add_column("process", justify="right")
    for each in units:
        age = format_duration(each.age_s) + " (straggler)" * each.is_straggler
        table.add_row(
            str(each.number), each.input, str(each.attempt), age, each.host, str(each.pid)
        )
    return table


def _failure_list(failures: Sequence[FailedUnitJson]) -> RenderableType:
    """All errors, and the traceback of the first one."""
    if not failures:
        return "no unit has failed"
    table = Table()
    table.add_column("unit", justify="right")
    for column in ("input", "error"):
        table.add_column(column, overflow="fold")
    for each in failures:
        table.add_row(str(each.number), each.input, each.error)
    heading = Text(f"unit {failures[0].number} (--format json has all tracebacks):", "bold")
    return Group(table, heading, failures[0].traceback.rstrip())
