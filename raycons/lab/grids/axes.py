"""The parameters of a grid. `Combination` declares each of them; a grid lists their values."""

# ruff: noqa: RUF009  `_axis` returns a field

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, fields
from enum import Flag, auto
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import asdict

from raycons.arguments import check_choice, check_int, check_milliseconds, check_number, check_share
from raycons.config import PROTOCOLS, MemberSettings, RaftSettings, Roles
from raycons.consensus.quorum import QuorumSystem
from raycons.consensus.shapes import shape_of
from raycons.errors import BadArgument
from raycons.lab.bench.harness.workload import MAX_OPERATIONS_PER_SECOND
from raycons.lab.bench.options import STORAGES, TRANSPORTS
from raycons.lab.bench.suite.elections.cases import SINGLE_NODE_FAULTS
from raycons.lab.bench.suite.loads.cases import DEFAULT_CLIENTS, DEFAULT_VALUE_BYTES
from raycons.lab.bench.suite.records import AUTO, PER_CLIENT
from raycons.lab.bench.suite.setups import RoundTrips
from raycons.lab.experiments.calls import LEVELS
from raycons.lab.experiments.spec import parse_raft, parse_roles
from raycons.lab.nodes.host import check_class, is_node_class
from raycons.lab.variants.links import Table, read_pairs, table_size
from raycons.lab.variants.places import parse_members
from raycons.lab.variants.rules import check_variant
from raycons.util.formatting import brief
from raycons.util.numeric import real_number, whole_number

EACH = "each"  # for `leader` and `down`: a case for each member, or for each of their places

Parse = Callable[[str, Any], Any]  # takes the name and a value; returns a plain, hashable value
Parameters = dict[str, str | int | float]  # as in `Case`
Label = Callable[[str, Any], Parameters]  # takes the name of an axis, and its value


class Form(Flag):
    """The kinds of protocols that differ in their axes. A variant has the form of its base."""

    RAFT = auto()
    MULTIPAXOS = auto()
    SEPARATE_ROLES = auto()  # of MultiPaxos
    CASPAXOS = auto()
    NODE_WITH_LEADER = auto()
    LEADERLESS_NODE = auto()

    ANY_MULTIPAXOS = MULTIPAXOS | SEPARATE_ROLES
    WITH_A_LOG = RAFT | ANY_MULTIPAXOS
    BUILT_IN = WITH_A_LOG | CASPAXOS
    ANY = BUILT_IN | NODE_WITH_LEADER | LEADERLESS_NODE


class Axis(NamedTuple):
    """A parameter of a grid."""

    default: object
    parse: Parse
    label: Label | None  # how a case states the value; None: its `Setup` does
    applies_to: Form = Form.ANY
    depth: int = 0  # numbers that are nested this deep are one value: 2 for a matrix
    optional: bool = False  # whether None and "none" are valid values, even if not the default
    not_simulated: str = ""  # why a simulation accepts only the default


def axis_values(name: str, given: object) -> list[Any]:
    """The distinct values of an axis. Raises BadArgument, with the name.

    >>> axis_values("rtt_ms", [0, 20]), axis_values("rtt_ms", [[0, 5], [5, 0]])
    ([0.0, 20.0], [((0.0, 5.0), (5.0, 0.0))])
    """
    if name == "rtt_ms" and read_pairs(given):
        return [Table.read(given)]
    axis, listed = AXES[name], _as_lists(given, keep_labels=name == "rtt_ms")
    if isinstance(listed, list) and not listed:
        raise BadArgument(f"{name}=[]: expected at least one value")
    if (
        not isinstance(listed, list)
        or _has_depth(listed, axis.depth)
        or (name == "members" and all(isinstance(one, str) for one in listed))
    ):
        listed = [listed]
    is_optional = axis.optional or axis.default is None
    values = (
        None if is_optional and one in (None, "none") else axis.parse(name, one) for one in listed
    )
    return list(dict.fromkeys(values))


def _as_lists(value: Any, *, keep_labels: bool) -> Any:
    if keep_labels and (hasattr(value, "columns") or hasattr(value, "coords")):
        return value
    if hasattr(value, "to_numpy"):  # iterating over a DataFrame yields its column names
        value = value.to_numpy()
    if hasattr(value, "tolist"):
        value = value.tolist()
    if isinstance(value, Iterable) and not isinstance(value, str | bytes | Mapping):
        return [
            one if keep_labels and hasattr(one, "keys") else _as_lists(one, keep_labels=keep_labels)
            for one in value
        ]
    return value


def _has_depth(value: object, depth: int) -> bool:
    if isinstance(value, list):
        if depth == 2:  # a matrix, which can have blanks
            return all(isinstance(row, list) and list not in map(type, row) for row in value)
        return depth > 0 and all(_has_depth(one, depth - 1) for one in value)
    return depth == 0 and real_number(value) is not None


def one_of(*choices: str) -> Parse:
    """Accept these names."""

    def parse(name: str, value: Any) -> str:
        check_choice(name, value, choices)
        return str(value)

    return parse


def _count(name: str, value: Any) -> int:
    return check_int(name, value, least=1)


def _protocol(_: str, value: Any) -> Any:
    if is_node_class(value):
        check_class(value)
        return value
    return value if value in PROTOCOLS else check_variant(value)


def _quorums(_: str, value: Any) -> Any:
    if not isinstance(value, str):  # text may depend on the number of members
        shape_of(value)
    return value


def _share(name: str, value: Any) -> float:
    return round(check_share(name, value), 6)


def _rate(name: str, value: Any) -> float | str:
    if value == AUTO:
        return AUTO
    expected = f"operations per second, from 1 to {MAX_OPERATIONS_PER_SECOND}, or {AUTO!r}"
    return check_number(name, value, expected, least=1, most=MAX_OPERATIONS_PER_SECOND)


def _round_trips(name: str, value: Any) -> RoundTrips:
    return check_milliseconds(name, value) if table_size(value) is None else Table.read(value)


def _member(name: str, value: Any) -> int | str:
    member = str(value) if isinstance(value, str) else whole_number(value)
    if member is None:
        raise BadArgument(
            f"{name}={brief(value)}: expected a member's number, from 1, a label in rtt_ms, or "
            f"{EACH!r}"
        )
    return member


def _duration(name: str, value: Any) -> float:
    return check_number(name, value, "a positive number of milliseconds", above=0)


def _switch(name: str, value: Any) -> bool:
    if value not in (True, False):
        raise BadArgument(f"{name}={brief(value)}: expected True or False")
    return bool(value)


def _stated(name: str, value: Any) -> Parameters:
    return {} if value is None else {name: value}


def _unless_default(name: str, value: Any) -> Parameters:
    return {} if value == AXES[name].default else {name: value}


def _as_list(name: str, places: tuple[str, ...] | None) -> Parameters:
    return _stated(name, places and ", ".join(places))


def _as_offered(_: str, rate: float | str | None) -> Parameters:
    return _stated("offered_per_second", rate)


def _as_connections(name: str, count: int | None) -> Parameters:
    return {name: count or PER_CLIENT}


def _as_json(name: str, rtt_ms: RoundTrips) -> Parameters:
    return {name: json.dumps(rtt_ms) if isinstance(rtt_ms, tuple) else rtt_ms}


def _as_changes(name: str, raft: RaftSettings | None) -> Parameters:
    given, usual = asdict(raft or RaftSettings()), asdict(RaftSettings())
    changes = (f"{each}={given[each]:.12g}" for each in given if given[each] != usual[each])
    return _stated(name, ", ".join(changes) or None)


def _axis(*declaration: Any, **options: Any) -> Any:
    axis = Axis(*declaration, **options)
    return field(default=axis.default, metadata={"axis": axis})


@dataclass(frozen=True, kw_only=True)
class Combination:
    """One value of each axis; `sweep` describes them."""

    protocol: Any = _axis("raft", _protocol, None)
    roles: Roles | None = _axis(
        None, lambda _, value: parse_roles(value), None, Form.ANY_MULTIPAXOS, depth=1
    )
    quorums: QuorumSystem | str | None = _axis(
        None, _quorums, None, Form.ANY_MULTIPAXOS | Form.CASPAXOS
    )
    replicas: int | None = _axis(None, _count, None, ~Form.SEPARATE_ROLES)
    clients: int = _axis(DEFAULT_CLIENTS, _count, _stated)
    connections: int | None = _axis(1, _count, _as_connections, optional=True)
    processes: int | None = _axis(
        None, _count, _stated, Form.BUILT_IN, not_simulated="clients need no CPU time there"
    )
    rate: Any = _axis(None, _rate, _as_offered)
    max_p99_ms: float | None = _axis(None, _duration, _stated)
    value_bytes: int = _axis(
        DEFAULT_VALUE_BYTES,
        partial(check_int, most=MemberSettings().max_value_bytes),
        _stated,
        not_simulated="the size of a value costs no time there",
    )
    read_share: float = _axis(0.0, _share, _stated)
    read_level: Any = _axis("linearizable", one_of(*LEVELS), _unless_default, Form.BUILT_IN)
    conflicts: float | None = _axis(None, _share, _stated)
    transport: Any = _axis(
        "tcp", one_of(*TRANSPORTS), None, Form.BUILT_IN, not_simulated="it models only TCP"
    )
    storage: Any = _axis(
        "disk", one_of(*STORAGES), None, Form.BUILT_IN, not_simulated="it models only disks"
    )
    rtt_ms: RoundTrips = _axis(0.0, _round_trips, _as_json, depth=2)
    members: tuple[str, ...] | None = _axis(None, lambda _, value: parse_members(value), _as_list)
    jitter_ms: float = _axis(0.0, check_milliseconds, None)
    sync_ms: float | None = _axis(None, check_milliseconds, None)
    leader: int | str | None = _axis(
        None, _member, _stated, Form.WITH_A_LOG | Form.NODE_WITH_LEADER
    )
    down: int | str | None = _axis(None, _member, _stated)
    election_timeout_ms: float | None = _axis(None, _duration, _stated, Form.BUILT_IN)
    heartbeat_ms: float | None = _axis(None, _duration, _stated, Form.WITH_A_LOG)
    raft: RaftSettings | None = _axis(
        None, lambda _, value: parse_raft(value), _as_changes, Form.WITH_A_LOG
    )
    pre_vote: bool = _axis(True, _switch, None, Form.WITH_A_LOG)
    fault: Any = _axis(None, one_of(*SINGLE_NODE_FAULTS), _stated)
    # The values of `settings=`, which `protocol` already has as its attributes.
    settings: Parameters = field(default_factory=dict)

    @property
    def parameters(self) -> Parameters:
        """The labels of its values, for a `Case`."""
        found: Parameters = {}
        for name, axis in AXES.items():
            found |= axis.label(name, getattr(self, name)) if axis.label else {}
        return found | self.settings


AXES: dict[str, Axis] = {
    each.name: each.metadata["axis"] for each in fields(Combination) if each.metadata
}
