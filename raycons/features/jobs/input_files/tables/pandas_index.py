"""Reads a named `RangeIndex`, which pandas stores in a Parquet file's metadata, not as a column."""

from contextlib import suppress

import numpy as np
import pyarrow as pa


def named_ranges(schema: pa.Schema, rows: int) -> dict[str, range]:
    """Return the index of a file with this schema and so many rows, by name, if it is a range."""
    with suppress(KeyError, TypeError, ValueError):  # another index, or another writer
        (index,) = schema.pandas_metadata["index_columns"]
        name, values = index["name"], range(index["start"], index["stop"], index["step"])
        # A tool that drops rows may keep the metadata. pandas then ignores it, too.
        if name is not None and str(name) not in schema.names and len(values) == rows:
            return {str(name): values}
    return {}


def with_ranges(table: pa.Table, ranges: dict[str, range], first: int) -> pa.Table:
    """Append the index to a table that begins at row `first` of its file."""
    for name, values in ranges.items():
        table = table.append_column(name, [values[first] + values.step * np.arange(len(table))])
    return table
