"""The comparison in a report: the axes that were swept, and throughput, latency and failover.

A large grid gets a table for each figure, with one axis across.
"""

from collections.abc import Hashable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raycons.lab.bench.suite.records import AUTO, Case, Result
from raycons.lab.report.analysis.locations import WEIGHTED
from raycons.lab.report.analysis.lower_bounds import bound_notes
from raycons.lab.report.analysis.searches import THROUGHPUT, at_common_rate, common_rate_notes
from raycons.lab.report.analysis.violations import SEPARATE_ROLES
from raycons.lab.report.content.conditions import with_members
from raycons.lab.report.content.peers import OWN_PREFIX
from raycons.lab.report.elements.curves import bar_chart, numeric_parameters, sweeps, varying_only
from raycons.lab.report.elements.formatting import (
    IMPLIED,
    ROLES,
    SettingName,
    Value,
    cells_text,
    common_and_distinct,
    figure_column,
    format_parameter,
    format_parameters,
    heading,
    own_parameters,
    percent_text,
    roles_text,
    split_unit,
    title_text,
)
from raycons.lab.report.elements.parts import Picture, Section, Table
from raycons.lab.report.loading import OLD_MEASURES, LoadedSuite

CLUSTER = ("protocol", *ROLES)  # the parameters in which the rows of a profile differ
ANY = ""  # the coordinate of a row on an axis that does not apply to it
COSTS = (
    "Messages between members and CPU time are summed over all members, per acknowledged "
    "operation. They carry over to other hardware better than throughput does. The built-in "
    "protocols batch concurrent operations, so there can be fewer messages than operations."
)
MESSAGES = (
    "Messages between members are counted per acknowledged operation. The built-in protocols "
    "batch concurrent operations, so there can be fewer messages than operations."
)

MAX_PLAIN_ROWS = 12
MAX_ACROSS = 8  # values


class Column(NamedTuple):
    """A figure of the cases with this fault; "": without one."""

    fault: str
    figure: str
    head: str
    chart: str = ""  # the title of its chart, if it has one

    @property
    def name(self) -> str:
        """The figure in a sentence."""
        return "throughput" if self.figure == "operations_per_second" else self.head.split(",")[0]


Row = dict[str, Result]  # the cases of one cluster, by fault


def compared(reading: LoadedSuite) -> tuple[list[Row], list[Column]]:
    """The cases and the figures of the comparison."""
    loads, faults = _loads_and_faults(reading)
    rows = _rows([*loads, *faults], is_grid=reading.is_grid)
    least = 1 if reading.is_grid else 2
    columns = [
        column
        for column in _columns(loads, faults)
        if len(cases := [row[column.fault] for row in rows if column.fault in row]) >= least
        and any(
            it.values(column.figure) or (it.outcome and column.figure == "p50_ms") for it in cases
        )
        and not (reading.is_simulated and column.figure == THROUGHPUT)
    ]
    return rows, columns


def coordinates(rows: Sequence[Row]) -> list[dict[str, str]]:
    """The value of each row on each axis, in words, or `ANY`."""
    places, cases = [], [*map(_cluster, rows)]
    is_mixed = not all(roles_text(case.parameters) for case in cases)
    varied = [it for it in ROLES if is_mixed or len({case.parameters[it] for case in cases}) > 1]
    for case in cases:
        roles = {name: case.parameters[name] for name in varied if roles_text(case.parameters)}
        given: dict[str, Value] = {
            "protocol": case.subject.removesuffix(SEPARATE_ROLES),
            **{name: ANY for name in case.inapplicable if name != "roles"},
            **{k: v for k, v in case.parameters.items() if k not in (*IMPLIED, *ROLES)},
            # Among separate roles, replicas are not the size of the cluster.
            "replicas": ANY
            if roles_text(case.parameters)
            else case.parameters.get("replicas", "none"),
            "separate_roles": format_parameters(roles) or "none",
        }
        places.append({title_text(name): _with_unit(name, value) for name, value in given.items()})
    absent = {it: "majority" if it == "quorums" else "none" for place in places for it in place}
    return [absent | place for place in places]


def axes(rows: Sequence[Row]) -> dict[str, list[str]]:
    """The axes on which the rows differ, with their values."""
    found: dict[str, dict[str, None]] = {}
    for place in coordinates(rows):
        for name, value in place.items():
            found.setdefault(name, {}).update({} if value == ANY else {value: None})
    return {name: list(values) for name, values in found.items() if len(values) > 1}


def swept(reading: LoadedSuite) -> list[str]:
    """A line for each axis of the comparison, with its values."""
    rows, columns = compared(reading)
    found = axes(rows) if columns else {}
    faults = list({fault or "none": None for row in rows for fault in row})
    if columns and len(faults) > 1:
        found["fault"] = faults
    return [
        f"{name}: {('; ' if any(',' in value for value in values) else ', ').join(values)}"
        for name, values in found.items()
    ]


def overview(reading: LoadedSuite) -> list[Section]:
    """The comparison; empty for a profile that measured only one cluster."""
    rows, columns = compared(reading)
    if not columns:
        return []
    loads, _ = _loads_and_faults(reading)
    across = _axis_across([*map(_cluster, rows)]) if reading.is_grid else ""
    tables = [] if across else [_table(reading, rows, columns)]
    pictures: list[Picture] = []
    for fault, figure, head, title in columns:
        results = [row[fault] for row in rows if fault in row]
        if across:
            tables.append(_pivot_table(results, figure, head, across))
        quantities = (name for name in numeric_parameters(results) if name != "leader")
        # In a large grid, a ranking or the lines of the highlights say more than dozens of bars.
        has_lines = across and any(sweeps(results, name) for name in quantities)
        if title and not (has_lines or varies_places(reading)):
            pictures += bar_chart(results, figure, title)
    words = [*common_rate_notes(loads), *bound_notes(loads)]
    if any(result.values("messages_per_commit") for result in loads):
        words.append(MESSAGES if reading.is_simulated else COSTS)
    if reading.weighted_percentiles:
        words.append(WEIGHTED)
    if reading.has_old_measures:
        words.append(OLD_MEASURES)
    return [Section("comparison", "Comparison", words, pictures, tables)]


def varies_places(reading: LoadedSuite) -> bool:
    """Whether a grid searches for places. Only its ranking can summarize so many cases."""
    given = [result.case.parameters for result in reading.results]
    return any(len({it.get(name) for it in given}) > 1 for name in ("members", "down"))


def _table(reading: LoadedSuite, rows: Sequence[Row], columns: Sequence[Column]) -> Table:
    common, labels = common_and_distinct([_cluster(row) for row in rows])
    more = () if reading.is_grid else _circumstances(*_loads_and_faults(reading))
    cells = cells_text(result for row in rows for result in row.values())
    caption = f"By {', '.join(axes(rows)) or 'case'}: {cells}"
    table = Table(
        "; ".join(filter(None, [caption, common, *more])),
        ["case" if reading.is_grid else "cluster"],
        [[label] for label in labels],
        leads=True,
    )
    for fault, figure, head, _ in columns:
        table = table.with_column(*figure_column(head, [row.get(fault) for row in rows], figure))
    return with_members(table, [next(iter(row.values())) for row in rows])


def _loads_and_faults(reading: LoadedSuite) -> tuple[list[Result], list[Result]]:
    families = ("throughput", "rate") if reading.is_grid else ("throughput",)
    loads = [result for result in reading.results if result.case.family in families]
    faults = [result for result in reading.results if result.case.family == "election"]
    if reading.is_grid:
        return at_common_rate(loads), faults
    # Of equally common numbers of clients, the first one is chosen.
    loads.sort(key=lambda result: result.case.parameters.get("clients", 0), reverse=True)
    return varying_only(loads, CLUSTER), varying_only(faults, (*CLUSTER, "fault"))


def _with_unit(name: str, value: Value) -> str:
    if isinstance(name, SettingName):
        return str(value)
    if name == "conflicts" and not isinstance(value, str):
        return percent_text(value)
    if value == AUTO:
        return "highest sustained"
    unit = split_unit(name)[1]
    if isinstance(value, str):
        return f"{value} {unit}".rstrip() if value[:1].isdigit() else value
    if unit == "ms" and value >= 1000:
        value, unit = value / 1000, "s"
    return f"{value:.12g} {unit}".replace(" /s", "/s").rstrip()


def _columns(loads: Sequence[Result], faults: Sequence[Result]) -> Iterator[Column]:
    yield Column("", "operations_per_second", "operations/s", "Throughput")
    yield Column("", "p50_ms", "median latency, ms", "Median latency")
    yield Column("", "p99_ms", "p99 latency, ms")
    for fault in dict.fromkeys(map(_fault, faults)):
        yield Column(fault, "p50_ms", f"failover after a {fault}, ms", f"Failover after a {fault}")
    # Messages are the only cost that a simulation or a `Node` has.
    has_chart = any(result.case.is_simulated or result.case.is_node for result in loads)
    yield Column(
        "", "messages_per_commit", "messages per commit", "Messages per commit" * has_chart
    )
    yield Column("", "cpu_per_commit_us", "CPU per commit, µs", "CPU time per commit")
    if any(roles_text(result.case.parameters) for result in loads):
        # Separate roles raise the total, in order to lower these.
        for figure in ("leader_cpu_per_commit_us", "busiest_cpu_per_commit_us"):
            yield Column("", figure, heading(figure))


def _rows(results: Sequence[Result], *, is_grid: bool) -> list[Row]:
    """Join each load with the faults of the same cluster, and describe them by that cluster."""
    rows: dict[object, Row] = {}
    for result in results:
        kept = {
            name: value
            for name, value in result.case.parameters.items()
            if name in CLUSTER or (is_grid and name != "fault")
        }
        subject = result.case.subject.removeprefix(f"{OWN_PREFIX}, ")
        case = replace(result.case, subject=subject, parameters=kept)
        row = rows.setdefault((subject, frozenset(kept.items())), {})
        row[_fault(result)] = replace(result, case=case)
    subjects = [_cluster(row).subject for row in rows.values()]
    return sorted(
        rows.values(),
        key=lambda row: (
            subjects.index(_cluster(row).subject),
            _cluster(row).parameters.get("replicas", 0),
        ),
    )


def _cluster(row: Row) -> Case:
    return next(iter(row.values())).case


def _fault(result: Result) -> str:
    return str(result.case.parameters.get("fault", ""))


def _circumstances(loads: Sequence[Result], faults: Sequence[Result]) -> Iterator[str]:
    for what, results in (("load", loads), ("failover", faults)):
        if results:
            given = own_parameters(results[0].case)
            rest = {name: given[name] for name in given if name not in (*CLUSTER, "fault")}
            if words := format_parameters(rest):
                yield f"{what}: {words}"


def _axis_across(cases: Sequence[Case]) -> str:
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


def _pivot_table(results: Sequence[Result], figure: str, head: str, across: str) -> Table:
    """One figure, with a column for each value of the parameter `across`."""
    head, cells = figure_column(head, results, figure)
    rows: dict[Hashable, tuple[Case, dict[str, str]]] = {}
    values: dict[str, Value | None] = {}  # by the head of the column
    for result, cell in zip(results, cells, strict=True):
        case, column = result.case, _column_head(result.case, across)
        values[column] = case.parameters.get(across)
        rows.setdefault(_row_key(case, across), (case, {}))[1][column] = cell
    heads = sorted(values, key=lambda column: _column_order(values[column]))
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


def _column_head(case: Case, across: str) -> str:
    if across in case.parameters:
        return format_parameter(across, case.parameters[across])
    name = title_text(across)
    return f"{name} does not apply" if across in case.inapplicable else f"{name} not set"


def _column_order(value: Value | None) -> tuple[bool, float]:
    """Numbers ascend, names keep their order, and cases without a value come last."""
    return value is None, value if isinstance(value, int | float) else 0
