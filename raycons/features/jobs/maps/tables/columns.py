"""The columns of a table: key, input, result, error and version, and the fields of the values."""

from collections import Counter
from collections.abc import Collection, Sequence
from typing import Any, NamedTuple

from raycons.features.jobs.maps.tables.rows import Row

# A dictionary with more names has data as its keys, such as words, and stays in one column.
MAX_FIELDS = 1000
SPREAD = ("input", "result")


class Fields(NamedTuple):
    """What the inputs, or the results, of all rows are."""

    names: Collection[str]  # of the dictionaries among them; (): they stay whole
    has_others: bool  # whether there are values beside these dictionaries, and None


class Column(NamedTuple):
    """A column, and where a row has its value."""

    name: str
    part: str  # of `Row`
    field: str | None = None  # None: the whole value
    has_siblings: bool = False  # for a whole value: dictionaries have columns of their own

    def cells(self, rows: Sequence[Sequence[Any]]) -> list[Any]:
        """Its values in some rows, whose inputs and results with fields are dictionaries."""
        at, field = Row._fields.index(self.part), self.field
        if field is not None:
            return [row[at].get(field) if type(row[at]) is dict else None for row in rows]
        if self.has_siblings:
            return [None if type(row[at]) is dict else row[at] for row in rows]
        return [row[at] for row in rows]


def columns_for(inputs: Fields, results: Fields) -> list[Column]:
    """The columns. A field has its own name, unless another column has that, too.

    Names that differ only in case count as the same, because they are for SQL.

    >>> found = columns_for(Fields(["id", "text"], False), Fields(["ID", "error"], True))
    >>> print(*(each.name for each in found))
    key input_id text result result_ID result_error error version
    """
    spread = dict(zip(SPREAD, (inputs, results), strict=True))
    wholes = [
        part
        for part in Row._fields
        if part not in spread or spread[part].has_others or not spread[part].names
    ]
    uses = Counter(name.casefold() for name in (*wholes, *inputs.names, *results.names))
    taken, columns = set(uses), []
    for part in Row._fields:
        names = spread[part].names if part in spread else ()
        if part in wholes:
            columns.append(Column(part, part, None, bool(names)))
        for field in names:
            name = field
            if not field or uses[field.casefold()] > 1:
                while not name or name.casefold() in taken:
                    name = f"{part}_{name}"
                taken.add(name.casefold())
            columns.append(Column(name, part, field))
    return columns
