"""Keeps the rows of a table in a temporary file, until all its columns and types are known.

A file of Parquet or CSV begins with its columns, and the last result may bring a new field, or text
in place of a number. The spool also puts the rows into the order of the inputs. It needs 16 bytes
of memory for each.
"""

import pickle
from array import array
from collections.abc import Iterator, Sequence
from typing import IO, Any

from raycons.features.jobs.maps.tables.columns import (
    MAX_FIELDS,
    SPREAD,
    Column,
    Fields,
    columns_for,
)
from raycons.features.jobs.maps.tables.rows import CHUNK_BYTES, Row
from raycons.features.jobs.maps.tables.shapes import Shape
from raycons.features.jobs.maps.tables.values import collect_reprs, fields_of, plain

MAX_CELLS = 100_000  # in a chunk


class Spool:
    """The rows of a table, in their plain form."""

    def __init__(self, file: IO[bytes]) -> None:
        """`file` is empty, and no other process can write it."""
        self._file = file
        self.clear()

    def clear(self) -> None:
        self._file.seek(0)
        self._file.truncate()
        self._starts, self._sizes = array("Q"), array("Q")  # in the file, by position; 0: no row
        self._end = 0
        self._shapes = {part: Shape(MAX_FIELDS) for part in Row._fields}
        self._reprs: dict[tuple[str, str | None], str] = {}  # a type, by part and field

    def add(self, positions: Sequence[int], rows: Sequence[Row]) -> None:
        with collect_reprs() as reprs:
            parts = [[*map(plain, values)] for values in zip(*rows, strict=True)]
        for each in rows if reprs else ():
            self._find_reprs(each)
        for shape, values in zip(self._shapes.values(), parts, strict=True):
            shape.add(values)
        room = bytes(8 * max(0, max(positions) + 1 - len(self._starts)))
        self._starts.frombytes(room)
        self._sizes.frombytes(room)
        for position, row in zip(positions, zip(*parts, strict=True), strict=True):
            size = self._file.write(pickle.dumps(row, pickle.HIGHEST_PROTOCOL))
            self._starts[position], self._sizes[position] = self._end, size
            self._end += size

    def _find_reprs(self, row: Row) -> None:
        for part, value in row._asdict().items():
            fields = fields_of(value)
            for field, cell in fields.items() if fields else [(None, value)]:
                with collect_reprs() as reprs:
                    plain(cell)
                if reprs:
                    self._reprs[part, field] = min(reprs)

    @property
    def reprs(self) -> dict[str, str]:
        """The columns that have the `repr` of an object, each with the name of such a type."""
        names = {(column.part, column.field): column.name for column in self.columns}
        return {names.get(place, place[0]): kind for place, kind in self._reprs.items()}

    @property
    def names(self) -> list[str]:
        return [column.name for column in self.columns]

    @property
    def columns(self) -> list[Column]:
        """The columns for the rows so far."""
        shapes = (self._shapes[part] for part in SPREAD)
        return columns_for(
            *(Fields(it.fields, it.has_nan or bool(it.kinds - {"record"})) for it in shapes)
        )

    def shape_of(self, column: Column) -> Shape:
        shape = self._shapes[column.part]
        if column.field is not None:
            return shape.fields[column.field]
        return shape.without_records() if column.has_siblings else shape

    def chunks(self) -> Iterator[list[list[Any]]]:
        """The values of each column, for some rows at a time, in the order of the inputs."""
        file, columns = self._file, self.columns
        max_rows, rows, size_bytes = MAX_CELLS // len(columns), [], 0
        for start, size in zip(self._starts, self._sizes, strict=True):
            if size:
                file.seek(start)
                rows.append(pickle.loads(file.read(size)))
                size_bytes += size
            if size_bytes >= CHUNK_BYTES or len(rows) >= max_rows:
                yield [column.cells(rows) for column in columns]
                rows, size_bytes = [], 0
        if rows:
            yield [column.cells(rows) for column in columns]
