"""Calls, which the client sends until a member answers, and the operations that they contain.

An operation is always in one of two places, and its place determines what the client knows:

- in the queue, or in a frame whose attempts were all refused: it had no effect;
- in a frame with an attempt that was not refused (`unresolved` > 0): unknown until an answer.
"""

from typing import Any

import msgspec

from raycons.runtime.client.requests.session import Session
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.disk_space import frees_space
from raycons.runtime.member.protocol import (
    AWAITED,
    LONG_POLL_S,
    Action,
    AwaitArchived,
    AwaitSync,
    ChangeMembership,
    GetStatus,
    Read,
    ReadLevel,
    Refused,
    Submit,
)
from raycons.runtime.state_machines.kv import objects
from raycons.runtime.state_machines.kv.commands import (
    Append,
    CompareAndSwap,
    Delete,
    Put,
    Range,
    Txn,
)
from raycons.runtime.state_machines.kv.coordination import (
    Claim,
    DeferredWrite,
    FencedWrite,
    GetChanges,
    GetQueueLengths,
    GrantLease,
    Increment,
    ListClaims,
    ListDeadLetters,
    Push,
    PutAttached,
    Release,
    RenewLeases,
    RetryOrDiscardAll,
    Take,
    WriteWithTtl,
)
from raycons.runtime.state_machines.kv.etcd.messages import (
    EtcdDelete,
    EtcdLeaseGrant,
    EtcdPut,
    EtcdRange,
    EtcdTxn,
)
from raycons.runtime.state_machines.kv.format3 import PushDeduplicated, TakeAnother
from raycons.runtime.state_machines.kv.formats import AnyOperation, Question
from raycons.runtime.state_machines.kv.queues.messages import (
    Enqueue,
    ExtendClaims,
    FinishItems,
    GetItemState,
    ListItems,
    QueueTransaction,
    ResumeSchedule,
    RetryOrDiscard,
    SetPaused,
    SetSchedule,
    StartSchedule,
    TakeMany,
    Tick,
    Unschedule,
)
from raycons.runtime.state_machines.kv.rate_limits.messages import BorrowPermits, CorrectUsage
from raycons.runtime.state_machines.sessions.commands import (
    CloseSession,
    Execute,
    KeepAlive,
    OpenSession,
    SessionCommand,
)
from raycons.runtime.transport.contract import PeerId

RequestId = int
Query = Range | objects.ObjectQuery
Asked = AnyOperation | Query | Question | Action | GetStatus
Done = Any  # the caller's argument for the core's `tell`: see the rules of `core`

_encode = msgspec.msgpack.Encoder().encode
_OVERHEAD_BYTES = 16  # an operation's tag, lengths and array header, rounded up


class PendingOperation(msgspec.Struct, eq=False):
    """An operation in progress; pass it to `ClientCore.cancel` to stop waiting for it.

    A struct, because Python creates structs several times faster than ordinary objects.
    """

    operation: Asked | None  # None: it ended, although its call may still get an answer
    size_bytes: int
    deadline_group: DeadlineGroup
    queue: OperationQueue | None  # where it waits for a call; None: it gets its own call at once
    done: Done  # None: it ended
    call: Call | None = None  # None: in the queue, or it ended

    @property
    def query(self) -> Query | None:
        """The operation, if it is a read that has not ended."""
        return self.operation if isinstance(self.operation, Query) else None


class DeadlineGroup(msgspec.Struct, eq=False):
    """Consecutive operations with the same deadline.

    All operations that one turn of the loop submits with the same timeout share one deadline entry.
    """

    deadline: float
    bucket: dict[DeadlineGroup, None] = {}  # see DeadlineBuckets.add
    members: list[PendingOperation] = []  # includes finished ones, until all have finished
    live: int = 0


class OperationQueue:
    """Operations that wait for a call, in the order of arrival.

    A cancelled operation stays in the list until the list is taken, or until more than half of it
    is cancelled. So cancelling is cheap even in a queue of 100,000, and a list that is not empty
    contains at least one operation that waits.
    """

    __slots__ = ("_withdrawn", "full_at", "members")

    def __init__(self, full_at: int) -> None:
        self.members: list[PendingOperation] = []
        self.full_at = full_at  # with this many operations, a frame is sent before the turn ends
        self._withdrawn = 0

    def __len__(self) -> int:
        return len(self.members) - self._withdrawn

    def cancelled(self) -> None:
        self._withdrawn += 1
        if 2 * self._withdrawn > len(self.members):
            self.members = self.take()

    def take(self) -> list[PendingOperation]:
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
    if type(operation) in (Range, EtcdRange) and operation.end is None:
        return len(operation.key) + 2 * _OVERHEAD_BYTES
    if type(operation) is objects.Call or type(operation) is objects.Query:
        pickled_bytes = len(operation.arguments) + len(operation.keywords)
        return len(operation.method) + pickled_bytes + _OVERHEAD_BYTES
    match operation:  # the frequent ones first
        case Release():
            return 2 * _OVERHEAD_BYTES
        case TakeMany():
            return len(operation.name) + (4 + len(operation.delays_us)) * _OVERHEAD_BYTES
        case Enqueue(name, values, keys):
            size_bytes = len(name) + sum(map(len, values)) + sum(map(len, keys))
            return size_bytes + (4 + len(values)) * _OVERHEAD_BYTES
        case Claim(_, _, name) | Take(_, _, name) | TakeAnother(_, _, name):
            return len(name) + 3 * _OVERHEAD_BYTES
        case Range(key, end) | Delete(key, end) | EtcdDelete(key, end):
            return len(key) + len(end or b"") + 2 * _OVERHEAD_BYTES
        case Append(key, value):
            return len(key) + len(value) + _OVERHEAD_BYTES
        case CompareAndSwap(key, expect, value):
            return len(key) + len(expect or b"") + len(value) + _OVERHEAD_BYTES
        case Txn(compares, then, otherwise):
            operands = (c.operand for c in compares)
            return (
                sum(len(c.key) + 2 * _OVERHEAD_BYTES for c in compares)
                + sum(len(operand) for operand in operands if isinstance(operand, bytes))
                + sum(operation_bytes(inner) for inner in (*then, *otherwise))
                + _OVERHEAD_BYTES
            )
        case EtcdPut(key, value):
            return len(key) + len(value) + 2 * _OVERHEAD_BYTES
        case EtcdTxn(conditions, then, otherwise):
            return len(_encode(conditions)) + sum(map(operation_bytes, (*then, *otherwise, None)))
        case PutAttached(put):
            return operation_bytes(put) + 2 * _OVERHEAD_BYTES
        case DeferredWrite(inner):
            return operation_bytes(inner) + _OVERHEAD_BYTES
        case FencedWrite(claims, inner) | WriteWithTtl(inner, _, claims):
            return operation_bytes(inner) + (1 + len(claims)) * _OVERHEAD_BYTES
        case FinishItems(_, _, _, results, error):
            size_bytes = sum(map(len, filter(None, results))) + 4 * len(error)
            return size_bytes + (2 + 2 * len(operation.numbers)) * _OVERHEAD_BYTES
        case QueueTransaction(inner, then, otherwise):
            return sum(map(operation_bytes, (inner, *then, *otherwise, None)))
        case (
            RetryOrDiscard() | Tick() | SetSchedule() | Unschedule() | GetItemState() | ListItems()
        ):
            return len(_encode(operation))
        case ResumeSchedule() | StartSchedule() | SetPaused() | ExtendClaims():
            return len(_encode(operation))
        case Push(name, value):
            return len(name) + len(value) + 2 * _OVERHEAD_BYTES
        case PushDeduplicated(name, value, key):
            return len(name) + len(value) + len(key) + 2 * _OVERHEAD_BYTES
        case GrantLease(_, owner) | EtcdLeaseGrant(_, _, owner):
            return len(owner) + 2 * _OVERHEAD_BYTES
        case BorrowPermits(name, rules):
            return len(name) + (8 + 2 * len(rules) + 2 * len(operation.groups)) * _OVERHEAD_BYTES
        case CorrectUsage(name, rules):
            return len(name) + (4 + 2 * len(rules)) * _OVERHEAD_BYTES
        case RenewLeases(leases):
            return (1 + len(leases)) * _OVERHEAD_BYTES
        case (
            Increment(key)
            | GetChanges(key)
            | ListClaims(key)
            | GetQueueLengths(key)
            | ListDeadLetters(key)
            | RetryOrDiscardAll(key)
        ):
            return len(key) + 3 * _OVERHEAD_BYTES
        case objects.Install():
            return len(_encode(operation))
        case _:
            return 2 * _OVERHEAD_BYTES


class Call:
    """A request that the client repeats, byte for byte the same, until a member answers it."""

    __slots__ = (
        "_machine",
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

    def __init__(self, operations: list[PendingOperation], settings: ClientSettings) -> None:
        self._machine = settings.machine
        self.operations = operations
        self.live = len(operations)  # the operations whose callers still wait
        self.requests: dict[RequestId, PeerId] = {}  # attempts that may still be answered
        self.latest: RequestId = 0  # the last attempt; its timeout starts the next one
        self.sent_at = 0.0  # the time of the last attempt
        self.attempts = 0
        self.unresolved = 0  # attempts that were not refused
        self.refusal: Refused | None = None  # the latest one
        self.wait_s = settings.attempt_timeout_s  # the timeout of the next attempt
        self.bucket: dict[Call, None] = {}  # see DeadlineBuckets.add
        self.member: PeerId | None = None  # None: the leader; 0: any member; else this member
        self.not_before = 0.0  # when to send the next attempt; for the leader, `Router` decides
        for pending in operations:
            pending.call = self

    def message(self, request: RequestId) -> msgspec.Struct:
        """The message of one attempt."""
        raise NotImplementedError

    def is_idempotent(self) -> bool:
        """Whether the client may send it again after an attempt with an unknown outcome."""
        return True

    def retries_on_timeout(self) -> bool:
        """Whether a timeout alone starts another attempt."""
        return True

    def expects_fast_reply(self) -> bool:
        """Whether a working leader answers at once."""
        return True


class CommandCall(Call):
    """A command for the session table; all retries send the same payload."""

    __slots__ = ("payload",)

    def __init__(self, command: SessionCommand, settings: ClientSettings) -> None:
        super().__init__([], settings)
        self.payload = _encode(command)

    def message(self, request: RequestId) -> Submit:
        return Submit(request, self._machine, self.payload)


class OpenSessionCall(CommandCall):
    """Registers a session. All attempts have the same nonce, so that they open only one session."""

    __slots__ = ()

    def __init__(self, nonce: bytes, settings: ClientSettings) -> None:
        super().__init__(OpenSession(nonce, settings.session_ttl_s), settings)


class KeepAliveCall(CommandCall):
    """Keeps an idle session alive."""

    __slots__ = ("session",)

    def __init__(self, session: Session, settings: ClientSettings) -> None:
        super().__init__(KeepAlive(session.id, session.acknowledged), settings)
        self.session = session


class CloseSessionCall(CommandCall):
    """Ends a session; the client ignores the answer."""

    __slots__ = ()

    def __init__(self, session: Session, settings: ClientSettings) -> None:
        super().__init__(CloseSession(session.id), settings)


class CommandBatch(Call):
    """Several operations as one command of the session."""

    __slots__ = ("_freeing", "number", "payload", "session")

    def __init__(
        self,
        operations: list[PendingOperation],
        session: Session,
        settings: ClientSettings,
        number: int = 0,
    ) -> None:
        """`number`: that of a `DirectCommand`; 0: take a new one."""
        self.session = session
        if number:
            session.open[self] = number
        self.number = number or session.take_number(self)
        body: list[Any] = []
        self._freeing: tuple[int, ...] = ()
        for pending in operations:
            operation = pending.operation
            if type(operation) is not Put and frees_space(operation):
                self._freeing += (len(body),)
            body.append(operation)
        command = Execute(session.id, self.number, session.acknowledged, msgspec.Raw(_encode(body)))
        Call.__init__(self, operations, settings)
        self.payload = _encode(command)

    def message(self, request: RequestId) -> Submit:
        return Submit(request, self._machine, self.payload, self._freeing)


class ReadBatch(Call):
    """Several reads in one request, which has no effect on the state."""

    __slots__ = ("counted", "doubts", "is_brief", "level", "payload")

    def __init__(
        self, operations: list[PendingOperation], level: int, settings: ClientSettings
    ) -> None:
        """`level`: ReadLevel, or BOUNDED."""
        super().__init__(operations, settings)
        self.counted = 0  # the unresolved attempts for which `payload` accounts (`query_retries`)
        self.doubts = 0  # writes with an unknown outcome that had ended before (`ReadWatermark`)
        self.level = level
        self.member = None if level == ReadLevel.LINEARIZABLE else 0
        # Whether to ask another member soon. A long scan would take as long there.
        self.is_brief = self.member == 0 and all(
            query.end is None for each in operations if (query := each.query) is not None
        )
        if self.is_brief:
            self.wait_s = settings.read_silence_s
        self.payload = _encode([pending.operation for pending in operations])

    def message(self, request: RequestId) -> Read:
        return Read(request, self._machine, self.level, self.payload)

    def after(self, answered: int, settings: ClientSettings) -> ReadBatch:
        """The queries after the first `answered` ones, for which the answer had no room."""
        rest = [pending for pending in self.operations[answered:] if pending.done is not None]
        return ReadBatch(rest, self.level, settings)


class LongPoll(Call):
    """A question that the leader answers when there is news, or after `LONG_POLL_S` without any."""

    __slots__ = ("payload",)

    def __init__(self, pending: PendingOperation, settings: ClientSettings) -> None:
        super().__init__([pending], settings)
        self.wait_s += LONG_POLL_S
        self.payload = _encode((pending.operation,))

    def message(self, request: RequestId) -> Read:
        return Read(request, self._machine, AWAITED, self.payload)

    def expects_fast_reply(self) -> bool:
        return False


class MembershipCall(Call):
    """A change of the members, not repeated after an unknown outcome, because it has no session."""

    __slots__ = ("_action", "_based_on")

    def __init__(
        self, pending: PendingOperation, action: Action, based_on: int, settings: ClientSettings
    ) -> None:
        super().__init__([pending], settings)
        self._action = action
        self._based_on = based_on

    def message(self, request: RequestId) -> ChangeMembership:
        return ChangeMembership(request, self._based_on, self._action)

    def is_idempotent(self) -> bool:
        return self.unresolved == 0


class StatusCall(Call):
    """A question about a member's status."""

    __slots__ = ("_asked",)

    def __init__(
        self,
        pending: PendingOperation,
        member: PeerId | None,
        asked: GetStatus,
        settings: ClientSettings,
    ) -> None:
        super().__init__([pending], settings)
        self.member = member
        self._asked = asked

    def message(self, request: RequestId) -> GetStatus:
        return msgspec.structs.replace(self._asked, request=request)

    def retries_on_timeout(self) -> bool:
        """See Call. A digest reads the whole state, so a second request would only slow it down."""
        return not self._asked.digest and self.expects_fast_reply()

    def expects_fast_reply(self) -> bool:
        return type(self._asked.archive) not in (AwaitArchived, AwaitSync)
