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
    rates = "writes/s, independent", "times etcd", "writes/s, batching"
    heading, *rows = read_table(manual, "etcd")
    ours, theirs = dict.fromkeys(row[heading.index("system")] for row in rows)
    compared = {"Raft": ours, "etcd": theirs}  # in a table of their own

    def failover(name: str, fault: str) -> str:
        own = figure(manual, "protocols", (name,), f"{fault}, ms")
        if own or name not in compared:
            return own
        return figure(manual, "etcd", (fault, compared[name]), "failover, ms")

    yield "protocol", *rates, "kill, ms", "pause, ms"
    for name, *_ in read_table(manual, "protocols")[1:]:
        writes = (figure(manual, "protocols", (name,), column) for column in rates)
        yield name, *writes, failover(name, "kill"), failover(name, "pause")


TABLES: tuple[Callable[[str], Rows], ...] = (protocols,)


def with_figures(readme: str, manual: str) -> str:
    """The text of the README with the figures of `manual`, the text of the page on measuring."""
    for table in TABLES:
        readme = with_table(readme, table.__name__, f"\n{markdown(table(manual))}\n")
    return readme
