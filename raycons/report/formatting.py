"""Readable names with units, and what distinguishes cases.

Figures and parameters carry their unit at the end of their name: p50_ms, value_bytes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from raycons.bench.suite.records import Case
from raycons.report.noise import spread

Value = str | int | float

UNITS = {"_per_second": "/s", "_ms": "ms", "_s": "s", "_bytes": "bytes", "_percent": "%"}
SPOKEN = {
    "operations_per_second": "throughput",
    "p50_ms": "median latency",
    "p99_ms": "99th percentile of latency",
    "value_bytes": "size of values",
    "offered_per_second": "offered rate",
    "resident_bytes": "memory of a member",
    "store_bytes": "store of a member",
    "snapshot_bytes": "data sent to a new member",
    "idle_percent": "processor time of an idle cluster",
    "p99_quiet_ms": "99th percentile of latency",
    "p99_joining_ms": "the same while a member joins",
    "join_s": "time until a new member votes",
    "restart_s": "time from a member's start to serving",
}
# parameters that are shown without their names, because the values are clear
PLAIN = ("operation", "transport", "storage", "fault", "distribution")
# parameters that are not shown, because the subject and the operation imply them
IMPLIED = ("protocol", "read_share")
MORE_IS_BETTER = {"/s": True, "ms": False, "s": False, "bytes": False, "%": False}


def split(name: str) -> tuple[str, str]:
    """A name without its unit, and the unit; "" for a plain number.

    >>> split("operations_per_second"), split("p50_ms"), split("clients")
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
    words, unit = split(name)
    words = {"p999": "p99.9"}.get(words, words)
    return words + unit if unit == "/s" else f"{words}, {unit}" if unit else words


def spoken(name: str) -> str:
    """A figure or parameter in the title of a picture.

    >>> spoken("p50_ms"), spoken("resident_bytes")
    ('median latency', 'memory of a member')
    """
    return SPOKEN.get(name, split(name)[0])


def number(value: float) -> str:
    """A number with at least three significant digits.

    >>> number(39612.4), number(4.126), number(0.0312), number(120.0)
    ('39,612', '4.13', '0.0312', '120')
    """
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def short(value: float) -> str:
    """A number for narrow places.

    >>> short(39612.4), short(1000), short(2.5e6), short(0.5)
    ('39.6k', '1k', '2.5M', '0.5')
    """
    for size, letter in ((1e9, "G"), (1e6, "M"), (1e3, "k")):
        if abs(value) >= size:
            return f"{value / size:.3g}{letter}"
    return f"{value:.3g}"


def size(count: float) -> str:
    """A number of bytes, with a suitable unit.

    >>> size(1000), size(65536), size(1.5 * 1024**3)
    ('1,000 B', '64 KiB', '1.5 GiB')
    """
    for power, unit in ((3, "GiB"), (2, "MiB"), (1, "KiB")):
        if count >= 1024**power:
            return f"{number(count / 1024**power)} {unit}"
    return f"{number(count)} B"


def measured(name: str, value: float) -> str:
    """A figure's value for a table whose heading has the unit."""
    return size(value) if split(name)[1] == "bytes" else number(value)


def with_spread(name: str, values: Sequence[float]) -> str:
    """The median of the rounds, with the smallest and the largest.

    >>> with_spread("p50_ms", [2.0, 1.0, 4.0]), with_spread("p50_ms", [2.0]), with_spread("x", [])
    ('2 (1 to 4)', '2', '')
    """
    if not values:
        return ""
    middle, least, most = (measured(name, value) for value in spread(values))
    return middle if least == most else f"{middle} ({least} to {most})"


def parameter(name: str, value: Value) -> str:
    """A parameter with its value, as text.

    >>> parameter("clients", 64), parameter("replicas", 1), parameter("value_bytes", 1024)
    ('64 clients', '1 replica', 'value 1 KiB')
    >>> parameter("storage", "disk"), parameter("timeout_ms", "12-24")
    ('disk', 'timeout 12-24 ms')
    """
    words, unit = split(name)
    if name in PLAIN:
        return str(value)
    if isinstance(value, str):
        return f"{words} {value} {unit}".rstrip()
    if words.endswith("s") and not unit:
        return f"{number(value)} {words.removesuffix('s') if value == 1 else words}"
    if unit == "bytes":
        return f"{words} {size(value)}"
    shown = f"{value:,}" if isinstance(value, int) else number(value)
    return f"{words} {shown}{'' if unit == '/s' else ' '}{unit}".rstrip()


def parameters(values: Mapping[str, Value]) -> str:
    """Several parameters with their values, as text."""
    return ", ".join(parameter(k, value) for k, value in values.items() if k not in IMPLIED)


def distinguished(cases: Sequence[Case], without: str = "") -> tuple[str, list[str]]:
    """The common properties of all cases, and for each case those that distinguish it.

    Args:
        cases: at least one.
        without: a parameter that is shown elsewhere, such as on an axis.
    """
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
        told = parameters(own)
        labels.append(_joined("" if one_subject and told else case.subject, told))
    subject = "" if cases[0].subject in labels or not one_subject else cases[0].subject
    return _joined(subject, parameters(common)), labels


def _joined(*parts: str) -> str:
    return ", ".join(part for part in parts if part)
