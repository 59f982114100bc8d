"""What a member reports about its copy of the object, on both back ends.

A client that gives up on a call does not learn whether it ran. So each call carries its number in
the workload, after the pickle of its arguments, where `pickle` ignores it.
"""

import contextlib
from collections import deque
from typing import Any, NamedTuple

from msgspec.structs import replace

from raycons.runtime.member.process.user_object import UserObject
from raycons.runtime.objects.digests import field_digests
from raycons.runtime.objects.machine import ObjectMachine
from raycons.runtime.objects.running.instance import Instance
from raycons.runtime.state_machines.journal import Record
from raycons.runtime.state_machines.kv.objects import Call, CallOutcome, RunTimer

TIMER = -1


class AppliedCall(NamedTuple):
    """A call at its place in the log."""

    id: int
    time_us: int
    number: int  # in the workload, or TIMER
    stamp: bytes  # of its entry


class CopyState(NamedTuple):
    """A member's copy at one moment."""

    member: str
    id: int  # of its last call
    revision: int
    fields: dict[str, int]  # their digests
    divergence: str  # what the members' own comparison has found


class ObjectReports:
    """Everything that the members have reported so far."""

    def __init__(self) -> None:
        self.applied: set[AppliedCall] = set()
        self.copies: list[CopyState] = []

    def add(self, other: ObjectReports) -> None:
        self.applied |= other.applied
        self.copies += other.copies


def numbered(arguments: bytes, number: int) -> bytes:
    """The pickle of a call's arguments, with its number."""
    return b"%b#%d" % (arguments, number)


class ReportingMachine(ObjectMachine):
    """The machine of production, which also notes each call, even one that it replays."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._unreported: deque[Record] = deque()  # a replay adds them on another thread
        self.copy.on_call, self._host.reveals_stamps = self._unreported.append, True
        self._differing: CopyState | None = None  # another member's copy soon replaces it

    def _run(self, record: Record, revision: int) -> list[CallOutcome]:
        copy = self.copy
        if copy.comparison.differs and self._differing is None and copy.instance is not None:
            self._differing = CopyState("", copy.changed, revision, digests_of(copy.instance), "")
        return [replace(each, stamp=record.stamp) for each in super()._run(record, revision)]

    def report(self, member: str, *, with_copy: bool) -> ObjectReports:
        """The calls since the last report."""
        news = ObjectReports()
        while self._unreported:
            record = self._unreported.popleft()
            news.applied.update(
                AppliedCall(
                    id, record.time_us, int(call.arguments.rpartition(b"#")[2]), record.stamp
                )
                for id, call in enumerate(record.operations, record.id)
                if type(call) is Call
            )
            if type(record.operations[0]) is RunTimer:
                news.applied.add(AppliedCall(record.id, record.time_us, TIMER, record.stamp))
        if with_copy and self._differing is not None:
            news.copies.append(self._differing._replace(member=member))
        if with_copy and self.lifecycle.advance() and self.instance is not None:
            fields, copy = digests_of(self.instance), self.copy
            news.copies.append(
                CopyState(member, copy.changed, self.revision, fields, copy.divergence)
            )
        return news


class ReportingObject(UserObject):
    """That of a member on Ray. It has no directory, so it blames no call for a step's kill."""

    machine_class = ReportingMachine
    machine: ReportingMachine


def digests_of(instance: Instance) -> dict[str, int]:
    """The digest of each field; none if the object refuses to be pickled."""
    with contextlib.suppress(Exception), instance.table.running(only_reads=True):
        return field_digests(instance.value).fields
    return {}
