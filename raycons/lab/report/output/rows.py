"""The results as one flat table, for CSV and pandas."""

import csv
import io
import statistics
from collections.abc import Mapping, Sequence

from raycons.lab.bench.suite.records import (
    AUTO,
    OMITTED_DEFAULTS,
    PER_CLIENT,
    PER_PROCESS,
    Case,
    RateStep,
    Result,
    Round,
    Violation,
)
from raycons.lab.bench.suite.statistics import POOLED_FAMILIES, is_sustained
from raycons.lab.report.analysis.searches import sustains
from raycons.lab.report.analysis.violations import marked_subject, violations
from raycons.lab.report.elements.formatting import Value, roles_text
from raycons.util.spreadsheets import escape_formula

Row = dict[str, Value | None]

SETTINGS = ("seconds", "keys", "heartbeat_ms")
# Failover times must not share a column with the latencies of operations.
FAILOVER_COLUMNS = {"p50_ms": "failover_ms"} | {
    name: f"failover_{name}" for name in ("min_ms", "mean_ms", "p99_ms", "max_ms")
}


def case_columns(case: Case, broken: Mapping[str, Violation]) -> Row:
    """The columns that identify a case. "none" is a string, because `groupby` drops a None.

    The `system` of a `broken` node has its mark, so that a legend made from these rows shows it.
    """
    return {
        "case": case.name,
        "family": case.family,
        "system": marked_subject(case, broken) if case.is_node else case.subject,
        **case.parameters,
        **({"max_p99_ms": case.max_p99_ms} if case.max_p99_ms else {}),
        **_load_columns(case),
        **({"pre_vote": False} if "pre_vote" in case.parameters else {}),
        **_member_label(case, case.parameters.get("leader")),
        **(rate_columns(None) if case.parameters.get("offered_per_second") == AUTO else {}),
        "roles": roles_text(case.parameters) or "none",
        "fault": case.parameters.get("fault", "none"),
    }


def rate_columns(rate: float | None) -> Row:
    """The columns that identify a step in a search for the highest rate."""
    return {"offered_per_second": rate, "rate": rate}


def round_rows(results: Sequence[Result]) -> list[Row]:
    """One row per case, round and rate, including a failed round. All rows have the same keys."""
    rows: list[Row] = []
    broken = violations(results)
    varied = {name for result in results for name in result.case.parameters}
    for result in results:
        labels = _omitted_columns(result.case, varied) | case_columns(result.case, broken)
        if result.violation:
            labels["violation"] = result.violation.invariant
        names = FAILOVER_COLUMNS if result.case.family in POOLED_FAMILIES else {}
        for number, taken in enumerate(result.rounds):
            parts: Sequence[Round | RateStep] = taken.steps or [taken]
            for part in parts:
                row = labels | (rate_columns(part.rate) if isinstance(part, RateStep) else {})
                row["round"] = number
                row |= {names.get(name, name): value for name, value in part.figures.items()}
                row |= {name: result.settings[name] for name in SETTINGS if name in result.settings}
                if taken.seconds:
                    row["seconds"] = taken.seconds
                if isinstance(part, RateStep):
                    row |= _step_columns(taken, part)
                elif (rate := row.get("rate")) and "offered" in row:
                    row["sustained"] = is_sustained(part.figures, float(rate))
                if part.limited_by:
                    row["limited_by"] = part.limited_by
                if taken.leader is not None:
                    row |= {"leader": taken.leader, "leader_changed": taken.leader_changed}
                    row |= _member_label(result.case, taken.leader)
                if taken.new_leader is not None:
                    row["new_leader"] = taken.new_leader
                    row |= _member_label(result.case, taken.new_leader, "new_leader_label")
                row |= _location_columns(result.case, taken, part)
                if taken.linearizable is not None:
                    row["linearizable"] = taken.linearizable
                rows.append(row | _node_columns(taken))
        if result.outcome:
            rows.append(
                {**labels, "round": 0, "outcome": result.outcome, "problem": result.problem}
            )
        elif result.problem:
            rows.append({**labels, "round": len(result.rounds), "problem": result.problem})
    first = (name for result in results for name in case_columns(result.case, broken))
    empty: Row = dict.fromkeys([*first, *(name for row in rows for name in row), "problem"])
    return [empty | row for row in rows]


def to_csv(results: Sequence[Result]) -> str:
    """The rows of `round_rows`, with a header. No text is a formula of a spreadsheet."""
    rows, text = round_rows(results), io.StringIO()
    csv.writer(text).writerows(
        [escape_formula(cell) if isinstance(cell, str) else cell for cell in line]
        for line in (rows[0].keys() if rows else (), *(row.values() for row in rows))
    )
    return text.getvalue()


def _omitted_columns(case: Case, varied: set[str]) -> Row:
    """The defaults of the parameters that only other cases state, unless they do not apply."""
    defaults: Row = {"quorums": "majority", "raft": "default", "pre_vote": True, "jitter_ms": 0.0}
    defaults |= {name: OMITTED_DEFAULTS[name] for name in ("members", "down", "read_level")}
    ignored = set(case.inapplicable) - (set() if case.is_node else {"quorums"})  # Raft has those
    return {name: value for name, value in defaults.items() if name in varied - ignored}


def _member_label(case: Case, member: Value | None, column: str = "leader_label") -> Row:
    if isinstance(member, int) and member <= len(case.labels):
        return {column: case.labels[member - 1]}
    return {}


def _location_columns(case: Case, taken: Round, part: Round | RateStep) -> Row:
    """Where the clients were, and the latency at each of their locations."""
    row: Row = {}
    if member := taken.client_member:
        row = {"client_member": member, **_member_label(case, member, "client_member_label")}
    if isinstance(part, Round) or part.rate == taken.confirmed_rate:
        for name in ("p50_ms", "p99_ms"):
            row |= {f"{name}_{at}": it[name] for at, it in taken.by_location.items() if name in it}
    return row


def _load_columns(case: Case) -> Row:
    """The arguments `connections` and `rate` of a sweep, as numbers."""
    given = case.parameters
    counted = {PER_CLIENT: "clients", PER_PROCESS: "processes"}.get(str(given.get("connections")))
    connections, clients = given.get(counted or "connections"), given.get("clients")
    if isinstance(connections, int) and isinstance(clients, int) and "protocol" in given:
        counted = "clients" if clients < connections else counted
    sources = {"connections": counted, "rate": "offered_per_second"}
    return {column: given[name] for column, name in sources.items() if name and name in given}


def _step_columns(taken: Round, step: RateStep) -> Row:
    return {
        "sustained": sustains(taken, step),
        "confirmed": step.rate == taken.confirmed_rate,
        **({"seconds": step.seconds} if step.seconds else {}),
    }


def _node_columns(taken: Round) -> Row:
    if not taken.nodes:
        return {}
    rtts_ms = [node.rtt_ms for node in taken.nodes if node.members and node.rtt_ms is not None]
    return {
        "client_processes": sum(node.clients for node in taken.nodes),
        **({"network_rtt_ms": statistics.median(rtts_ms)} if rtts_ms else {}),
        "other_load_percent": max(node.other_load_percent for node in taken.nodes),
        "member_hosts": "; ".join(sorted({node.host for node in taken.nodes if node.members})),
        "client_hosts": "; ".join(sorted({node.host for node in taken.nodes if node.clients})),
    }
