"""The output of commands: a report on stdout, as a table or as JSON.

Everything else (progress, notes, errors) goes to stderr, so that stdout can be piped. Text to copy,
such as a command or a path, is outside of tables, which fold long cells.
"""

import json
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Literal

import click
import msgspec
import rich.text
from rich.console import Console, RenderableType
from rich.table import Column, Table

from raycons.errors import BadArgument
from raycons.util.error_groups import ErrorGroup, example_of
from raycons.util.formatting import printable, printable_lines

Format = Literal["table", "json"]

MAX_WIDTH = 10_000
MAX_LINES = 5  # of recent errors, for one batch or queue


class Text(rich.text.Text):
    """Text with a style. Control characters are escaped: data must not command the terminal."""

    def __init__(self, text: str = "", style: str = "", **more: Any) -> None:
        super().__init__(printable_lines(text), style, **more)


class Terminal(Console):
    """A console that shows strings as they are, but with escapes for control characters.

    Keys, values and reasons may look like rich's markup or emoji codes. Use a Text for styles.
    """

    def __init__(self, **options: Any) -> None:
        super().__init__(highlight=False, markup=False, emoji=False, **options)

    def render_str(self, text: str, **options: Any) -> rich.text.Text:
        """See Console, which calls it for each string, also for those in tables."""
        return super().render_str(printable_lines(text), **options)


stdout = Terminal(soft_wrap=True)
if not stdout.is_terminal and "COLUMNS" not in os.environ:
    stdout.width = MAX_WIDTH  # piped output is never folded or cut
stderr = Terminal(stderr=True)

format_option = click.option(
    "--format",
    "form",
    type=click.Choice(["table", "json"]),
    default="table",
    show_default=True,
    help="The format of the result on stdout.",
)


def check_directory(file: Path) -> None:
    """Raise BadArgument if `file` cannot be written later because its directory is missing."""
    if not file.absolute().parent.is_dir():
        raise BadArgument(f"{file}: there is no such directory; create it first")


def emit(report: object, form: Format, shown: str | Callable[[], RenderableType]) -> None:
    """Write `report` as one line of JSON; or else `shown`, which is a text or builds a table."""
    if form == "json":
        click.echo(json_line(report))
    else:
        stdout.print(shown if isinstance(shown, str) else shown())


def new_table(*headers: str | Column, caption: str | None = None) -> Table:
    """A table whose cells fold. As in a format, ">" before a header aligns it to the right."""

    def column(header: str) -> Column:
        if header.startswith(">"):
            return Column(header[1:], justify="right")
        return Column(header, overflow="fold")

    columns = (column(each) if isinstance(each, str) else each for each in headers)
    return Table(*columns, caption=caption, caption_justify="left")


def json_line(report: object) -> str:
    r"""The report as JSON, with escapes for control characters.

    >>> print(json_line({"key": "caf\u00e9 \x9b2J"}))
    {"key":"café \u009b2J"}
    """
    try:
        line = msgspec.json.encode(report).decode()
    except UnicodeEncodeError:  # a name that is not UTF-8
        return json.dumps(msgspec.to_builtins(report))
    if line.isprintable():
        return line
    return "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in line)


def note(message: str) -> None:
    """A note for the user at the terminal."""
    stderr.print(message, style="dim", soft_wrap=True)  # otherwise a long path could not be copied


def fields(report: object, title: str | None = None) -> Table:
    """A two-column table of a flat report's fields."""
    table = Table(title=title, show_header=False, title_justify="left")
    table.add_column(style="cyan")
    table.add_column(justify="right")
    plain: dict[str, Any] = msgspec.to_builtins(report)
    for name, value in plain.items():
        table.add_row(name.replace("_", " "), text(value))
    return table


def right_aligned(*headings: str) -> list[Column]:
    """Columns for numbers."""
    return [Column(heading, justify="right") for heading in headings]


def text(value: object) -> str:
    """The form of a value in a table.

    >>> text(12345), text(True), text({"median": 0.5, "min": 0.4, "max": 0.6}), text([1.0, 2.5])
    ('12,345', 'yes', '0.5 (0.4 to 0.6)', '1, 2.5')
    """
    match value:
        case bool():
            return "yes" if value else "no"
        case int():
            return f"{value:,}"
        case float():
            return f"{value:,.4g}" if abs(value) < 1000 else f"{value:,.0f}"
        case {"median": median, "min": least, "max": most}:
            return f"{text(median)} ({text(least)} to {text(most)})"
        case dict():
            return ", ".join(f"{key} {text(one)}" for key, one in value.items())
        case list() | tuple():
            return ", ".join(text(one) for one in value)
        case None:
            return "-"
        case _:
            return str(value)


def group_table(groups: Sequence[ErrorGroup], noun: str) -> RenderableType:
    """The groups of failed units, rows or items, which `noun` names."""
    if not groups:
        return f"no {noun}s have failed"
    caption = "list a group with --failed --group GROUP, or retry it with --retry --group GROUP"
    table = new_table(Column("group", no_wrap=True), f">{noun}s", "first error", caption=caption)
    for each in groups:
        table.add_row(each.id, f"{each.count:,}", printable(example_of(each.error)))
    return table


def retry_lines(name: str, groups: Sequence[ErrorGroup]) -> list[str]:
    """The attempts of a batch or queue that will be tried again."""
    if not groups:
        return []
    total = f"{sum(each.count for each in groups):,}"
    return [
        f"{printable(name)}: retries in the last minute: {total}",
        *(f"  {each.count:>{len(total)},}  {printable(each.error)}" for each in groups[:MAX_LINES]),
    ]
