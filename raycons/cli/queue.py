"""`raycons queue`: queues, their items and their schedules."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click
import msgspec
from rich.console import Group, RenderableType
from rich.table import Column, Table

from raycons.cli.keyvalue import value_bytes
from raycons.cli.options import choice_option, count_option
from raycons.cli.output import (
    Format,
    emit,
    format_option,
    group_table,
    new_table,
    note,
    retry_lines,
)
from raycons.cli.queue_work import CODECS, as_bytes, encode_text, run_worker
from raycons.cli.session import connected, running_option
from raycons.util.error_groups import ErrorGroup, most_varied
from raycons.util.formatting import printable, shortened
from raycons.util.structs import struct_from

if TYPE_CHECKING:
    from raycons.features.api.blocking import Cluster
    from raycons.features.queues.blocking import Queue

MAX_VALUE_CHARACTERS = 200  # characters of a value in a table

# The options that belong to one action.
_OPTIONS = {
    "--put": ("key", "priority", "after", "expires"),
    "COMMAND": ("attempts", "delay", "at_most", "timeout"),
}


class QueueLengthJson(msgspec.Struct, frozen=True):
    """The length of a queue, for JSON."""

    name: str
    free: int
    delayed: int
    taken: int
    failed: int
    paused: bool = False
    retries: int = 0  # see `QueueStats`
    retry_errors: tuple[ErrorGroup, ...] = ()


class ScheduleJson(msgspec.Struct, frozen=True):
    """A schedule, for JSON."""

    queue: str
    name: str
    when: str | float
    zone: str
    missed: str
    next: str | None
    paused: bool


class Overview(msgspec.Struct, frozen=True):
    """All queues that have items or are paused, and all schedules."""

    queues: list[QueueLengthJson]
    schedules: list[ScheduleJson]


class ItemJson(msgspec.Struct, frozen=True):
    """An item, for JSON."""

    id: int
    state: str
    value: str  # as a COMMAND would get it
    deliveries: int
    error: str
    priority: int | msgspec.UnsetType = msgspec.UNSET
    key: str | msgspec.UnsetType | None = msgspec.UNSET


class _DoubleDashCommand(click.Command):
    """Takes a program only after `--`: a mistaken `raycons queue mail ls` would empty the queue."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        dashed = args[args.index("--") + 1 :] if "--" in args else []
        rest = super().parse_args(ctx, args)
        program = [*(ctx.params.get("program") or ())]
        if program and program != dashed[-len(program) :] and not ctx.resilient_parsing:
            raise click.UsageError(f"to run {program[0]!r} for each item, put -- before it", ctx)
        return rest


@click.command(name="queue", cls=_DoubleDashCommand)
@click.argument("queue_name", metavar="[QUEUE]", required=False)
@click.argument("program", metavar="[-- COMMAND]", nargs=-1, type=click.UNPROCESSED)
@click.option("--failed", is_flag=True, help="List the failed items (dead letters), with errors.")
@click.option("--errors", is_flag=True, help="Count the failed items, grouped by error.")
@click.option("--retry", is_flag=True, help="Return the failed items to the queue.")
@click.option("--discard", is_flag=True, help="Delete the failed items.")
@click.option("--id", "ids", type=int, multiple=True, help="Retry or discard only this item.")
@click.option("--group", help="List, retry or discard only this group from --errors.")
@click.option("--after-id", type=click.IntRange(0), help="List only the items after this one.")
@count_option("--limit", 100, "List at most this many, or 0 for all.", least=0)
@click.option("--unschedule", metavar="SCHEDULE", help="Cancel the schedule with this name.")
@click.option("--pause", is_flag=True, help="Stop delivering items to workers.")
@click.option(
    "--resume",
    metavar="[SCHEDULE]",
    is_flag=False,
    flag_value="",
    help="Resume the queue, or this schedule.",
)
@click.option("--put", metavar="TEXT", help='Add an item; "-" reads it from stdin.')
@click.option("--key", help="With --put: add it only once for this key.")
@click.option("--priority", type=int, help="With --put: higher priorities are delivered first.")
@click.option("--after", type=float, help="With --put: the seconds until it can be taken.")
@click.option("--expires", type=float, help="With --put: the seconds until it expires.")
@click.option("--attempts", type=int, help="Attempts per item, or 0 for no limit. [default: 5]")
@click.option("--delay", type=float, multiple=True, help="Seconds between attempts; repeatable.")
@click.option(
    "--at-most", type=float, help="Stop COMMAND and fail the attempt after this many seconds."
)
@click.option("--timeout", type=float, help="Exit after this many seconds without an item.")
@choice_option("--codec", CODECS, CODECS[0], "The codec that programs use for this queue.")
@running_option
@format_option
def command(
    queue_name: str | None, program: Sequence[str], name: str | None, form: Format, **given: Any
) -> int:
    """List queues and schedules, or inspect, manage or process QUEUE.

    COMMAND runs on one item at a time, and gets the value on stdin: text and bytes unchanged, other
    values as JSON. Its output becomes the item's result. If it exits with a nonzero code, the item
    returns to the queue with the tail of its error output. RAYCONS_ITEM holds the item's ID,
    RAYCONS_DELIVERIES the attempt number, and RAYCONS_TOKEN a fencing token.

    On SIGTERM, COMMAND finishes its current item, and the exit code is 0. A second signal stops
    COMMAND, and the item returns to the queue without using up an attempt.
    """
    action = _action(queue_name, program, given)
    options = {key: given[key] for key in _OPTIONS.get(action, ()) if given[key] not in (None, ())}
    with connected(name) as cluster:
        if queue_name is None:
            overview = _overview(cluster)
            emit(overview, form, lambda: _overview_tables(overview))
        elif program:
            timeout = options.pop("timeout", None)
            queue = cluster.queue(queue_name, "bytes", **options)
            return run_worker(queue, given["codec"], program, timeout)
        elif action == "--errors":
            found = cluster.queue(queue_name, "bytes").error_groups()
            groups = most_varied(found, given["limit"])
            if len(groups) < len(found):
                note(f"{len(groups):,} of {len(found):,} groups; --limit 0 lists all")
            emit(groups, form, lambda: group_table(groups, "item"))
        elif action in ("", "--failed"):
            items = _items(cluster.queue(queue_name, "bytes"), action, given)
            emit(items, form, lambda: _items_table(items))
        else:
            report, words = _change(cluster.queue(queue_name, "bytes"), action, given, options)
            emit({"name": queue_name, **report}, form, words)
            return 1 if any(outcome is False for outcome in report.values()) else 0
    return 0


def _action(queue_name: str | None, program: Sequence[str], given: dict[str, Any]) -> str:
    """The option that says what to do, "COMMAND", or "" for a listing; raises UsageError."""
    flags = "failed", "errors", "retry", "discard", "pause"
    chosen = [f"--{flag}" for flag in flags if given[flag]]
    chosen += [f"--{key}" for key in ("put", "unschedule", "resume") if given[key] is not None]
    chosen += ["COMMAND"] if program else []
    if len(chosen) > 1:
        raise click.UsageError(f"pass either {chosen[0]} or {chosen[1]}")
    if chosen and queue_name is None:
        raise click.UsageError(
            f"{chosen[0]} needs the name of a queue; run `raycons queue` to list them"
        )
    action = chosen[0] if chosen else ""
    for owner, options in _OPTIONS.items():
        for option in options:
            if owner != action and given[option] not in (None, ()):
                raise click.UsageError(f"--{option.replace('_', '-')} needs {owner}")
    if given["ids"] and action not in ("--retry", "--discard"):
        raise click.UsageError("--id needs --retry or --discard")
    if given["group"] is not None and action not in ("--failed", "--retry", "--discard"):
        raise click.UsageError("--group needs --failed, --retry or --discard")
    if given["after_id"] is not None and (queue_name is None or action not in ("", "--failed")):
        raise click.UsageError("--after-id needs a listing of items")
    return action


def _change(
    queue: Queue[bytes], action: str, given: dict[str, Any], options: dict[str, Any]
) -> tuple[dict[str, Any], str]:
    """Change a queue; returns the report for JSON, and in words."""
    if action == "--put":
        id = queue.put(encode_text(value_bytes(given["put"]), given["codec"]), **options).id
        return {"id": id}, str(id)
    if action == "--unschedule":
        schedule = given["unschedule"]
        existed = queue.unschedule(schedule)
        words = "cancelled" if existed else f"queue {queue.name!r} has no schedule {schedule!r}"
        return {"unscheduled": existed}, words
    if action == "--pause":
        return {"paused": True}, "paused" if queue.pause() else "it was already paused"
    if action == "--resume":
        schedule = given["resume"] or None
        paused = queue.resume(schedule)
        problem = f"has no paused schedule {schedule!r}" if schedule else "is not paused"
        return {"resumed": paused}, "resumed" if paused else f"queue {queue.name!r} {problem}"
    verb, settle = ("retried", queue.retry) if action == "--retry" else ("discarded", queue.discard)
    number = settle(given["ids"] or None, group=given["group"])
    return {verb: number}, f"{verb} {number:,} items"


def _overview(cluster: Cluster) -> Overview:
    from raycons.runtime.state_machines.kv.stats.messages import MAX_ROWS

    retries: dict[str, tuple[int, tuple[ErrorGroup, ...]]] = {}
    lengths = cluster.queues()
    start: str | None = ""
    last = max((q.name for q in lengths), default="")  # others may keep creating queues
    while start is not None and start <= last:
        page = cluster.queue_stats(start, MAX_ROWS)
        retries |= {each.name: (each.retries, each.retry_errors) for each in page.queues}
        start = page.next
    queues = [
        QueueLengthJson(
            *(q.name, q.free, q.delayed, q.taken, q.failed, q.paused),
            *retries.get(q.name, (0, ())),
        )
        for q in lengths
    ]
    planned = [
        struct_from(ScheduleJson, each, next=each.next.isoformat() if each.next else None)
        for each in cluster.schedules()
    ]
    return Overview(queues, planned)


def _overview_tables(overview: Overview) -> RenderableType:
    caption = f"{len(overview.queues):,} queues with items"
    queues = new_table("queue", ">free", ">delayed", ">taken", ">failed", caption=caption)
    for name, *numbers, _, paused, _, _ in map(msgspec.structs.astuple, overview.queues):
        label = printable(name) + (" (paused)" if paused else "")
        queues.add_row(label, *(f"{number:,}" for number in numbers))
    schedules = new_table("queue", "schedule", "every", "zone", "missed", "next tick")
    for each in overview.schedules:
        when = each.when if isinstance(each.when, str) else f"{each.when:g} s"
        next_tick = "paused" if each.paused else each.next or "-"
        names = printable(each.queue), printable(each.name)
        schedules.add_row(*names, when, each.zone, each.missed, next_tick)
    retries = [line for q in overview.queues for line in retry_lines(q.name, q.retry_errors)]
    return Group(queues, *retries, *([schedules] if overview.schedules else []))


def _items(queue: Queue[bytes], action: str, given: dict[str, Any]) -> list[ItemJson]:
    def text(value: bytes) -> str:
        try:
            return as_bytes(value, given["codec"]).decode("utf-8", "backslashreplace")
        except ValueError as error:
            return f"<{len(value):,} bytes: {error}>"

    after = given["after_id"] or 0
    if action == "--failed":
        failed = queue.failed(given["limit"], after=after, group=given["group"])
        return [ItemJson(i.id, "aside", text(i.value), i.deliveries, i.error) for i in failed]
    return [
        ItemJson(i.id, i.state, text(i.value), i.deliveries, i.error, i.priority, i.key)
        for i in queue.items(given["limit"], after=after)
    ]


def _items_table(items: Sequence[ItemJson]) -> Table:
    id = Column("id", justify="right", no_wrap=True)
    headers = id, "state", "priority", "key", "returns", "value", "last error"
    table = new_table(*headers, caption=f"{len(items):,} items, oldest first")
    for item in items:
        table.add_row(
            str(item.id),
            "failed" if item.state == "aside" else item.state,
            str(item.priority or ""),
            printable(item.key or ""),
            str(item.deliveries or ""),
            printable(shortened(item.value, MAX_VALUE_CHARACTERS)),
            item.error,
        )
    return table
