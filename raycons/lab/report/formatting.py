"""Readable names with units, and what distinguishes cases.

Figures and parameters carry their unit at the end of their name: p50_ms, value_bytes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from raycons.lab.bench.suite.records import AUTO, PER_CLIENT, PER_PROCESS, Case, Result
from raycons.lab.report.lower_bounds import AT_LEAST, is_lower_bound
from raycons.lab.report.noise import Spread, figure_spread, spread
from raycons.lab.report.searches import THROUGHPUT, common_rate_text
from raycons.util.formatting import format_bytes, format_number

Value = str | int | float

UNITS = {
    "_per_second": "/s",
    "_us": "µs",
    "_ms": "ms",
    "_s": "s",
    "_bytes": "bytes",
    "_percent": "%",
}
HEADINGS = {
    "p999": "p99.9",
    "cpu per commit": "CPU per commit",
    "leader cpu per commit": "leader's CPU per commit",
    "busiest cpu per commit": "busiest member's CPU per commit",
    "client cpu": "client CPU, cores",
    "member cpu": "member CPU, cores",
    "restless": "churn",
}
TITLE_NAMES = {
    "operations_per_second": "throughput",
    "p50_ms": "median latency",
    "p99_ms": "99th percentile latency",
    "max_p99_ms": "p99 bound",
    "rtt_ms": "added round-trip time",
    "value_bytes": "value size",
    "offered_per_second": "offered rate",
    "resident_bytes": "memory per member",
    "store_bytes": "store size per member",
    "snapshot_bytes": "data sent to a new member",
    "idle_percent": "CPU time of an idle cluster",
    "p99_quiet_ms": "99th percentile latency",
    "p99_joining_ms": "p99 latency while a member joins",
    "join_s": "time until a new member votes",
    "restart_s": "member restart time",
}
# parameters that are shown without their names, because the values are clear
UNLABELLED = (
    "backend", "operation", "transport", "storage", "fault", "distribution", "load", "roles",
    "quorums",
)  # fmt: skip
SINGULARS = {"processes": "process", "proxies": "proxy"}
# parameters that are not shown, because the subject and the operation imply them
IMPLIED = ("protocol", "read_share")
ROLES = ("proposers", "acceptors", "replicas", "proxies")  # in the order of --roles
MORE_IS_BETTER = {"/s": True, "µs": False, "ms": False, "s": False, "bytes": False, "%": False}


def split_unit(name: str) -> tuple[str, str]:
    """A name without its unit, and the unit; "" for a plain number.

    >>> split_unit("operations_per_second"), split_unit("p50_ms"), split_unit("clients")
    (('operations', '/s'), ('p50', 'ms'), ('clients', ''))
    """
    for ending, unit in UNITS.items():
        if name.endswith(ending) and name != ending:
            return name.removesuffix(ending).replace("_", " "), unit
    return name.replace("_", " "), ""


def heading(name: str) -> str:
    """The heading of a column or axis for a figure.

    >>> heading("operations_per_second"), heading("p999_ms")
    ('operations/s', 'p99.9, ms')
    """
    words, unit = split_unit(name)
    words = HEADINGS.get(words, words)
    return words + unit if unit == "/s" else f"{words}, {unit}" if unit else words


def title_text(name: str) -> str:
    """A figure or parameter in the title of a picture.

    >>> title_text("p50_ms"), title_text("resident_bytes")
    ('median latency', 'memory per member')
    """
    return TITLE_NAMES.get(name, split_unit(name)[0])


def format_figure(name: str, value: float) -> str:
    """A figure's value for a table whose heading has the unit."""
    return format_bytes(value) if split_unit(name)[1] == "bytes" else format_number(value)


def with_spread(name: str, values: Sequence[float]) -> str:
    """The median of the rounds, with the smallest and the largest.

    >>> with_spread("p50_ms", [2.0, 1.0, 4.0]), with_spread("p50_ms", [2.0]), with_spread("x", [])
    ('2 (1 to 4)', '2', '')
    """
    return _spread_text(name, spread(values)) if values else ""


def figure_text(result: Result, name: str) -> str:
    """A figure with the range of its rounds; "" if it was not measured."""
    if not result.values(name):
        return ""
    if name == THROUGHPUT and all(taken.confirmed_rate == 0 for taken in result.rounds):
        return "no rate"
    return AT_LEAST * is_lower_bound(result, name) + _spread_text(name, figure_spread(result, name))


def cell_text(result: Result, name: str) -> str:
    """A figure beside a throughput, with its own rate if it was measured at another one."""
    text, rate = figure_text(result, name), common_rate_text([result])
    return f"{text} {rate}" if text and rate and name != THROUGHPUT else text


def roles_text(parameters: Mapping[str, Value]) -> str:
    """Separate roles as for --roles, such as "2,3,3,2"; "" without them."""
    has_roles = parameters.keys() >= {*ROLES}
    return ",".join(str(parameters[name]) for name in ROLES) if has_roles else ""


def _spread_text(name: str, values: Spread) -> str:
    middle, least, most = (format_figure(name, value) for value in values)
    return middle if least == most else f"{middle} ({least} to {most})"


def format_parameter(name: str, value: Value) -> str:
    """A parameter with its value, as text.

    >>> format_parameter("clients", 64), format_parameter("replicas", 1)
    ('64 clients', '1 replica')
    >>> format_parameter("value_bytes", 1024)
    'value 1 KiB'
    >>> format_parameter("storage", "disk"), format_parameter("timeout_ms", "12-24")
    ('disk', 'timeout 12-24 ms')
    """
    words, unit = split_unit(name)
    if name in UNLABELLED:
        return str(value)
    if value == AUTO:
        return "highest sustained rate"
    if name == "rtt_ms":  # on top of the network's own, which `conditions` reports
        if not value:
            return "no added delay"
        words = "added rtt"
    if name == "max_p99_ms":
        words = "p99 within"
    if value == 1 and name in SINGULARS:
        return f"1 {SINGULARS[name]}"
    if value in (PER_CLIENT, PER_PROCESS):
        return str(value).replace("one", "one connection")
    if isinstance(value, str):
        return f"{words} {value} {unit}".rstrip()
    if words.endswith("s") and not unit:
        return f"{format_number(value)} {words.removesuffix('s') if value == 1 else words}"
    if unit == "bytes":
        return f"{words} {format_bytes(value)}"
    shown = f"{value:,}" if isinstance(value, int) else format_number(value)
    return f"{words} {shown}{'' if unit == '/s' else ' '}{unit}".rstrip()


def format_parameters(values: Mapping[str, Value]) -> str:
    """Several parameters with their values, as text."""
    return ", ".join(format_parameter(k, value) for k, value in values.items() if k not in IMPLIED)


def common_and_distinct(cases: Sequence[Case], without: str = "") -> tuple[str, list[str]]:
    """The common properties of all cases, and for each case those that distinguish it.

    Args:
        cases: at least one.
        without: a parameter that is shown elsewhere, such as on an axis.
    """
    is_mixed = not all(roles_text(case.parameters) for case in cases)
    cases = [_with_roles_together(case, without, as_one=is_mixed) for case in cases]
    first = cases[0].parameters
    common = {
        name: value
        for name, value in first.items()
        if name != without and all(case.parameters.get(name) == value for case in cases)
    }
    one_subject = len({case.subject for case in cases}) == 1
    labels = []
    for case in cases:
        own = {k: v for k, v in case.parameters.items() if k not in common and k != without}
        told = format_parameters(own)
        labels.append(_join_nonempty("" if one_subject and told else case.subject, told))
    subject = "" if cases[0].subject in labels or not one_subject else cases[0].subject
    return _join_nonempty(subject, format_parameters(common)), labels


def _with_roles_together(case: Case, without: str, *, as_one: bool) -> Case:
    """List separate roles in order, or `as_one` parameter beside clusters that have none."""
    if not roles_text(case.parameters):
        return case
    roles = {name: case.parameters[name] for name in ROLES if name != without}
    others = {name: value for name, value in case.parameters.items() if name not in ROLES}
    if as_one:
        roles = {"roles": format_parameters(roles)}
    subject = case.subject.removesuffix(" with separate roles")
    return replace(case, subject=subject, parameters=roles | others)


def _join_nonempty(*parts: str) -> str:
    return ", ".join(part for part in parts if part)
