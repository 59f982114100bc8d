"""Writes tables into the manual, each between `<!-- figures: NAME -->` and `<!-- end -->`."""

import re
import textwrap
from pathlib import Path

from tools.figures.benches import ROOT
from tools.figures.cells import Bench, Rows, command
from tools.figures.tables import TABLES

LINE_CHARACTERS = 120
MAX_COMMANDS = 5  # the text beside a table of more commands describes them

_MARKED = r"(?s)(?<=<!-- figures: {} -->\n).*?(?=<!-- end -->)"


def markdown(table: Rows) -> str:
    """A table whose first row is its heading."""
    heading, *rows = (f"| {' | '.join(row)} |\n" for row in table)
    return heading + "|---" * (heading.count("|") - 1) + "|\n" + "".join(rows)


def table_text(name: str, bench: Bench, origin: str) -> str:
    """A table in Markdown, and below it the commands that it does not name, and its origin."""
    commands: dict[str, None] = {}

    def noted[T](kind: type[T], arguments: str, turn: int = 1) -> T:
        commands[command(arguments)] = None
        return bench(kind, arguments, turn)

    table = markdown(TABLES[name](noted))
    parts = [each for each in commands if each not in table and len(commands) <= MAX_COMMANDS]
    caption = "; ".join([*parts, origin]) + "."
    lines = textwrap.wrap(caption, LINE_CHARACTERS, break_on_hyphens=False)
    return "\n" + table + "\n" + "\n".join(lines) + "\n"


def has_table(page: str, name: str) -> bool:
    """Whether the text of a page has the marks of this table."""
    return re.search(_MARKED.format(name), page) is not None


def page_of(name: str) -> Path:
    """The one page of the manual that has the marks of this table."""
    [page] = (page for page in ROOT.glob("docs/**/*.md") if has_table(page.read_text(), name))
    return page


def with_table(page: str, name: str, table: str) -> str:
    """The text of a page with this table between its marks, if it has them."""
    return re.sub(_MARKED.format(name), lambda _: table, page, count=1)


def read_table(page: str, name: str) -> list[list[str]]:
    """The heading and the rows of the table between these marks."""
    marked = re.search(_MARKED.format(name), page)
    if marked is None:
        raise LookupError(f"the page has no table {name!r}")
    lines = re.findall(r"^\| (.*) \|$", marked[0], re.MULTILINE)
    return [line.split(" | ") for line in lines]
