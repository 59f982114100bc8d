"""Readable names with units, and what distinguishes cases.

Figures and parameters carry their unit at the end of their name: p50_ms, value_bytes.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from raycons.lab.bench.suite.records import AUTO, PER_CLIENT, PER_PROCESS, Case, Result, Spread
from raycons.lab.bench.suite.statistics import MIN_SAMPLES, POOLED_FAMILIES
from raycons.lab.report.analysis.lower_bounds import AT_LEAST, is_lower_bound
from raycons.lab.report.analysis.searches import (
    PEAK_LATENCY,
    THROUGHPUT,
    common_rate_text,
    is_search,
)
from raycons.lab.report.analysis.violations import SEPARATE_ROLES
from raycons.util.formatting import format_bytes, format_duration, format_number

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
    "pre_vote": "pre-vote",
    "raft": "Raft settings",
    "conflicts": "conflict share",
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
FEW_SAMPLES = "too few samples"
MORE_IS_BETTER = {"/s": True, "µs": False, "ms": False, "s": False, "bytes": False, "%": False}


class LabeledCase(Case, frozen=True, kw_only=True):
    """A case in the words of a report; see `labeling`."""

    stored: Case
    shared: Mapping[str, Value]  # with all other cases of the run to which they apply
    color: int | None  # of its protocol; None if the run has only one
    remarks: Mapping[str, str]  # by figure; see `labeling.remarks`


class SettingName(str):
    """The name of a class attribute that a sweep varies. It is shown as it is, without a unit."""

    __slots__ = ()


def protocol_color(case: Case) -> int | None:
    """The color of a case in every chart; None if a chart may choose."""
    return case.color if isinstance(case, LabeledCase) else None


def remark(case: Case, figure: str) -> str:
    """A suffix for a number that compares unevenly with those of other protocols, or ""."""
    return f" (uneven: {words})" if (words := _remark(case, figure)) else ""


def remark_notes(results: Iterable[Result], figure: str) -> str:
    """The same for the caption of a chart, in sentences."""
    found = dict.fromkeys((it.case.subject, _remark(it.case, figure)) for it in results)
    return " ".join(f"The comparison with {name} is uneven: {it}." for name, it in found if it)


def _remark(case: Case, figure: str) -> str:
    return case.remarks.get(figure, "") if isinstance(case, LabeledCase) else ""


def stored_case(case: Case) -> Case:
    """A case as its file has it."""
    return case.stored if isinstance(case, LabeledCase) else case


def shared_parameters(case: Case) -> Mapping[str, Value]:
    """The parameters that a report states once for all cases."""
    return case.shared if isinstance(case, LabeledCase) else {}


def own_parameters(case: Case) -> dict[str, Value]:
    """The parameters that a caption or a label must state."""
    shared = shared_parameters(case)
    return {name: value for name, value in case.parameters.items() if name not in shared}


def member_name(case: Case, member: int) -> str:
    """The label of a member, such as its region, or else its number."""
    if not 0 < member <= len(case.labels):
        return str(member)
    label = case.labels[member - 1]
    return label if case.labels.count(label) == 1 else f"{label} (m{member})"


def split_unit(name: str) -> tuple[str, str]:
    """A name without its unit, and the unit; "" for a plain number.

    >>> split_unit("operations_per_second"), split_unit("p50_ms"), split_unit("clients")
    (('operations', '/s'), ('p50', 'ms'), ('clients', ''))
    """
    if isinstance(name, SettingName):
        return name, ""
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
    return name if isinstance(name, SettingName) else TITLE_NAMES.get(name, split_unit(name)[0])


def format_figure(name: str, value: float) -> str:
    """A figure's value for a table whose heading has the unit."""
    return format_bytes(value) if split_unit(name)[1] == "bytes" else format_number(value)


def with_spread(name: str, values: Sequence[float]) -> str:
    """The median of the rounds, with the smallest and the largest.

    >>> with_spread("p50_ms", [2.0, 1.0, 4.0]), with_spread("p50_ms", [2.0]), with_spread("x", [])
    ('2 (1 to 4)', '2', '')
    """
    return _spread_text(name, Spread.of(values)) if values else ""


def figure_text(result: Result, name: str, *, with_unit: bool = False) -> str:
    """A figure with the range of its rounds, or else the outcome of its case, if it has one.

    A time in milliseconds can be written `with_unit`, which is seconds from one second on.
    """
    if not result.values(name):
        return missing_reason(result, name)
    if name == THROUGHPUT and all(taken.confirmed_rate == 0 for taken in result.rounds):
        return "no rate"
    text = _spread_text(name, result.spread(name), with_unit=with_unit)
    return AT_LEAST * is_lower_bound(result, name) + text + peak_latency(result, name)


def missing_reason(result: Result, figure: str) -> str:
    """Why a case lacks a figure; "" if it has the figure, or is not meant to."""
    if result.outcome or result.values(figure):
        return result.outcome
    if result.problem and not result.rounds:
        return "not measured" if result.absent else "failed"
    is_load = result.case.is_load and not is_search(result)
    return FEW_SAMPLES * bool(is_load and figure in MIN_SAMPLES and result.values("p50_ms"))


def cells_text(results: Iterable[Result]) -> str:
    """What the cells of a table of these results are, for its caption."""
    if all(result.case.family not in POOLED_FAMILIES for result in results):
        return "median (range of the rounds)"
    return (
        "failover times over the trials of all rounds, other values the median of the rounds"
        " (range of the rounds)"
    )


def peak_latency(result: Result, figure: str) -> str:
    """A suffix for the highest rate of a search, whose other figures are those of a lower rate."""
    latency_ms = result.pooled.get(PEAK_LATENCY) if figure == THROUGHPUT else None
    return "" if latency_ms is None else f" (at a median of {format_duration(latency_ms)})"


def reaches_seconds(results: Iterable[Result], name: str) -> bool:
    """Whether a figure is in milliseconds, and one of its values is a second or more."""
    values = (one for it in results if it.values(name) for one in it.spread(name))
    return split_unit(name)[1] == "ms" and any(round(value) >= 1000 for value in values)


def figure_column(head: str, results: Sequence[Result | None], name: str) -> tuple[str, list[str]]:
    """The head and the cells of a figure. If times reach a second, each has its own unit."""
    with_unit = reaches_seconds(filter(None, results), name)
    cells = ["" if it is None else _cell_text(it, name, with_unit=with_unit) for it in results]
    return head.removesuffix(", ms") if with_unit else head, cells


def _cell_text(result: Result, name: str, *, with_unit: bool) -> str:
    if not result.values(name):
        return missing_reason(result, name)
    text, rate = figure_text(result, name, with_unit=with_unit), common_rate_text([result])
    # Beside a throughput, a figure names its own rate if it was measured at another one.
    text = f"{text} {rate}" if text and rate and name != THROUGHPUT else text
    return text + remark(result.case, name)


def roles_text(parameters: Mapping[str, Value]) -> str:
    """Separate roles as for --roles, such as "2,3,3,2"; "" without them."""
    has_roles = parameters.keys() >= {*ROLES}
    return ",".join(str(parameters[name]) for name in ROLES) if has_roles else ""


def _spread_text(name: str, values: Spread, *, with_unit: bool = False) -> str:
    middle, least, most = (
        format_duration(value) if with_unit else format_figure(name, value) for value in values
    )
    if least == most:
        return middle
    if with_unit and least.split()[1] == most.split()[1]:
        least = least.split()[0]
    return f"{middle} ({least} to {most})"


def format_parameter(name: str, value: Value) -> str:
    """A parameter with its value, as text.

    >>> format_parameter("clients", 64), format_parameter("replicas", 1)
    ('64 clients', '1 replica')
    >>> format_parameter("value_bytes", 1024), format_parameter("rtt_ms", 100.4)
    ('value 1 KiB', 'added rtt 100.4 ms')
    >>> format_parameter("storage", "disk"), format_parameter("timeout_ms", "12-24")
    ('disk', 'timeout 12-24 ms')
    >>> format_parameter("election_timeout_ms", 1250), format_parameter("heartbeat_ms", "default")
    ('election timeout 1.25 s', 'default heartbeat')
    >>> format_parameter("conflicts", 0.02), format_parameter(SettingName("linger_s"), 0.005)
    ('2 % conflicts', 'linger_s=0.005')
    """
    if isinstance(name, SettingName):
        return f"{name}={value}"
    if name == "conflicts":
        return (
            f"conflicts {value}" if isinstance(value, str) else f"{percent_text(value)} conflicts"
        )
    words, unit = split_unit(name)
    if name in UNLABELLED:
        return str(value)
    if name == "down":
        return "nothing down" if value == "none" else f"{value} down"
    if value == AUTO:
        return "highest sustained rate"
    if name == "rtt_ms":  # on top of the network's own, which `conditions` reports
        if not value:
            return "no added delay"
        words, unit = "added rtt", "" if isinstance(value, str) else unit
    if name in ("pre_vote", "raft"):
        words = title_text(name)
    if value == "default":
        return f"default {words}"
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
        return f"{words} {f'{value:,} B' if value % 512 else format_bytes(value)}"
    if unit == "ms" and value >= 1000:
        return f"{words} {value / 1000:.12g} s"
    return f"{words} {value:,.12g}{'' if unit == '/s' else ' '}{unit}".rstrip()


def percent_text(share: float) -> str:
    """A share from 0 to 1 as a percentage."""
    return f"{100 * share:.6g} %"


def format_parameters(values: Mapping[str, Value]) -> str:
    """Several parameters with their values, as text."""
    return ", ".join(format_parameter(k, value) for k, value in values.items() if k not in IMPLIED)


def common_and_distinct(cases: Sequence[Case], without: str = "") -> tuple[str, list[str]]:
    """The common properties of all cases, and for each case those that distinguish it.

    Both leave out what the whole run shares.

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
    is_stated = cases[0].subject in labels or "protocol" in shared_parameters(cases[0])
    subject = cases[0].subject if one_subject and not is_stated else ""
    return _join_nonempty(subject, format_parameters(common)), labels


def outcome_notes(results: Sequence[Result], figure: str = "p50_ms") -> str:
    """Sentences on the cases that lack a figure, and so have no line or bar."""
    labels = common_and_distinct([result.case for result in results])[1] if results else []
    alike: dict[str, list[tuple[str, str]]] = {}
    for label, result in zip(labels, results, strict=True):
        alike.setdefault(result.case.subject, []).append((label, missing_reason(result, figure)))
    notes = []
    for subject, cases in alike.items():
        is_uniform = len({reason for _, reason in cases}) == 1
        notes += [(subject, cases[0][1])] if is_uniform else cases
    return " ".join(f"{label}: {reason}." for label, reason in notes if reason)


def sentences(*parts: str) -> str:
    """Join the parts of a caption, of which the first needs no period if it is alone.

    >>> sentences("kill", "", "Bars span the rounds."), sentences("kill", ""), sentences("", "A.")
    ('kill. Bars span the rounds.', 'kill', 'A.')
    """
    *others, last = [*filter(None, parts)] or [""]
    return " ".join([*(f"{part.removesuffix('.')}." for part in others), last])


def _with_roles_together(case: Case, without: str, *, as_one: bool) -> Case:
    """Keep a case's own parameters, with roles in order, or `as_one` if others have none."""
    own = own_parameters(case)
    if not roles_text(case.parameters):
        return replace(case, parameters=own)
    roles = {name: own[name] for name in ROLES if name in own and name != without}
    others = {name: value for name, value in own.items() if name not in ROLES}
    if as_one:
        roles = {"roles": format_parameters(roles)}
    subject = case.subject.removesuffix(SEPARATE_ROLES)
    return replace(case, subject=subject, parameters=roles | others)


def _join_nonempty(*parts: str) -> str:
    return ", ".join(part for part in parts if part)
