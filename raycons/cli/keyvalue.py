"""`raycons kv`: one operation on the store of a running cluster."""

from __future__ import annotations

import base64
import sys
from typing import TYPE_CHECKING, Any

import click
import msgspec
from rich.table import Table

from raycons.cli.hints import AliasGroup, TextCommand
from raycons.cli.output import Format, emit, format_option, note
from raycons.cli.session import connected, running_option, timeout_option
from raycons.util.formatting import printable_lines

if TYPE_CHECKING:
    from raycons.features.kv.blocking import Kv
    from raycons.features.kv.entries import Entry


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


class WriteResult(msgspec.Struct, frozen=True):
    """The result of a put or an append."""

    key: str
    revision: int


class NotFoundResult(msgspec.Struct, frozen=True):
    """There is no such key."""

    key: str
    found: bool = False
    lag_s: Lag = msgspec.UNSET


class DeleteResult(msgspec.Struct, frozen=True):
    """The result of a delete."""

    key: str
    deleted: int


class SwapResult(msgspec.Struct, frozen=True):
    """The result of a compare-and-swap."""

    key: str
    succeeded: bool


class RangeResult(msgspec.Struct, frozen=True):
    """The result of a range."""

    revision: int
    count: int
    more: bool
    entries: list[EntryJson]
    lag_s: Lag = msgspec.UNSET


def to_json(entry: Any) -> EntryJson:
    """An entry of the store, in a form for JSON."""
    text: str | None = None
    coded: str | None = None
    if entry.value is not None:
        try:
            text = entry.value.decode("utf-8")
        except UnicodeDecodeError:
            coded = base64.b64encode(entry.value).decode("ascii")
    return EntryJson(
        entry.name, entry.mod_revision, entry.version, entry.create_revision, text, coded
    )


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
            emit(NotFoundResult(key_name(key), lag_s=lag_s), form, lambda: "")
        click.echo(f"raycons: there is no key {key_name(key)!r}", err=True)
        return 1
    if form == "json":
        emit(msgspec.structs.replace(to_json(entry), lag_s=lag_s), form, lambda: "")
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
        done = WriteResult(key_name(key), cluster.kv().put(key, content, timeout=timeout))
    emit(done, form, lambda: f"{done.key} at revision {done.revision}")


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
        done = WriteResult(key_name(key), cluster.kv().append(key, content, timeout=timeout))
    emit(done, form, lambda: f"{done.key} at revision {done.revision}")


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
    emit(DeleteResult(key_name(key), count), form, lambda: f"{count} removed")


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
def range(
    prefix: str,
    name: str | None,
    timeout: float,
    start: str | None,
    end: str | None,
    limit: int,
    keys_only: bool,
    descending: bool,
    revision: int,
    stale: bool,
    form: Format,
) -> None:
    """List the keys that begin with PREFIX, or from --start to --end, in order."""
    bounds: dict[str, Any] = {"start": start, "end": end}
    if start is None and end is None:
        bounds = {"prefix": prefix}
    elif prefix:
        raise click.UsageError("pass PREFIX, or --start and --end, not both")
    with connected(name) as cluster:
        found = cluster.kv().range(
            **bounds,
            limit=limit,
            keys_only=keys_only,
            descending=descending,
            revision=revision,
            level="stale" if stale else "linearizable",
            timeout=timeout,
        )
    listed = RangeResult(
        found.revision,
        found.count,
        found.more,
        [to_json(one) for one in found],
        found.lag_s if stale else msgspec.UNSET,
    )
    emit(listed, form, lambda: _table(listed))


def _table(listed: RangeResult) -> Table:
    more = f" of {listed.count:,}" if listed.more else ""
    age = "" if isinstance(listed.lag_s, msgspec.UnsetType) else f", {_age(listed.lag_s)}"
    table = Table(
        caption=f"{len(listed.entries):,}{more} keys at revision {listed.revision:,}{age}",
        caption_justify="left",
    )
    table.add_column("key", overflow="fold")
    table.add_column("value", overflow="fold")
    table.add_column("revision", justify="right")
    table.add_column("version", justify="right")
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
    done = SwapResult(key_name(key), succeeded)
    emit(done, form, lambda: f"{done.key} {what}")
    return 0 if succeeded else 1
