"""Writes a table as JSON Lines, or as CSV in which no text is a formula of a spreadsheet."""

import math
import warnings
from collections import Counter
from collections.abc import Iterator, Sequence
from decimal import Decimal
from typing import IO, Any, Protocol

from raycons.features.jobs.maps.tables.values import as_json, as_text
from raycons.util.formatting import brief
from raycons.util.spreadsheets import escape_formula


class PlainRows(Protocol):
    """A table of plain values and decimals."""

    @property
    def names(self) -> list[str]:
        """The names of the columns."""

    def chunks(self) -> Iterator[list[list[Any]]]:
        """Yield the values of each column, for some rows at a time."""


def write_jsonl(rows: PlainRows, sink: IO[bytes]) -> None:
    """Write an object for each row, with all columns."""
    names = rows.names
    for chunk in rows.chunks():
        for row in zip(*chunk, strict=True):
            sink.write(as_json(dict(zip(names, row, strict=True))) + b"\n")


def write_csv(rows: PlainRows, sink: IO[bytes]) -> None:
    """Write a line with the names of the columns, and one for each row, in UTF-8."""
    names, escaped = rows.names, Counter[str]()

    def line(values: Sequence[Any]) -> bytes:
        cells = [*map(_cell, values)]
        for name, value, cell in zip(names, values, cells, strict=True):
            if cell.startswith("\"'") and not as_text(value).startswith("'"):
                escaped[name] += 1
        return (",".join(cells) + "\r\n").encode()

    sink.write(line(names))
    for chunk in rows.chunks():
        sink.writelines(map(line, zip(*chunk, strict=True)))
    if count := escaped.total():
        warnings.warn(
            f"the CSV export adds an apostrophe to {count:,} cell{'s' * (count > 1)} in "
            f"{brief([*escaped])} that a spreadsheet could run as a formula. To keep the text "
            "unchanged, export to .jsonl or .parquet",
            RuntimeWarning,
            stacklevel=1,
        )


def _cell(value: Any) -> str:
    """A cell. Text is always in quotes, so an empty one differs from a missing value.

    >>> print(*map(_cell, [-1, "-1", " =A1", True, ["a"], ""]))
    -1 "'-1" "' =A1" true "[""a""]" ""
    """
    if value is None or (type(value) is float and math.isnan(value)):
        return ""
    text = as_text(value)
    if type(value) in (bool, int, float, Decimal):
        return text
    return '"' + escape_formula(text).replace('"', '""') + '"'
