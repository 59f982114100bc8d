"""The record of an experiment, from which all its results follow, and its file.

The file is one gzipped MessagePack map with the fields of `Record`. A later release may add fields
with defaults. Any other change needs a new `VERSION`, and must still read the earlier ones.
"""

import gzip
import secrets
import zlib
from collections import Counter
from pathlib import Path
from types import FunctionType
from typing import Any

import msgspec

from raycons.charts.events import Event
from raycons.config import Roles
from raycons.consensus.configuration import duties
from raycons.consensus.quorum import ReplicaId
from raycons.errors import BadArgument
from raycons.lab.experiments.calls import Call, Period
from raycons.lab.experiments.contract import (
    Leadership,
    MemberLog,
    Placement,
    SafetyViolation,
    without_messages,
)
from raycons.lab.experiments.explanations.recorder import Recording
from raycons.lab.experiments.steps import Change, InjectedFault, parse_change
from raycons.lab.experiments.verdict import Verdict
from raycons.lab.variants.runner import MessageCounts
from raycons.runtime.member.monitoring.trace_recorder import separate_roles

SUFFIX = ".raycons"
VERSION = 2  # it has kinds of events that a reader of version 1 would call damage


class _Header(msgspec.Struct):
    raycons_experiment: int  # the version of the format


class Setup(msgspec.Struct):
    """What is known at time 0."""

    arguments: dict[str, Any]  # as plain values
    locations: list[str | None]  # of each client
    distances_s: list[dict[str, float]]  # to each client or connection, from the far members
    expected_s: float  # an upper estimate of a write's latency
    start_s: float  # on the back end's clock, as are all times of a record
    sent_before: list[tuple[tuple[ReplicaId, ReplicaId, str], int]]
    node_remarks: list[str] | None = None  # on the code of a `Node`; None for other protocols


class Record(_Header):
    """Implements `contract.Observations` for an experiment that has ended."""

    setup: Setup
    now: float
    members: dict[str, ReplicaId]
    labels: dict[ReplicaId, str]
    has_leader: bool
    steps: list[tuple[float, float, str]]  # the start, end and text of each
    link_events: list[Event]
    down: list[ReplicaId]
    paused: list[ReplicaId]
    leader: Leadership
    violations: list[SafetyViolation]
    operations: list[Call]
    member_events: list[Event]
    sent: list[tuple[tuple[ReplicaId, ReplicaId, str], int]]
    member_logs: dict[ReplicaId, MemberLog]
    homes: dict[ReplicaId, Placement]
    idle_s: float = 0.0
    idle_periods: list[Period] = msgspec.field(default_factory=list)
    dropped: int = 0
    changes: list[Change] = msgspec.field(default_factory=list)  # of the steps
    # On a user's class, whose code the file does not contain. None also if the check timed out.
    verdict: Verdict | None = None
    saw_commits: bool = True  # see `verdict.judge`; an older file keeps its verdict
    causes: Recording = msgspec.field(default_factory=Recording)
    lost = ()  # not stored, because no member of a record can restart

    def faults(self) -> list[InjectedFault]:
        changes = self.changes or [parse_change(text) for _, _, text in self.steps]
        return [InjectedFault(*step, it) for step, it in zip(self.steps, changes, strict=True)]

    def roles(self) -> dict[str, str]:
        """Each member's role, if roles are separate."""
        counts = self.setup.arguments.get("roles")
        return separate_roles(dict(enumerate(duties(Roles(**counts), 0), 1))) if counts else {}

    def idle(self, now: float) -> list[Period]:
        """See Observations. Older files have only the total, which is placed before the start."""
        return self.idle_periods or [(self.setup.start_s - self.idle_s, self.setup.start_s)]

    def leadership(self) -> Leadership:
        return self.leader

    def calls(self, now: float) -> list[Call]:
        return self.operations

    def events(self, *, messages: bool) -> list[Event]:
        if messages:
            return self.member_events
        # They are stored in causal order, which can differ from that of the members' clocks.
        return sorted(without_messages([self.member_events])[0], key=lambda event: event.at_s)

    def recording(self) -> Recording:
        return self.causes

    def messages(self) -> MessageCounts:
        return Counter(dict(self.sent))

    def logs(self) -> dict[ReplicaId, MemberLog]:
        return self.member_logs

    def placement(self) -> dict[ReplicaId, Placement]:
        return self.homes

    def close(self) -> None:
        """See Observations: there is nothing to release."""


def encode(record: Record) -> bytes:
    """The content of the file."""
    return gzip.compress(msgspec.msgpack.encode(record, enc_hook=plain), compresslevel=6, mtime=0)


def decode(content: bytes, name: str = "the data") -> Record:
    """Raises BadArgument, with the name of the file."""
    try:
        data = gzip.decompress(content)
        version = msgspec.msgpack.decode(data, type=_Header).raycons_experiment
        if version <= VERSION:
            return msgspec.msgpack.decode(data, type=Record)
    except (OSError, EOFError, zlib.error, msgspec.DecodeError) as error:
        raise BadArgument(f"{name} is not a saved experiment, or is damaged ({error})") from None
    raise BadArgument(f"{name} has format {version}: upgrade raycons to read it")


def write(record: Record, file: Path) -> None:
    """Replace the file in one step, so that an interruption leaves the earlier one."""
    part = file.with_name(f".{file.name}.{secrets.token_hex(4)}")
    try:
        part.write_bytes(encode(record))
        part.replace(file)
    finally:
        part.unlink(missing_ok=True)


def plain(value: Any) -> Any:
    """An argument as numbers, strings, lists and dictionaries.

    >>> plain([(1, 2), Roles(acceptors=5)])[1]["acceptors"]
    5
    """
    if value is None or type(value) in (bool, float, str):
        return value
    if type(value) is int:
        return value if abs(value) < 2**63 else str(value)
    if isinstance(value, msgspec.Struct):
        return plain(msgspec.structs.asdict(value))
    if isinstance(value, dict):
        return {str(name): plain(each) for name, each in value.items()}
    if isinstance(value, list | tuple | range):
        return [plain(each) for each in value]
    if hasattr(value, "tolist"):
        return plain(value.tolist())
    return value.__name__ if isinstance(value, type | FunctionType) else repr(value)
