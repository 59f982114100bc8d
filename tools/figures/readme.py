"""The README's results. They measure nothing: each figure is copied from the manual's page."""

import re

from tools.figures.cells import Rows
from tools.figures.pages import markdown, read_table, with_table

ROWS = (
    *("Raft", "MultiPaxos", "MultiPaxos, separate roles", "CASPaxos", "Raft over actor calls"),
    "etcd",
)


def cell(manual: str, table: str, row: str, column: str) -> str:
    """A cell from the row of a table that begins with `row`."""
    heading, *rows = read_table(manual, table)
    found = [cells for cells in rows if cells[0] == row]
    if len(found) != 1 or column not in heading:
        raise LookupError(f"the table {table!r} has no {column!r} for {row}: update {__file__}")
    return found[0][heading.index(column)]


def without_range(figure: str) -> str:
    """The median alone."""
    return figure.partition(" ")[0]


def protocols(manual: str) -> Rows:
    """Throughput and failover of each protocol, and of etcd."""
    columns = "writes/s, independent", "writes/s, batching", "kill, ms", "pause, ms"
    yield "protocol", *columns
    for name in ROWS:
        yield name, *(without_range(cell(manual, "protocols", name, it)) for it in columns)


def etcd_claim(manual: str) -> str:
    """Raft's ratios to etcd. It names a winner only if that system won every round."""
    rounds, ratio = (cell(manual, "protocols", "Raft", it) for it in ("rounds", "times etcd"))
    low, high = (re.findall(r"[\d.]+", ratio) * 2)[-2:]
    if float(low) > 1:
        verdict = "it was faster in every round"
    elif float(high) < 1:
        verdict = "etcd was faster in every round"
    else:
        verdict = "neither is consistently faster on this host"
    return (
        f"In {rounds} alternating rounds with independent clients, Raft reached {low} to {high} "
        f"times etcd's throughput,\nso {verdict}.\n"
    )


def with_figures(readme: str, manual: str) -> str:
    """The text of the README with the figures of `manual`, the text of the benchmark results."""
    table = markdown(protocols(manual))
    return with_table(readme, "protocols", f"\n{table}\n{etcd_claim(manual)}\n")
