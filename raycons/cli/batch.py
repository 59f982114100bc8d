"""`raycons job`: parallel maps."""

from __future__ import annotations

import os
import reprlib
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

import click
import msgspec
from rich.console import Group, RenderableType

from raycons.cli.output import (
    Format,
    Text,
    emit,
    format_option,
    group_table,
    new_table,
    note,
    retry_lines,
)
from raycons.cli.session import connected, running_option
from raycons.errors import BadArgument, OutputUnreachable
from raycons.util.error_groups import ErrorGroup
from raycons.util.formatting import counted, format_job_state, printable
from raycons.util.structs import struct_from

if TYPE_CHECKING:
    from raycons.features.api.blocking import Cluster
    from raycons.features.jobs.map_batches.blocking import FileJob
    from raycons.features.jobs.map_batches.core.format import FailedRow
    from raycons.features.jobs.maps.blocking import Job
    from raycons.features.jobs.maps.running_units import RunningUnit


class BatchJson(msgspec.Struct, frozen=True):
    """A batch and its progress, for JSON."""

    name: str
    # running, reading (its inputs, while it runs), finishing (its output), waiting, cancelled or
    # finished
    state: str
    done: int
    failed: int
    total: int
    per_second: float
    left_s: float | None
    trouble: str  # why it is waiting
    straggler: str
    output: str = ""  # of a job over files, whose counts and rate are of input rows
    estimated: bool = False  # whether `total` is a guess
    retries: int = 0  # see `Progress`
    retry_errors: tuple[ErrorGroup, ...] = ()


class FailedUnitJson(msgspec.Struct, frozen=True):
    """A failed unit, for JSON."""

    number: int
    input: str  # shortened
    error: str
    traceback: str


class _Choice(NamedTuple):
    """The options that choose some of the failures."""

    group: str | None
    unit: tuple[int, ...]
    limit: int | None
    after: str | None


_ACTIONS = {  # to which each of them belongs
    "group": ("failed", "retry"),
    "unit": ("retry",),
    "limit": ("failed", "errors"),
    "after": ("failed",),
}


@click.command(name="job")
@click.argument("batch_name", metavar="[JOB]", required=False)
@click.option("--watch", is_flag=True, help="Show a progress bar until the job finishes.")
@click.option("--running", is_flag=True, help="List the running units, oldest first.")
@click.option("--failed", is_flag=True, help="List the failed units or rows and their errors.")
@click.option("--errors", is_flag=True, help="Count the failures, grouped by error.")
@click.option("--retry", is_flag=True, help="Retry the failures, or resume after --cancel.")
@click.option("--group", help="List or retry only this group from --errors.")
@click.option("--unit", type=int, multiple=True, help="Retry only this unit; repeatable.")
@click.option("--limit", type=click.IntRange(0), help="List at most this many failures or groups.")
@click.option("--after", metavar="UNIT", help="List the failures after this unit, or FILE:NUMBER.")
@click.option("--cancel", is_flag=True, help="Stop the job and keep its results.")
@click.option(
    "--delete", is_flag=True, help="Delete the job and its results, but not output files."
)
@click.option(
    "--export",
    metavar="FILE",
    help="Write the inputs and results to a .parquet, .jsonl or .csv file, locally or in a "
    "bucket. With --watch, wait for the job to finish first.",
)
@running_option
@format_option
def command(
    batch_name: str | None, name: str | None, form: Format, export: str | None, **flags: Any
) -> int:
    """List jobs, or inspect and manage JOB.

    Jobs are started by `map` and `map_batches`. A job over files reports its progress in input
    rows. With --watch, the exit code is 1 if any unit or row failed, or if the job was cancelled.
    Ctrl-C stops only this command; the job keeps running.
    """
    choice = _Choice(*map(flags.pop, _Choice._fields))
    for option, actions in _ACTIONS.items():
        if getattr(choice, option) not in (None, ()) and not any(map(flags.get, actions)):
            raise click.UsageError(f"--{option} needs --{' or --'.join(actions)}")
    chosen = [flag for flag, is_set in flags.items() if is_set]
    if len(chosen) > 1:
        raise click.UsageError(f"pass either --{chosen[0]} or --{chosen[1]}")
    if chosen and batch_name is None:
        raise click.UsageError(
            f"--{chosen[0]} needs the name of a job; run `raycons job` to list them"
        )
    if export is not None:
        if batch_name is None or chosen not in ([], ["watch"]):
            raise click.UsageError(
                "--export needs the name of a job, and can be combined only with --watch"
            )
        return _export(name, batch_name, export, form, watch=bool(chosen))
    with connected(name) as cluster:
        if batch_name is None:
            found = _list_batches(cluster)
            emit(found, form, lambda: _table(found))
            return 0
        batch = cluster.job(batch_name, errors="return")
        return _run_action(batch, chosen[0] if chosen else "", choice, form)


def _run_action(batch: Job[Any], action: str, choice: _Choice, form: Format) -> int:
    from raycons.features.jobs.map_batches.blocking import FileJob

    named, noun, kept = f"job {batch.name!r}", "units", ""
    if isinstance(batch, FileJob):
        noun, kept = "rows", f"; its files remain in {printable(batch.output)}"
    match action:
        case "failed" if isinstance(batch, FileJob):
            rows = _failed_rows(batch, choice)
            emit([row._asdict() for row in rows], form, lambda: _failed_row_list(rows))
        case "failed":
            failures = _failures(batch, choice)
            emit(failures, form, lambda: _failure_list(failures))
        case "errors":
            groups = batch.error_groups(choice.limit or 0)
            emit(groups, form, lambda: group_table(groups, noun.removesuffix("s")))
        case "running":
            units = _running(batch)
            emit([unit._asdict() for unit in units], form, lambda: _running_list(units))
        case "retry":
            count = batch.retry(choice.unit or None, group=choice.group)
            words = f"{named} resumed; failed {noun} to retry: {count:,}"
            if not count and (choice.group or choice.unit):
                words = f"{named} has no such failed {noun}"
            emit({"name": batch.name, "retried": count}, form, words)
        case "cancel":
            batch.cancel()
            emit({"name": batch.name, "cancelled": True}, form, f"{named} was cancelled")
        case "delete":
            batch.delete()
            emit({"name": batch.name, "deleted": True}, form, f"{named} was deleted{kept}")
        case _:
            has_failed = action == "watch" and batch.watch().failed > 0
            shown = _to_json(batch)
            emit(shown, form, lambda: _table([shown]))
            return int(has_failed)
    return 0


def _list_batches(cluster: Cluster) -> list[BatchJson]:
    found = []
    for batch in cluster.jobs():
        with suppress(BadArgument):  # it was deleted meanwhile
            found.append(_to_json(batch))
    return found


def _to_json(batch: Job[Any]) -> BatchJson:
    progress = batch.progress()
    state = "reading" if progress.reading else "finishing" if progress.finishing else "running"
    state = "waiting" if progress.trouble else state
    state = "finished" if progress.finished else "cancelled" if progress.cancelled else state
    return struct_from(BatchJson, progress, name=batch.name, state=state)


def _table(found: Sequence[BatchJson]) -> RenderableType:
    from raycons.features.jobs.maps.bar import format_rate
    from raycons.features.jobs.maps.progress import format_duration

    if not found:
        return "there are no jobs: start one with cluster.map(name, function, inputs)"
    table = new_table("job", "state", ">done", ">failed", ">total", ">rate", ">left")
    for each in found:
        table.add_row(
            printable(each.name),
            format_job_state(each.state, each.failed),
            *(f"{count:,}" for count in (each.done, each.failed)),
            f"{'about ' * each.estimated}{each.total:,}{' rows' * bool(each.output)}",
            format_rate(each.per_second) if each.per_second else "",
            format_duration(each.left_s) if each.left_s else "",
        )
    waiting = [
        f"{printable(each.name)} is waiting: {each.trouble}" for each in found if each.trouble
    ]
    slow = [f"{printable(each.name)}: {each.straggler}" for each in found if each.straggler]
    outputs = [printable(f"{each.name} writes to {each.output}") for each in found if each.output]
    retries = [line for each in found for line in retry_lines(each.name, each.retry_errors)]
    return Group(table, *outputs, *waiting, *slow, *retries)


def _failures(batch: Job[Any], choice: _Choice) -> list[FailedUnitJson]:
    from raycons.features.jobs.maps.storage.outcomes import describe_failure

    if choice.after is not None and not choice.after.isdecimal():
        raise click.UsageError("--after needs the number of a unit")
    after = None if choice.after is None else int(choice.after)
    return [
        FailedUnitJson(each.number, _shortened(each.input), *describe_failure(each.error))
        for each in batch.failed(choice.limit or 0, after=after, group=choice.group)
    ]


def _failed_rows(job: FileJob, choice: _Choice) -> list[FailedRow]:
    failed = job.progress().failed
    rows = [*job.failed(group=choice.group)]
    if failed and not rows and not choice.group:
        raise OutputUnreachable(
            f"job {job.name!r} has failed rows ({failed:,}), but this host finds none in "
            f"{job.output}: run the command where that output is visible. While a job is running, "
            "failed rows can take a few seconds to appear"
        )
    if choice.after is not None:
        names = [
            each.file if each.number is None else f"{each.file}:{each.number}" for each in rows
        ]
        if choice.after not in names:
            raise click.UsageError("--after needs a row of this listing, as FILE:NUMBER")
        rows = rows[names.index(choice.after) + 1 :]
    return rows[: choice.limit or None]


def _failed_row_list(rows: Sequence[FailedRow]) -> RenderableType:
    """All errors, and the traceback of the first one."""
    if not rows:
        return "no rows have failed"
    table = new_table("file", ">number", "error")
    for each in rows:
        number = "" if each.number is None else str(each.number)
        table.add_row(printable(each.file), number, each.error)
    heading = Text("first failure (use --format json for the other tracebacks):", "bold")
    return Group(table, heading, rows[0].traceback.rstrip()) if rows[0].traceback else table


def _shortened(value: object) -> str:
    return reprlib.Repr(maxstring=200, maxother=200).repr(value)


def _running(batch: Job[Any]) -> list[RunningUnit]:
    from raycons.features.jobs.input_files.tables.shards import describe_shard
    from raycons.features.jobs.map_batches.blocking import FileJob

    def describe(given: Any) -> str:
        if not isinstance(batch, FileJob) or not hasattr(given, "shard"):  # it needs pyarrow
            return _shortened(given)
        file, number, total, _ = given.shard
        return printable(describe_shard(file.path, number, total))

    return [each._replace(input=describe(each.input)) for each in batch.running()]


def _running_list(units: Sequence[RunningUnit]) -> RenderableType:
    from raycons.features.jobs.maps.progress import format_duration

    if not units:
        return "no units are running"
    table = new_table(">unit", "input", ">attempt", ">age", "host", ">process")
    for number, given, attempt, age_s, host, pid, is_straggler in units:
        age = format_duration(age_s) + " (straggler)" * is_straggler
        table.add_row(str(number), given, str(attempt), age, host, str(pid))
    return table


def _failure_list(failures: Sequence[FailedUnitJson]) -> RenderableType:
    """All errors, and the traceback of the first one."""
    if not failures:
        return "no units have failed"
    table = new_table(">unit", "input", "error")
    for each in failures:
        table.add_row(str(each.number), each.input, each.error)
    heading = Text(f"unit {failures[0].number} (use --format json for all tracebacks):", "bold")
    return Group(table, heading, failures[0].traceback.rstrip())


def _export(cluster: str | None, name: str, file: str, form: Format, *, watch: bool) -> int:
    """Write the units that have ended; returns the exit code."""
    from raycons.features.jobs.maps.tables.destinations import Destination
    from raycons.features.jobs.maps.tables.methods import export_file

    Destination(file)  # so a wrong suffix shows without a cluster
    with connected(cluster) as found:
        batch = found.job(name, errors="return")
        destination = export_file(file, batch._spec)
        if watch:
            destination.scratch().close()  # so a wrong path shows before the wait
            batch.watch()
        sys.path.append(os.getcwd())  # the results may be of the program's own classes
        of_files = batch.progress() if batch._spec.output else None
        counts = batch._export(destination, watch, None)
    pending = counts.total - counts.rows
    if of_files is not None:  # whose function may return any number of rows
        counts = counts._replace(failed=of_files.failed, total=of_files.total)
    words = f"wrote {counted(counts.rows, 'row')} to {printable(destination.url)}"
    if counts.failed:
        words += f"; failed: {counts.failed:,}"
    if pending > 0:
        words += f"; unfinished and omitted: {pending:,} (add --watch to wait for them)"
    emit({"name": name, "file": destination.url, **counts._asdict()}, form, words)
    if of_files is not None and not of_files.finished:
        note("the job has not finished, so the file may lack rows. Add --watch to wait for them")
    if counts.unreadable:
        note(
            f"rows whose input or result cannot be unpickled here: {counts.unreadable:,}. Run the "
            "command in the program's folder and environment; the file contains the errors"
        )
    return int(bool(counts.unreadable or (watch and counts.failed)))
