"""The comparison in a report: the axes that were swept, and throughput, latency and failover."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raycons.lab.bench.suite.records import AUTO, Case, Result
from raycons.lab.report.conditions import leaders
from raycons.lab.report.curves import bar_chart, varying_only
from raycons.lab.report.formatting import (
    IMPLIED,
    ROLES,
    Value,
    cell_text,
    common_and_distinct,
    format_parameters,
    heading,
    roles_text,
    split_unit,
    title_text,
)
from raycons.lab.report.loading import OLD_MEASURES, LoadedSuite
from raycons.lab.report.lower_bounds import bound_notes
from raycons.lab.report.parts import Section, Table
from raycons.lab.report.peers import OWN_PREFIX
from raycons.lab.report.searches import THROUGHPUT, at_common_rate, common_rate_notes

CLUSTER = ("protocol", *ROLES)  # the parameters in which the rows of a profile differ
COSTS = (
    "Messages between members and CPU time are summed over all members, per acknowledged "
    "operation. They carry over to other hardware better than throughput does. Concurrent "
    "operations are batched, so there can be fewer messages than operations."
)
MESSAGES = (
    "Messages between members are counted per acknowledged operation. Concurrent operations are "
    "batched, so there can be fewer messages than operations."
)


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
        and any(result.values(column.figure) for result in cases)
        and not (reading.is_simulated and column.figure == THROUGHPUT)
    ]
    return rows, columns


def coordinates(rows: Sequence[Row]) -> list[dict[str, str]]:
    """The value of each row on each axis, in words."""
    places, cases = [], [*map(_cluster, rows)]
    is_mixed = not all(roles_text(case.parameters) for case in cases)
    varied = [it for it in ROLES if is_mixed or len({case.parameters[it] for case in cases}) > 1]
    for case in cases:
        roles = {name: case.parameters[name] for name in varied if roles_text(case.parameters)}
        given: dict[str, Value] = {
            "protocol": case.subject.removesuffix(" with separate roles"),
            **{k: v for k, v in case.parameters.items() if k not in (*IMPLIED, *ROLES)},
            "replicas": case.parameters.get("replicas", "none") if is_mixed else "none",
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
            found.setdefault(name, {})[value] = None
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
    loads, faults = _loads_and_faults(reading)
    common, labels = common_and_distinct([_cluster(row) for row in rows])
    if not reading.is_grid:
        common = "; ".join(filter(None, [common, *_circumstances(loads, faults)]))
    table = Table(
        f"By {', '.join(axes(rows)) or 'case'}: median (range of the rounds); {common}",
        ["case" if reading.is_grid else "cluster", *(column.head for column in columns)],
        [
            [label, *(_cell(row.get(column.fault), column.figure) for column in columns)]
            for label, row in zip(labels, rows, strict=True)
        ],
        leads=True,
    ).with_column("leader", [leaders(next(iter(row.values()))) for row in rows])
    pictures = [
        picture
        for fault, figure, _, title in columns
        if title
        for picture in bar_chart([row[fault] for row in rows if fault in row], figure, title)
    ]
    words = [*common_rate_notes(loads), *bound_notes(loads)]
    if any(result.values("messages_per_commit") for result in loads):
        words.append(MESSAGES if reading.is_simulated else COSTS)
    if reading.has_old_measures:
        words.append(OLD_MEASURES)
    return [Section("comparison", "Comparison", words, pictures, [table])]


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
    if value == AUTO:
        return "highest sustained"
    number = value if isinstance(value, str) else f"{value:.12g}"
    return f"{number} {split_unit(name)[1]}".replace(" /s", "/s").rstrip()


def _columns(loads: Sequence[Result], faults: Sequence[Result]) -> Iterator[Column]:
    yield Column("", "operations_per_second", "operations/s", "Throughput")
    yield Column("", "p50_ms", "median latency, ms", "Median latency")
    yield Column("", "p99_ms", "p99 latency, ms")
    for fault in dict.fromkeys(map(_fault, faults)):
        yield Column(fault, "p50_ms", f"failover after a {fault}, ms", f"Failover after a {fault}")
    yield Column("", "messages_per_commit", "messages per commit")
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
            given = results[0].case.parameters
            rest = {name: given[name] for name in given if name not in (*CLUSTER, "fault")}
            yield f"{what}: {format_parameters(rest)}"


def _cell(result: Result | None, figure: str) -> str:
    if result is None:
        return ""
    if result.problem and not result.rounds:
        return "not measured" if result.absent else "failed"
    return cell_text(result, figure)
