"""Makes the tables of an experiment."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import pandas


def frame(rows: Iterable[tuple[Any, ...]], columns: Mapping[str, type | None]) -> pandas.DataFrame:
    """A table whose columns have their types even if it is empty; None: that of the values."""
    try:
        import pandas
    except ImportError as error:
        raise ImportError("this table needs pandas: pip install 'raycons[notebooks]'") from error
    kinds = {name: kind for name, kind in columns.items() if kind}
    values = list(rows)
    table = pandas.DataFrame(values, columns=list(columns)).astype(kinds)
    for place, name in enumerate(columns):
        if any(isinstance(row[place], BallotText) for row in values):
            # Arrow would store ballots as plain strings, which sort differently.
            with pandas.option_context("mode.string_storage", "python"):
                ballots = pandas.Series([row[place] for row in values])
            table[name] = ballots
    return table


class BallotText(str):
    """A ballot such as "12.2". It equals that string, but is ordered by its numbers.

    >>> BallotText("9.1") < "12.2" < BallotText("12.10"), BallotText("9.1") == "9.1"
    (True, True)
    """

    __slots__ = ()

    def __lt__(self, other: object) -> bool:
        return _key(self) < _key(other) if isinstance(other, str) else NotImplemented

    def __le__(self, other: object) -> bool:
        return _key(self) <= _key(other) if isinstance(other, str) else NotImplemented

    def __gt__(self, other: object) -> bool:
        return _key(self) > _key(other) if isinstance(other, str) else NotImplemented

    def __ge__(self, other: object) -> bool:
        return _key(self) >= _key(other) if isinstance(other, str) else NotImplemented


def term_value(term: str) -> int | BallotText:
    """A term of Raft as a number; a ballot stays text.

    >>> term_value("7"), term_value("2.3")
    (7, '2.3')
    """
    return int(term) if term.isdigit() else BallotText(term)


def _key(text: str) -> list[str | int]:
    parts = re.split(r"(\d+)", text)  # every second part is a number
    return [int(part) if place % 2 else part for place, part in enumerate(parts)]
