"""Shortens the comparison of a large grid: a table for each figure, with one axis across."""

from collections.abc import Hashable, Sequence

from raycons.lab.bench.suite.records import Case, Result
from raycons.lab.report.elements.formatting import (
    IMPLIED,
    ROLES,
    Value,
    cells_text,
    common_and_distinct,
    figure_column,
    format_parameter,
    roles_text,
    title_text,
)
from raycons.lab.report.elements.parts import Table

MAX_PLAIN_ROWS = 12
MAX_ACROSS = 8  # values


def axis_across(cases: Sequence[Case]) -> str:
    """The parameter that leaves the fewest rows; "" if a plain table is about as short."""
    is_mixed = len({bool(roles_text(case.parameters)) for case in cases}) > 1
    names = [
        name
        for name in {name: None for case in cases for name in case.parameters}
        if name not in (*IMPLIED, *(ROLES if is_mixed else ()))
        if len({case.parameters.get(name) for case in cases}) <= MAX_ACROSS
    ]
    rows = {name: len({_row_key(case, name) for case in cases}) for name in names}
    best = min(rows, key=rows.__getitem__, default="")
    return best if best and len(cases) > max(MAX_PLAIN_ROWS, 1.5 * rows[best]) else ""


def pivot_table(results: Sequence[Result], figure: str, head: str, across: str) -> Table:
    """One figure, with a column for each value of the parameter `across`."""
    head, cells = figure_column(head, results, figure)
    rows: dict[Hashable, tuple[Case, dict[str, str]]] = {}
    values: dict[str, Value | None] = {}  # by the head of the column
    for result, cell in zip(results, cells, strict=True):
        case, column = result.case, _head(result.case, across)
        values[column] = case.parameters.get(across)
        rows.setdefault(_row_key(case, across), (case, {}))[1][column] = cell
    heads = sorted(values, key=lambda column: _rank(values[column]))
    common, labels = common_and_distinct([case for case, _ in rows.values()], across)
    title = head[0].upper() + head[1:]
    return Table(
        "; ".join(filter(None, [f"{title}: {cells_text(results)}", common])),
        ["case", *heads],
        [
            [label, *(row.get(column, "") for column in heads)]
            for label, (_, row) in zip(labels, rows.values(), strict=True)
        ],
        leads=True,
    )


def _row_key(case: Case, across: str) -> Hashable:
    return case.subject, frozenset(case.parameters_without(across, *IMPLIED).items())


def _head(case: Case, across: str) -> str:
    if across in case.parameters:
        return format_parameter(across, case.parameters[across])
    name = title_text(across)
    return f"{name} does not apply" if across in case.inapplicable else f"{name} not set"


def _rank(value: Value | None) -> tuple[bool, float]:
    """Numbers ascend, names keep their order, and cases without a value come last."""
    return value is None, value if isinstance(value, int | float) else 0
