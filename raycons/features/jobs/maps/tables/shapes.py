"""Which types the plain values of a column have, and so the one type that holds them all."""

import datetime
import math
from collections import defaultdict
from collections.abc import Sequence
from itertools import chain
from typing import Any, Literal

import numpy

EXACT_IN_FLOAT = 2**53
MAX_NESTED_FIELDS = 100  # see `columns.MAX_FIELDS`

Kind = Literal[
    "bool", "int64", "uint64", "float", "text", "bytes", "list", "record",
    "date", "time", "duration", "datetime", "utc",
]  # fmt: skip

_KINDS: dict[type, Kind] = {
    bool: "bool",
    int: "int64",
    float: "float",
    str: "text",
    bytes: "bytes",
    datetime.date: "date",
    datetime.time: "time",
    datetime.timedelta: "duration",
    list: "list",
    numpy.ndarray: "list",
    dict: "record",
}


class Shape:
    """Collects the types of a column.

    >>> shape = Shape()
    >>> shape.add([1, None]), shape.kind, shape.add([0.5]), shape.kind, shape.add(["a"]), shape.kind
    (None, 'int64', None, 'float', None, 'text')
    """

    def __init__(self, max_fields: int = MAX_NESTED_FIELDS) -> None:
        self.kinds: set[Kind] = set()
        self.fields: dict[str, Shape] = {}  # of its dictionaries; empty if there are too many
        self.items: Shape | None = None  # of its lists and vectors
        self.has_nan = False  # which pandas has for a missing value of any type
        self._max_fields = max_fields
        self._has_too_many = False
        self._dtypes: set[Any] = set()  # of the vectors that had these values; None for a list
        self._low = self._high = 0  # of its whole numbers

    @property
    def kind(self) -> Kind:
        """The type of the column. It is text if no other one holds all values unchanged."""
        kinds, low, high = self.kinds, self._low, self._high
        if kinds == {"int64"} and not -(2**63) <= low <= high < 2**63:
            return "uint64" if low >= 0 and high < 2**64 else "text"
        if kinds == {"int64", "float"} and max(-low, high) <= EXACT_IN_FLOAT:
            return "float"
        if len(kinds) != 1:
            return "float" if self.has_nan and not kinds else "text"
        (kind,) = kinds
        # `["cat", 0.9]` reads better in one piece than as a list of two texts.
        is_mixed = kind == "list" and self.items is not None and self.items.is_mixed
        return "text" if is_mixed or (kind == "record" and not self.fields) else kind

    @property
    def is_mixed(self) -> bool:
        """Whether it has values of several types, which only text can hold."""
        return len(self.kinds) > 1 and self.kind == "text"

    @property
    def dtype(self) -> Any:
        """The type of numpy, if all values are from vectors of that one; otherwise None."""
        return next(iter(self._dtypes)) if len(self._dtypes) == 1 else None

    def without_records(self) -> Shape:
        """The shape of the values that are no dictionaries."""
        other = Shape()
        vars(other).update(vars(self), kinds=self.kinds - {"record"})
        return other

    def add(self, values: Sequence[Any]) -> None:
        """Take more values of the column."""
        types = set(map(type, values))
        if values:
            self._dtypes.add(None)
        for kind in types - {type(None)}:
            self._add(kind, values if len(types) == 1 else [v for v in values if type(v) is kind])

    def _add(self, kind: type, values: Sequence[Any]) -> None:
        if kind is float and any(map(math.isnan, values)):
            self.has_nan = True
            if all(map(math.isnan, values)):
                return
        if kind is datetime.datetime:
            self.kinds.update("utc" if each.tzinfo else "datetime" for each in values)
            return
        self.kinds.add(_KINDS[kind])
        if kind is int:
            self._low, self._high = min(self._low, *values), max(self._high, *values)
        elif kind is dict:
            self._add_records(values)
        elif kind is list:
            self.items = self.items or Shape()
            self.items.add([*chain.from_iterable(values)])
        elif kind is numpy.ndarray:
            self.items = self.items or Shape()
            self.items._add_vectors(values)

    def _add_records(self, records: Sequence[dict[str, Any]]) -> None:
        if self._has_too_many:
            return
        columns = defaultdict(list)
        for record in records:
            for name, value in record.items():
                columns[name].append(value)
        if len(self.fields.keys() | columns.keys()) > self._max_fields:
            self.fields, self._has_too_many = {}, True
            return
        for name, values in columns.items():
            self.fields.setdefault(name, Shape()).add(values)

    def _add_vectors(self, vectors: Sequence[Any]) -> None:
        for dtype in {each.dtype for each in vectors if each.size}:
            self._dtypes.add(dtype.name)
            if dtype.kind in "iu":
                numbers = numpy.concatenate([each for each in vectors if each.dtype == dtype])
                self._add(int, [int(numbers.min()), int(numbers.max())])
            else:
                self.kinds.add("bool" if dtype.kind == "b" else "float")
