"""Makes the tables of an experiment."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from raycons.lab.experiments.terms import BallotText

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
