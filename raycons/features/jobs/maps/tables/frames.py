"""A batch as a DataFrame of pandas, whose cells are the objects themselves, except for models."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import numpy

from raycons.features.jobs.maps.tables.columns import MAX_FIELDS, Fields, columns_for
from raycons.features.jobs.maps.tables.rows import Row
from raycons.features.jobs.maps.tables.values import fields_of, without_models


class FrameBuilder:
    """Collects rows in memory."""

    def __init__(self) -> None:
        self._rows: dict[int, Row] = {}  # by position

    def add(self, positions: Sequence[int], rows: Sequence[Row]) -> None:
        for position, (key, given, result, error, version) in zip(positions, rows, strict=True):
            self._rows[position] = Row(key, _spread(given), _spread(result), error, version)

    def clear(self) -> None:
        self._rows = {}

    def build(self) -> Any:
        """The DataFrame, whose index has the positions of the inputs."""
        import pandas

        positions = sorted(self._rows)
        rows = [self._rows[position] for position in positions]
        columns = columns_for(*(_fields([row[at] for row in rows]) for at in (1, 2)))
        frame = pandas.DataFrame({each.name: _series(each.cells(rows)) for each in columns})
        if positions and positions[-1] >= len(positions):
            frame.index = pandas.Index(positions)
        return frame


def _spread(value: Any) -> Any:
    fields = fields_of(value)
    return without_models(value if fields is None else fields)


def _fields(values: Sequence[Any]) -> Fields:
    names = {name: None for each in values if type(each) is dict for name in each}
    has_others = any(each is not None and type(each) is not dict for each in values)
    return Fields(names if len(names) <= MAX_FIELDS else (), has_others)


def _series(cells: list[Any]) -> Any:
    """A column with the best type that changes no value."""
    import pandas

    # Not from the list itself, in which pandas would take vectors for a second dimension.
    objects = pandas.Series(numpy.fromiter(cells, object, len(cells)), dtype=object)
    kinds = {type(each) for each in cells}
    has_missing = type(None) in kinds
    kinds.discard(type(None))
    wholes = {each for each in kinds if issubclass(each, int | numpy.integer)}
    wholes -= {bool, numpy.timedelta64}  # these inherit from them
    with suppress(OverflowError, TypeError, ValueError):  # a number, or text, that it cannot hold
        if has_missing and kinds and kinds <= {bool, numpy.bool_}:
            return objects.astype("boolean")
        if has_missing and kinds and kinds == wholes:  # as floats, long numbers would be rounded
            return pandas.Series(pandas.array(cells, "Int64"))
        typed = objects.infer_objects()
        if typed.dtype.kind in "fc" and wholes:
            exact = 2 ** (numpy.finfo(typed.dtype).nmant + 1)
            if any(abs(int(n)) > exact for n in cells if type(n) in wholes):
                return objects
        return typed
    return objects
