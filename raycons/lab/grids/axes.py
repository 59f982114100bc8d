"""The parameters of a grid. Each is one value or a list of values."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, NamedTuple

from raycons.config import PROTOCOLS, MemberSettings
from raycons.consensus.shapes import shape_of
from raycons.errors import BadArgument
from raycons.lab.bench.harness.workload import MAX_OPERATIONS_PER_SECOND
from raycons.lab.bench.options import STORAGES, TRANSPORTS
from raycons.lab.bench.suite.elections.cases import SINGLE_NODE_FAULTS
from raycons.lab.bench.suite.loads.cases import DEFAULT_CLIENTS, DEFAULT_VALUE_BYTES
from raycons.lab.bench.suite.records import AUTO
from raycons.lab.bench.suite.setups import RoundTrips
from raycons.lab.experiments.spec import parse_raft, parse_roles
from raycons.lab.nodes.host import check_class, is_node_class
from raycons.lab.variants.links import check_milliseconds, one_way_delays, table_labels, table_size
from raycons.lab.variants.rules import check_variant
from raycons.util.formatting import brief
from raycons.util.numeric import real_number, whole_number

Parse = Callable[[Any], Any]  # returns a plain, hashable value; a ValueError says what it expects


class Axis(NamedTuple):
    """A parameter of a grid."""

    default: object
    parse: Parse
    depth: int = 0  # numbers that are nested this deep are one value: 2 for a matrix
    optional: bool = False  # whether None and "none" are valid values


class LabeledTable(tuple[tuple[float, ...], ...]):
    """A matrix of round trips, with the labels by which `leader` can name its members."""

    labels: Mapping[int, str]


def axis_values(name: str, given: object) -> list[Any]:
    """The distinct values of an axis. Raises BadArgument, with the name.

    >>> axis_values("rtt_ms", [0, 20]), axis_values("rtt_ms", [[0, 5], [5, 0]])
    ([0.0, 20.0], [((0.0, 5.0), (5.0, 0.0))])
    """
    axis, listed = AXES[name], _as_lists(given, keep_labels=name == "rtt_ms")
    if isinstance(listed, list) and not listed:
        raise BadArgument(f"{name}=[]: expected at least one value")
    if not isinstance(listed, list) or _has_depth(listed, axis.depth):
        listed = [listed]
    values = (
        None if axis.optional and one in (None, "none") else checked(name, one, axis.parse)
        for one in listed
    )
    return list(dict.fromkeys(values))


def checked(name: str, value: object, parse: Parse) -> Any:
    """Parse one value. Raises BadArgument, with the name."""
    try:
        return parse(value)
    except BadArgument:
        raise
    except ValueError as error:
        raise BadArgument(f"{name}={brief(value)}: expected {error}") from None


def integer(least: int, most: float = math.inf) -> Parse:
    """Accept whole numbers in this range."""

    def parse(value: Any) -> int:
        number = whole_number(value)
        if number is None or not least <= number <= most:
            limits = f"of {least} or more" if most == math.inf else f"from {least} to {most}"
            raise ValueError(f"a whole number {limits}")
        return number

    return parse


def _as_lists(value: Any, *, keep_labels: bool) -> Any:
    if keep_labels and hasattr(value, "columns"):
        return value
    if hasattr(value, "to_numpy"):  # iterating over a DataFrame yields its column names
        value = value.to_numpy()
    if hasattr(value, "tolist"):
        value = value.tolist()
    if isinstance(value, Iterable) and not isinstance(value, str | bytes | Mapping):
        return [_as_lists(one, keep_labels=keep_labels) for one in value]
    return value


def _has_depth(value: object, depth: int) -> bool:
    if isinstance(value, list):
        if depth == 2:  # a matrix, which can have blanks
            return all(isinstance(row, list) and list not in map(type, row) for row in value)
        return depth > 0 and all(_has_depth(one, depth - 1) for one in value)
    return depth == 0 and real_number(value) is not None


def one_of(*choices: str) -> Parse:
    """Accept these names."""

    def parse(value: Any) -> str:
        if value not in choices:
            raise ValueError(" or ".join(map(repr, choices)))
        return str(value)

    return parse


def _protocol(value: Any) -> Any:
    if is_node_class(value):
        check_class(value)
        return value
    return value if value in PROTOCOLS else check_variant(value)


def _quorums(value: Any) -> Any:
    if not isinstance(value, str):  # text may depend on the number of members
        shape_of(value)
    return value


def _share(value: Any) -> float:
    share = real_number(value)
    if share is None or not 0 <= share <= 1:
        raise ValueError("a fraction from 0 to 1")
    return round(share, 6)


def _rate(value: Any) -> float | str:
    if value == AUTO:
        return AUTO
    rate = real_number(value)
    if rate is None or not 1 <= rate <= MAX_OPERATIONS_PER_SECOND:
        raise ValueError(
            f"operations per second, from 1 to {MAX_OPERATIONS_PER_SECOND}, or {AUTO!r}"
        )
    return rate


def _round_trips(value: Any) -> RoundTrips:
    size = table_size(value)
    if size is None:
        return check_milliseconds("rtt_ms", value)
    delays_s, ids = one_way_delays(value, size), range(1, size + 1)
    table = LabeledTable(tuple(round(2e3 * delays_s.get((a, b), 0), 6) for b in ids) for a in ids)
    table.labels = table_labels(value)
    return table


def _member(value: Any) -> int | str:
    member = value if isinstance(value, str) else whole_number(value)
    if member is None:
        raise ValueError("a member's number, from 1, or its label in rtt_ms")
    return member


def _duration(value: Any) -> float:
    duration_ms = real_number(value)
    if duration_ms is None or not 0 < duration_ms < math.inf:
        raise ValueError("a positive number of milliseconds")
    return duration_ms


def _switch(value: Any) -> bool:
    if value not in (True, False):
        raise ValueError("True or False")
    return bool(value)


AXES = {
    "protocol": Axis("raft", _protocol),
    "roles": Axis(None, parse_roles, depth=1, optional=True),
    "quorums": Axis(None, _quorums, optional=True),
    "replicas": Axis(None, integer(1), optional=True),
    "clients": Axis(DEFAULT_CLIENTS, integer(1)),
    "connections": Axis(1, integer(1), optional=True),
    "processes": Axis(None, integer(1), optional=True),
    "rate": Axis(None, _rate, optional=True),
    "max_p99_ms": Axis(None, _duration, optional=True),
    "value_bytes": Axis(DEFAULT_VALUE_BYTES, integer(0, MemberSettings().max_value_bytes)),
    "read_share": Axis(0.0, _share),
    "transport": Axis("tcp", one_of(*TRANSPORTS)),
    "storage": Axis("disk", one_of(*STORAGES)),
    "rtt_ms": Axis(0.0, _round_trips, depth=2),
    "jitter_ms": Axis(0.0, partial(check_milliseconds, "jitter_ms")),
    "sync_ms": Axis(None, partial(check_milliseconds, "sync_ms"), optional=True),
    "leader": Axis(None, _member, optional=True),
    "election_timeout_ms": Axis(None, _duration, optional=True),
    "heartbeat_ms": Axis(None, _duration, optional=True),
    "raft": Axis(None, parse_raft, optional=True),
    "pre_vote": Axis(True, _switch),
    "fault": Axis(None, one_of(*SINGLE_NODE_FAULTS), optional=True),
}
