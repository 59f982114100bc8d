"""Prepares the cases of a run for a reader. Rows of data keep the stored values instead.

A leader gets the name of its region, a matrix of round trips becomes the name of a table, and a
protocol that violated safety carries that in its name. So every chart and table that names a case
shows these. Parameters that all cases share are noted, so that captions can leave them out.
Each protocol gets its color here, each uneven comparison its remark, and each location its weight.
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import asdict, replace

from raycons.charts.plot import MAX_SERIES
from raycons.lab.bench.suite.records import OMITTED_DEFAULTS, Case, Result
from raycons.lab.report.analysis.locations import weighted
from raycons.lab.report.analysis.searches import THROUGHPUT
from raycons.lab.report.analysis.violations import marked_subject, protocol_name, violations
from raycons.lab.report.content.peers import OWN_PREFIX
from raycons.lab.report.elements.formatting import (
    ROLES,
    LabeledCase,
    SettingName,
    Value,
    member_name,
    roles_text,
)
from raycons.lab.report.loading import LoadedSuite

Matrix = tuple[str, tuple[str, ...]]  # round trips as JSON, and the labels of the rows

# A `Node` has its own timers and storage, whether or not a sweep sets these.
BUILT_IN_ONLY = (
    "election_timeout_ms", "heartbeat_ms", "pre_vote", "raft", "quorums", "transport", "storage"
)  # fmt: skip

# Why a number was not measured on equal terms with those beside it.
CLOSED_CONNECTION = "only the built-in protocols notice a closed connection"
CLIENT_TIMEOUT = "a Node's clients wait out their timeout at a silent member"
BATCHING = "only the built-in protocols batch automatically"


def labeled(reading: LoadedSuite) -> LoadedSuite:
    """The same run, with a `LabeledCase` in each result."""
    names = dict.fromkeys(name for result in reading.results for name in result.case.parameters)
    tables, broken = matrices(reading.results), violations(reading.results)
    settings = {name for result in reading.results for name in result.case.setting_names}
    cases = []
    for case in (result.case for result in reading.results):
        lacking = [name for name in BUILT_IN_ONLY if case.is_node and name not in case.parameters]
        inapplicable = tuple(
            dict.fromkeys([*case.inapplicable, *filter(names.__contains__, lacking)])
        )
        inapplicable = tuple(SettingName(it) if it in settings else it for it in inapplicable)
        subject, parameters = marked_subject(case, broken), _named_values(case, tables)
        if reading.is_grid:
            subject = subject.removeprefix(f"{OWN_PREFIX}, ")
            for name in names:
                if name in OMITTED_DEFAULTS and name not in inapplicable:
                    parameters[name] = parameters.pop(name, OMITTED_DEFAULTS[name])  # in one order
        cases.append(
            replace(case, subject=subject, parameters=parameters, inapplicable=inapplicable)
        )
    shared = _shared(cases, has_violations=bool(broken))
    protocols = [*dict.fromkeys(map(protocol_name, cases))]
    results = []
    for result, case in zip(reading.results, cases, strict=True):
        own = LabeledCase(
            **asdict(case),
            stored=result.case,
            shared=shared,
            color=protocols.index(protocol_name(case)) % MAX_SERIES if protocols[1:] else None,
            remarks=remarks(result, reading.results),
        )
        results.append(replace(result, case=own))
    return weighted(reading._replace(results=results))


def matrices(results: Sequence[Result]) -> dict[Matrix, str]:
    """The name of each matrix of round trips in these stored results."""
    found = dict.fromkeys(filter(None, (_matrix(result.case) for result in results)))
    return {matrix: f"table {number}" for number, matrix in enumerate(found, 1)}


def _matrix(case: Case) -> Matrix | None:
    rtt_ms = case.parameters.get("rtt_ms")
    return (rtt_ms, case.places or case.labels) if isinstance(rtt_ms, str) else None


def _named_values(case: Case, tables: Mapping[Matrix, str]) -> dict[str, Value]:
    parameters = {
        SettingName(name) if name in case.setting_names else name: value
        for name, value in case.parameters.items()
        if name != "locations"  # they are no axis, so only the setup states them
    }
    if matrix := _matrix(case):
        parameters["rtt_ms"] = tables[matrix]
    if "members" in parameters:
        parameters["members"] = " + ".join(case.labels)  # in a label, commas separate parameters
    if case.labels and isinstance(leader := parameters.get("leader"), int):
        parameters["leader"] = member_name(case, leader)
    return parameters


def _shared(cases: Sequence[Case], *, has_violations: bool) -> dict[str, Value]:
    """The parameters that have one value wherever they apply; "protocol" stands for the subject."""
    # With separate roles, `replicas` counts something else.
    is_mixed = len({bool(roles_text(case.parameters)) for case in cases}) > 1
    shared: dict[str, Value] = {}
    if len({case.subject for case in cases}) == 1 and not has_violations:
        shared["protocol"] = cases[0].subject
    for name in dict.fromkeys(name for case in cases for name in case.parameters):
        if name not in ("protocol", "fault", *(ROLES if is_mixed else ())):
            values = {it.parameters.get(name) for it in cases if name not in it.inapplicable}
            if len(values) == 1 and (value := values.pop()) is not None:
                shared[name] = value
    return shared


def remarks(result: Result, results: Sequence[Result]) -> dict[str, str]:
    """For each figure of a `Node` that the built-in protocols have an advantage in, the reason."""
    case, fault = result.case, result.case.parameters.get("fault")
    rivals = (it.case for it in results if it.case.parameters.get("fault") == fault)
    if not case.is_node or all(rival.is_node for rival in rivals):
        return {}
    if fault in ("kill", "node"):
        return {"p50_ms": CLOSED_CONNECTION}
    if fault is not None:
        has_no_leader = any(taken.client_member for taken in result.rounds)
        return {"p50_ms": CLIENT_TIMEOUT} if has_no_leader else {}
    if case.parameters.get("clients") == 1:
        return {}  # there is nothing to batch
    return dict.fromkeys((THROUGHPUT, "messages_per_commit"), BATCHING)
