"""`raycons kv` and `watch`: one operation on the store of a running cluster, or its changes."""

from __future__ import annotations

import base64
import sys
from typing import TYPE_CHECKING, Any

import click
import msgspec
from rich.table import Table

from raycons.cli.hints import AliasGroup, TextCommand
from raycons.cli.output import Format, emit, format_option, json_line, new_table, note
from raycons.cli.session import connected, running_option, timeout_option
from raycons.util.formatting import printable, printable_lines

if TYPE_CHECKING:
    from raycons.features.kv.blocking import Kv
    from raycons.features.kv.entries import Entry
    from raycons.features.kv.watch import Change


def argument_bytes(text: str) -> bytes:
    """The bytes of an argument as typed; Python marks invalid UTF-8 with surrogates."""
    return text.encode("utf-8", "surrogateescape")


key_argument = click.argument("key")
stale_option = click.option(
    "--stale",
    is_flag=True,
    help="Read from one member, which may be stale; prints the maximum age.",
)

# For a stale read: how long ago the member last heard from a leader, in seconds.
Lag = float | msgspec.UnsetType


class EntryJson(msgspec.Struct, frozen=True, omit_defaults=True):
    """A key for JSON, which has no bytes: text if the value is UTF-8, otherwise base64."""

    key: str
    revision: int
    version: int
    create_revision: int
    value: str | None = None
    value_base64: str | None = None
    lag_s: Lag = msgspec.UNSET


class NotFoundResult(msgspec.Struct, frozen=True):
    """There is no such key."""

    key: str
    found: bool = False
    lag_s: Lag = msgspec.UNSET


class RangeResult(msgspec.Struct, frozen=True):
    """The result of a range."""

    revision: int
    count: int
    more: bool
    entries: list[EntryJson]
    lag_s: Lag = msgspec.UNSET


def _entry_json(entry: Entry[bytes]) -> EntryJson:
    revisions = entry.mod_revision, entry.version, entry.create_revision
    return EntryJson(entry.name, *revisions, *_text_or_base64(entry.value))


def _text_or_base64(value: bytes | None) -> tuple[str | None, str | None]:
    """The fields `value` and `value_base64`."""
    try:
        return None if value is None else value.decode(), None
    except UnicodeDecodeError as error:
        return None, base64.b64encode(error.object).decode()


def value_bytes(value: str) -> bytes:
    """The value of an argument: its bytes, or all of stdin for "-"."""
    from raycons.runtime.cluster.settings import MAX_FRAME_BYTES

    # No value is as long as a frame, so the client refuses one that is cut here.
    return sys.stdin.buffer.read(MAX_FRAME_BYTES) if value == "-" else argument_bytes(value)


def key_name(key: str) -> str:
    """The key as text, as `Entry.name` shows it."""
    return argument_bytes(key).decode("utf-8", "backslashreplace")


@click.group(
    cls=AliasGroup,
    aliases={"set": "put", "del": "delete", "rm": "delete", "ls": "range", "list": "range"},
)
def kv() -> None:
    """Read and write keys. A VALUE of "-" is read from stdin."""


@kv.command(cls=TextCommand)
@key_argument
@running_option
@timeout_option(10.0)
@click.option("--revision", default=0, help="Read at this revision; 0 means the latest.")
@stale_option
@format_option
def get(
    key: str, name: str | None, timeout: float, revision: int, stale: bool, form: Format
) -> int:
    """Write the value of KEY to stdout. Exit code 1 if there is no such key.

    A pipe or file receives the raw bytes. In a terminal, control characters are escaped.
    """
    with connected(name) as cluster:
        store = cluster.kv()
        lag_s: Lag = msgspec.UNSET
        if stale:
            entry, lag_s = _stale_entry(store, key, revision, timeout)
        else:
            entry = store.get_entry(key, revision=revision, timeout=timeout)
    if not isinstance(lag_s, msgspec.UnsetType) and form == "table":
        note(_age(lag_s))
    if entry is None:
        if form == "json":
            emit(NotFoundResult(key_name(key), lag_s=lag_s), form, "")
        click.echo(f"raycons: there is no key {key_name(key)!r}", err=True)
        return 1
    if form == "json":
        emit(msgspec.structs.replace(_entry_json(entry), lag_s=lag_s), form, "")
    else:
        _write(entry.value or b"")
    return 0


def _write(value: bytes) -> None:
    """Write the bytes into a pipe or file; to a terminal, text without control characters."""
    if sys.stdout.isatty():
        click.echo(printable_lines(value.decode("utf-8", "backslashreplace")))
        return
    sys.stdout.buffer.write(value)
    sys.stdout.buffer.flush()


def _stale_entry(
    store: Kv[bytes], key: str, revision: int, timeout: float
) -> tuple[Entry[bytes] | None, float]:
    """The value of `key` on one member, and its maximum age in seconds."""
    store.key(key)  # rejects invalid keys
    # A range with only this key, because a range reports its age, and a get does not.
    found = store.range(
        start=key, end=key + "\0", revision=revision, level="stale", timeout=timeout
    )
    return (found[0] if found else None), found.lag_s


def _age(lag_s: float) -> str:
    return f"at most {lag_s:.3f} s old"


@kv.command(cls=TextCommand)
@key_argument
@click.argument("value")
@running_option
@timeout_option(10.0)
@format_option
def put(key: str, value: str, name: str | None, timeout: float, form: Format) -> None:
    """Set KEY to VALUE."""
    content = value_bytes(value)
    with connected(name) as cluster:
        revision = cluster.kv().put(key, content, timeout=timeout)
    _emit_written(key_name(key), revision, form)


@kv.command(cls=TextCommand)
@key_argument
@click.argument("value")
@running_option
@timeout_option(10.0)
@format_option
def append(key: str, value: str, name: str | None, timeout: float, form: Format) -> None:
    """Append VALUE to the value of KEY, creating KEY if needed."""
    content = value_bytes(value)
    with connected(name) as cluster:
        revision = cluster.kv().append(key, content, timeout=timeout)
    _emit_written(key_name(key), revision, form)


def _emit_written(key: str, revision: int, form: Format) -> None:
    emit({"key": key, "revision": revision}, form, f"{key} at revision {revision}")


@kv.command(cls=TextCommand)
@key_argument
@running_option
@timeout_option(10.0)
@click.option("--prefix", is_flag=True, help="Delete all keys that begin with KEY.")
@format_option
def delete(key: str, name: str | None, timeout: float, prefix: bool, form: Format) -> None:
    """Remove KEY."""
    with connected(name) as cluster:
        store = cluster.kv()
        if prefix:
            count = store.delete_range(prefix=key, timeout=timeout)
        else:
            count = store.delete(key, timeout=timeout)
    emit({"key": key_name(key), "deleted": count}, form, f"{count} removed")


@kv.command(cls=TextCommand)
@click.argument("prefix", default="")
@running_option
@timeout_option(10.0)
@click.option("--start", help="The first key, instead of PREFIX.")
@click.option("--end", help="The end of the range (exclusive).")
@click.option("--limit", default=0, help="The maximum number of keys, or 0 for all.")
@click.option("--keys-only", is_flag=True)
@click.option("--descending", is_flag=True)
@click.option("--revision", default=0, help="Read at this revision; 0 means the latest.")
@stale_option
@format_option
def range(prefix: str, name: str | None, stale: bool, form: Format, **options: Any) -> None:
    """List the keys that begin with PREFIX, or from --start to --end, in order."""
    if options["start"] is None and options["end"] is None:
        options["prefix"] = prefix
    elif prefix:
        raise click.UsageError("pass PREFIX, or --start and --end, not both")
    with connected(name) as cluster:
        found = cluster.kv().range(**options, level="stale" if stale else "linearizable")
    lag_s = found.lag_s if stale else msgspec.UNSET
    listed = RangeResult(found.revision, found.count, found.more, [*map(_entry_json, found)], lag_s)
    emit(listed, form, lambda: _table(listed))


def _table(listed: RangeResult) -> Table:
    more = f" of {listed.count:,}" if listed.more else ""
    age = "" if isinstance(listed.lag_s, msgspec.UnsetType) else f", {_age(listed.lag_s)}"
    caption = f"{len(listed.entries):,}{more} keys at revision {listed.revision:,}{age}"
    table = new_table("key", "value", ">revision", ">version", caption=caption)
    for one in listed.entries:
        value = one.value if one.value_base64 is None else f"base64:{one.value_base64}"
        table.add_row(one.key, value or "", str(one.revision), str(one.version))
    return table


@kv.command(cls=TextCommand)
@key_argument
@click.argument("value")
@click.option("--expect", help="The expected value of KEY.")
@click.option("--expect-absent", is_flag=True, help="KEY is expected to be absent.")
@running_option
@timeout_option(10.0)
@format_option
def cas(
    key: str,
    value: str,
    expect: str | None,
    expect_absent: bool,
    name: str | None,
    timeout: float,
    form: Format,
) -> int:
    """Set KEY to VALUE if it has the expected value. Exit code 1 otherwise."""
    if (expect is None) is not expect_absent:
        raise click.UsageError("pass one of --expect VALUE and --expect-absent")
    content = value_bytes(value)
    expected = None if expect is None else argument_bytes(expect)
    with connected(name) as cluster:
        succeeded = cluster.kv().compare_and_swap(
            key, expect=expected, value=content, timeout=timeout
        )
    unexpected = "already exists" if expected is None else "is absent or has another value"
    what = "is set" if succeeded else f"{unexpected}; nothing was changed"
    emit({"key": key_name(key), "succeeded": succeeded}, form, f"{key_name(key)} {what}")
    return 0 if succeeded else 1


class ChangeJson(msgspec.Struct, frozen=True, omit_defaults=True):
    """A change for JSON, with the value as text if it is UTF-8, and otherwise as base64."""

    key: str
    revision: int
    last: bool  # whether it is the last change of its revision
    deleted: bool = False
    value: str | None = None
    value_base64: str | None = None


def change_json(change: Change[bytes]) -> ChangeJson:
    """A change for JSON."""
    value = _text_or_base64(change.value)
    return ChangeJson(change.name, change.revision, change.last, change.value is None, *value)


def format_change(one: ChangeJson) -> str:
    r"""A change as a readable line.

    >>> format_change(ChangeJson("jobs/1", 7, True, value="two\nlines"))
    '7  jobs/1 = two\\nlines'
    >>> format_change(ChangeJson("jobs/1", 8, True, True))
    '8  jobs/1 deleted'
    """
    if one.deleted:
        what = "deleted"
    elif one.value is None:
        what = f"= base64:{one.value_base64}"
    else:
        what = f"= {one.value}"
    return printable(f"{one.revision}  {one.key} {what}")


@click.command(cls=TextCommand)
@click.argument("prefix", default="")
@running_option
@click.option("--after", type=int, help="Start after this revision instead of now.")
@click.option("--timeout", type=float, help="Exit after this many seconds without a change.")
@format_option
def watch(
    prefix: str, name: str | None, after: int | None, timeout: float | None, form: Format
) -> None:
    """Print changes to the keys that begin with PREFIX until interrupted.

    With --format json, each line is a JSON object.
    """
    with connected(name) as cluster:
        for change in cluster.kv().watch(prefix, after=after, timeout=timeout):
            one = change_json(change)
            click.echo(json_line(one) if form == "json" else format_change(one))
