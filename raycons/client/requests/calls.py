"""Calls, which the client sends until a member answers, and the operations that they contain.

An operation is always in one of two places, and its place determines what the client knows:

- in the queue, or in a frame whose attempts were all refused: it had no effect;
- in a frame with an attempt that was not refused (`unresolved` > 0): unknown until an answer.
"""

from __future__ import annotations

from typing import Any

import msgspec

from raycons.client.requests.session import Session
from raycons.client.settings import ClientSettings
from raycons.machines.kv.additions import PushOnce, TakeBeside
from raycons.machines.kv.commands import Append, Delete, Put, Range, Swap, Txn
from raycons.machines.kv.coordination import (
    Add,
    Aside,
    Attach,
    Changes,
    Claim,
    Deferring,
    Expiring,
    Grant,
    Holding,
    Lengths,
    Push,
    Renew,
    Settle,
    Take,
    Who,
)
from raycons.machines.kv.etcd.messages import GrantNamed, Remove, Set, Show, Transact
from raycons.machines.kv.queues.messages import (
    Contents,
    Enqueue,
    Finish,
    ResumeSchedule,
    SetSchedule,
    SettleSome,
    StartSchedule,
    TakeMany,
    Tick,
    Together,
    Track,
    Unschedule,
)
from raycons.machines.kv.rate_limits.messages import Correct, Draw
from raycons.machines.sessions import Close, Do, KeepAlive, Open, SessionCommand
from raycons.member.disk_space import is_freeing
from raycons.member.protocol import (
    AWAITED,
    HOLD_S,
    Action,
    AwaitArchived,
    AwaitSync,
    Inspect,
    Manage,
    Read,
    ReadLevel,
    Refused,
    Submit,
)
from raycons.transport.contract import PeerId

RequestId = int
Done = Any  # the caller's argument for the core's `tell`: see the rules of `core`

_encode = msgspec.msgpack.Encoder().encode
_OVERHEAD_BYTES = 16  # an operation's tag, lengths and array header, rounded up


class Pending(msgspec.Struct, eq=False):
    """An operation in progress; pass it to `ClientCore.cancel` to stop waiting for it.

    A struct, because Python creates structs several times faster than ordinary objects.
    """

    operation: Any  # None: it ended
    size_bytes: int
    cohort: Cohort
    queue: Queue | None  # where it waits for a call; None: it gets its own call at once
    done: Done  # None: it ended
    call: Call | None = None  # None: in the queue, or it ended


class Cohort:
    """Consecutive operations with the same deadline.

    All operations that one turn of the loop submits with the same timeout share one deadline entry.
    """

    __slots__ = ("bucket", "deadline", "live", "members")

    def __init__(self, deadline: float) -> None:
        self.deadline = deadline
        self.bucket = 0  # see Deadlines.add
        self.members: list[Pending] = []  # includes finished ones, until all have finished
        self.live = 0


class Queue:
    """Operations that wait for a call, in the order of arrival.

    A cancelled operation stays in the list until the list is taken, or until more than half of it
    is cancelled. So cancelling is cheap even in a queue of 100,000, and a list that is not empty
    contains at least one operation that waits.
    """

    __slots__ = ("_withdrawn", "full_at", "members")

    def __init__(self, full_at: int) -> None:
        self.members: list[Pending] = []
        self.full_at = full_at  # with this many operations, a frame is sent before the turn ends
        self._withdrawn = 0

    def __len__(self) -> int:
        return len(self.members) - self._withdrawn

    def cancelled(self) -> None:
        """One of the members was cancelled."""
        self._withdrawn += 1
        if 2 * self._withdrawn > len(self.members):
            self.members = self.take()

    def take(self) -> list[Pending]:
        """Empty the queue; returns the operations that still wait."""
        members, self.members = self.members, []
        if self._withdrawn:
            self._withdrawn = 0
            members = [pending for pending in members if pending.done is not None]
        return members


def operation_bytes(operation: Any) -> int:
    """An upper estimate of the operation's size in a frame."""
    if type(operation) is Put:  # faster than `match`, for the most frequent operation
        return len(operation.key) + len(operation.value) + _OVERHEAD_BYTES
    if type(operation) in (Range, Show) and operation.end is None:
        return len(operation.key) + 2 * _OVERHEAD_BYTES
    match operation:
        case Range(key, end) | Delete(key, end) | Remove(key, end):
            return len(key) + len(end or b"") + 2 * _OVERHEAD_BYTES
        case Append(key, value):
            return len(key) + len(value) + _OVERHEAD_BYTES
        case Swap(key, expect, value):
            return len(key) + len(expect or b"") + len(value) + _OVERHEAD_BYTES
        case Txn(compares, then, otherwise):
            operands = (c.operand for c in compares)
            return (
                sum(len(c.key) + 2 * _OVERHEAD_BYTES for c in compares)
                + sum(len(operand) for operand in operands if isinstance(operand, bytes))
                + sum(operation_bytes(inner) for inner in (*then, *otherwise))
                + _OVERHEAD_BYTES
            )
        case Set(key, value):
            return len(key) + len(value) + 2 * _OVERHEAD_BYTES
        case Transact(conditions, then, otherwise):
            return len(_encode(conditions)) + sum(map(operation_bytes, (*then, *otherwise, None)))
        case Attach(put):
            return operation_bytes(put) + 2 * _OVERHEAD_BYTES
        case Deferring(inner):
            return operation_bytes(inner) + _OVERHEAD_BYTES
        case Holding(claims, inner) | Expiring(inner, _, claims):
            return operation_bytes(inner) + (1 + len(claims)) * _OVERHEAD_BYTES
        case Finish(_, _, _, results, error):
            size_bytes = sum(map(len, filter(None, results))) + 4 * len(error)
            return size_bytes + (2 + 2 * len(operation.numbers)) * _OVERHEAD_BYTES
        case TakeMany():
            return len(operation.name) + (4 + len(operation.delays_us)) * _OVERHEAD_BYTES
        case Enqueue(name, values, keys):
            size_bytes = len(name) + sum(map(len, values)) + sum(map(len, keys))
            return size_bytes + (4 + len(values)) * _OVERHEAD_BYTES
        case Together(inner, then, otherwise):
            return sum(map(operation_bytes, (inner, *then, *otherwise, None)))
        case SettleSome() | Tick() | SetSchedule() | Unschedule() | Track() | Contents():
            return len(_encode(operation))
        case ResumeSchedule() | StartSchedule():
            return len(_encode(operation))
        case Claim(_, _, name) | Take(_, _, name) | TakeBeside(_, _, name):
            return len(name) + 3 * _OVERHEAD_BYTES
        case Push(name, value):
            return len(name) + len(value) + 2 * _OVERHEAD_BYTES
        case PushOnce(name, value, key):
            return len(name) + len(value) + len(key) + 2 * _OVERHEAD_BYTES
        case Grant(_, owner) | GrantNamed(_, _, owner):
            return len(owner) + 2 * _OVERHEAD_BYTES
        case Draw(name, rules):
            return len(name) + (8 + 2 * len(rules) + 2 * len(operation.places)) * _OVERHEAD_BYTES
        case Correct(name, rules):
            return len(name) + (4 + 2 * len(rules)) * _OVERHEAD_BYTES
        case Renew(leases):
            return (1 + len(leases)) * _OVERHEAD_BYTES
        case Add(key) | Changes(key) | Who(key) | Lengths(key) | Aside(key) | Settle(key):
            return len(key) + 3 * _OVERHEAD_BYTES
        case _:
            return 2 * _OVERHEAD_BYTES


class Call:
    """A request that the client repeats, byte for byte the same, until a member answers it."""

    __slots__ = (
        "attempts",
        "bucket",
        "latest",
        "live",
        "member",
        "not_before",
        "operations",
        "refusal",
        "requests",
        "sent_at",
        "unresolved",
        "wait_s",
    )

    def __init__(self, operations: list[Pending], settings: ClientSettings) -> None:
        self.operations = operations
        self.live = len(operations)  # the operations whose callers still wait
        self.requests: dict[RequestId, PeerId] = {}  # attempts that may still be answered
        self.latest: RequestId = 0  # the last attempt; its timeout starts the next one
        self.sent_at = 0.0  # the time of the last attempt
        self.attempts = 0
        self.unresolved = 0  # attempts that were not refused
        self.refusal: Refused | None = None  # the latest one
        self.wait_s = settings.attempt_timeout_s  # the timeout of the next attempt
        self.bucket = 0  # see Deadlines.add
        self.member: PeerId | None = None  # None: the leader; 0: any member; else this member
        self.not_before = 0.0  # when to send the next attempt; for the leader, `Routing` decides
        for pending in operations:
            pending.call = self

    def message(self, request: RequestId) -> msgspec.Struct:
        """The message of one attempt."""
        raise NotImplementedError

    def repeatable(self) -> bool:
        """Whether the client may send it again after an attempt with an unknown outcome."""
        return True

    def impatient(self) -> bool:
        """Whether a timeout alone starts another attempt."""
        return True

    def prompt(self) -> bool:
        """Whether a working leader answers at once."""
        return True


class Command(Call):
    """A command for the log; all retries send the same payload."""

    __slots__ = ("_machine", "payload")

    def __init__(
        self, operations: list[Pending], command: SessionCommand, settings: ClientSettings
    ) -> None:
        super().__init__(operations, settings)
        self._machine = settings.machine
        self.payload = _encode(command)

    def message(self, request: RequestId) -> Submit:
        """See Call."""
        return Submit(request, self._machine, self.payload)


class Opening(Command):
    """Registers a session. All attempts have the same nonce, so that they open only one session."""

    __slots__ = ()

    def __init__(self, nonce: bytes, settings: ClientSettings) -> None:
        super().__init__([], Open(nonce, settings.session_ttl_s), settings)


class Renewal(Command):
    """Keeps an idle session alive."""

    __slots__ = ("session",)

    def __init__(self, session: Session, settings: ClientSettings) -> None:
        super().__init__([], KeepAlive(session.id, session.acknowledged), settings)
        self.session = session


class Ending(Command):
    """Ends a session; the client ignores the answer."""

    __slots__ = ()

    def __init__(self, session: Session, settings: ClientSettings) -> None:
        super().__init__([], Close(session.id), settings)


class Frame(Command):
    """Several operations as one command of the session."""

    __slots__ = ("_freeing", "number", "session")

    def __init__(
        self, operations: list[Pending], session: Session, settings: ClientSettings
    ) -> None:
        self.session = session
        self.number = session.take_number()
        body = [pending.operation for pending in operations]
        command = Do(session.id, self.number, session.acknowledged, msgspec.Raw(_encode(body)))
        super().__init__(operations, command, settings)
        self._freeing = tuple(
            [place for place, each in enumerate(body) if type(each) is not Put and is_freeing(each)]
        )

    def message(self, request: RequestId) -> Submit:
        """See Call."""
        return Submit(request, self._machine, self.payload, self._freeing)


class Queries(Call):
    """Several reads in one request, which is always safe to repeat."""

    __slots__ = ("_machine", "doubts", "level", "payload")

    def __init__(self, operations: list[Pending], level: int, settings: ClientSettings) -> None:
        """`level`: ReadLevel, or BOUNDED."""
        super().__init__(operations, settings)
        self._machine = settings.machine
        self.doubts = 0  # writes with an unknown outcome that had ended before (`nearby.Seen`)
        self.level = level
        self.member = None if level == ReadLevel.LINEARIZABLE else 0
        if self.member == 0 and all(pending.operation.end is None for pending in operations):
            # A long scan would take as long at another member.
            self.wait_s = settings.read_silence_s
        self.payload = _encode([pending.operation for pending in operations])

    def message(self, request: RequestId) -> Read:
        """See Call."""
        return Read(request, self._machine, self.level, self.payload)

    def after(self, answered: int, settings: ClientSettings) -> Queries:
        """The queries after the first `answered` ones, for which the answer had no room."""
        rest = [pending for pending in self.operations[answered:] if pending.done is not None]
        return Queries(rest, self.level, settings)


class Wait(Call):
    """A question that the leader answers when there is news, or after `HOLD_S` without any."""

    __slots__ = ("_machine", "payload")

    def __init__(self, pending: Pending, settings: ClientSettings) -> None:
        super().__init__([pending], settings)
        self._machine = settings.machine
        self.wait_s += HOLD_S
        self.payload = _encode((pending.operation,))

    def message(self, request: RequestId) -> Read:
        """See Call."""
        return Read(request, self._machine, AWAITED, self.payload)

    def prompt(self) -> bool:
        """See Call."""
        return False


class Management(Call):
    """A change of the members, not repeated after an unknown outcome, because it has no session."""

    __slots__ = ("_action", "_based_on")

    def __init__(
        self, pending: Pending, action: Action, based_on: int, settings: ClientSettings
    ) -> None:
        super().__init__([pending], settings)
        self._action = action
        self._based_on = based_on

    def message(self, request: RequestId) -> Manage:
        """See Call."""
        return Manage(request, self._based_on, self._action)

    def repeatable(self) -> bool:
        """See Call."""
        return self.unresolved == 0


class Inspection(Call):
    """A question about a member's status."""

    __slots__ = ("_asked",)

    def __init__(
        self, pending: Pending, member: PeerId | None, asked: Inspect, settings: ClientSettings
    ) -> None:
        super().__init__([pending], settings)
        self.member = member
        self._asked = asked

    def message(self, request: RequestId) -> Inspect:
        """See Call."""
        return msgspec.structs.replace(self._asked, request=request)

    def impatient(self) -> bool:
        """See Call. A digest reads the whole state, so a second request would only slow it down."""
        return not self._asked.digest and self.prompt()

    def prompt(self) -> bool:
        """See Call."""
        return type(self._asked.archive) not in (AwaitArchived, AwaitSync)
