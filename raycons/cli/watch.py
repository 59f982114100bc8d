"""`raycons watch`: print each change in one line."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Any

import click
import msgspec

from raycons.cli.hints import TextCommand
from raycons.cli.output import Format, format_option, json_line
from raycons.cli.session import connected, running_option
from raycons.util.formatting import printable

if TYPE_CHECKING:
    from raycons.features.kv.watch import Change


class ChangeJson(msgspec.Struct, frozen=True, omit_defaults=True):
    """A change for JSON, with the value as text if it is UTF-8, and otherwise as base64."""

    key: str
    revision: int
    last: bool  # whether it is the last change of its revision
    deleted: bool = False
    value: str | None = None
    value_base64: str | None = None


def to_json(change: Change[bytes]) -> ChangeJson:
    """A change for JSON."""
    told: dict[str, Any] = {}
    if change.value is None:
        told["deleted"] = True
    else:
        try:
            told["value"] = change.value.decode()
        except UnicodeDecodeError:
            told["value_base64"] = base64.b64encode(change.value).decode()
    return ChangeJson(change.name, change.revision, change.last, **told)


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
            one = to_json(change)
            click.echo(json_line(one) if form == "json" else format_change(one))
