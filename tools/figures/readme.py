"""The tables of the README. They measure nothing: each figure is copied from the manual's page."""

from __future__ import annotations

from collections.abc import Callable

from tools.figures.cells import Rows
from tools.figures.pages import markdown, read_table, with_table


def figure(manual: str, table: str, row: tuple[str, ...], column: str) -> str:
    """A figure without its range, from the row of a table that begins with these cells."""
    heading, *rows = read_table(manual, table)
    found = [cells for cells in rows if tuple(cells[: len(row)]) == row]
    if len(found) != 1 or column not in heading:
        raise LookupError(f"the table {table!r} has no {column!r} for {row}: update {__file__}")
    return found[0][heading.index(column)].partition(" ")[0]


def protocols(manual: str) -> Rows:
    """Throughput and failover of each protocol, and of etcd."""
    columns = "writes/s, independent", "times etcd", "writes/s, batching", "kill, ms", "pause, ms"
    yield "protocol", *columns
    for name, *_ in read_table(manual, "protocols")[1:]:
        yield name, *(figure(manual, "protocols", (name,), column) for column in columns)


TABLES: tuple[Callable[[str], Rows], ...] = (protocols,)


def with_figures(readme: str, manual: str) -> str:
    """The text of the README with the figures of `manual`, the text of the page on measuring."""
    for table in TABLES:
        readme = with_table(readme, table.__name__, f"\n{markdown(table(manual))}\n")
    return readme
