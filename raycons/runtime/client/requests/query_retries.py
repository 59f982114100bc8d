"""Sends a query of a user's object at most twice, unless members refuse it.

Reading a key is harmless, but a query runs the user's code. If it gets no answer, it may have
killed or blocked its member, and would do the same to the next one. So the second attempt is
marked, and members run it in a child process. There is no third. Other reads in the same request
continue.

A question about a condition also runs the user's code, so it is not repeated at all. Its caller
tries the method again instead.

The connections to a dead member close one by one, so the second attempt must not go to that member.
A caller that marks a query itself therefore reads `HARMLESS` first, which finds a live leader.
"""

import msgspec
from msgspec.structs import replace

from raycons import errors
from raycons.runtime.client.requests.attempts import InFlightAttempts
from raycons.runtime.client.requests.calls import Call, LongPoll, PendingOperation, ReadBatch
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.state_machines.kv.commands import Range
from raycons.runtime.state_machines.kv.etcd.messages import EtcdRange
from raycons.runtime.state_machines.kv.objects import (
    RETRIED,
    AwaitCondition,
    CallOutcome,
    Examine,
    FetchResult,
    ObjectQuery,
    Query,
)
from raycons.runtime.transport.contract import PeerId

TRY_AGAIN = CallOutcome(0, 0, 0, RETRIED)
HARMLESS = FetchResult(0)  # a read that runs none of the user's code

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[Range | EtcdRange | ObjectQuery]).decode


def awaits_condition(call: Call) -> bool:
    """Whether it is the question of a waiting call."""
    return type(call) is LongPoll and type(call.operations[0].operation) is AwaitCondition


def runs_user_code(call: ReadBatch) -> bool:
    """Whether the request has such a query, even one that was cancelled."""
    return any(type(each) is Query or _is_retry(each) for each in _decode(call.payload))


def waits_at(call: ReadBatch, member: PeerId, attempts: InFlightAttempts, now: float) -> bool:
    """Whether `member` still has an attempt, which would delay another; if so, wait longer."""
    request = next((each for each, at in call.requests.items() if at == member), None)
    if request is not None:
        call.bucket.pop(call, None)
        call.latest = request
        attempts.extend_timeout(call, now + call.wait_s)
    return request is not None


def has_had_last_attempt(call: ReadBatch) -> bool:
    """Whether an attempt may have begun with a query that was marked as a retry."""
    return call.unresolved > call.counted and any(
        _is_retry(each.operation) for each in call.operations
    )


def mark_retries(call: ReadBatch) -> None:
    """Prepare the request for another attempt."""
    if call.unresolved > call.counted:
        call.counted = call.unresolved
        for pending in call.operations:
            pending.operation = as_retry(pending.operation)
        call.payload = _encode([each.operation or HARMLESS for each in call.operations])


def as_retry[T](asked: T) -> T:
    """A read for which an attempt may have begun."""
    return replace(asked, is_retry=True) if isinstance(asked, Query) else asked


def split_off_others(call: ReadBatch, settings: ClientSettings) -> ReadBatch | None:
    """Move the reads that have attempts left into a request of their own."""
    asked = call.operations
    call.operations = [each for each in asked if each.operation and not _is_retry(each.operation)]
    for pending in call.operations:
        pending.operation = as_retry(pending.operation)
    others = call.after(0, settings)
    call.live -= others.live
    # An answer that still arrives has a result for each position.
    call.operations = [_ended(each) if each.call is others else each for each in asked]
    return others if others.live else None


def unanswered_error(pending: PendingOperation) -> Exception:
    """The error of a query whose last attempt will get no answer."""
    if not isinstance(pending.operation, Query):
        return errors.Unavailable("the member did not answer; nothing was done")
    return errors.Unavailable(
        f"the query {pending.operation.method} was sent twice, and both members failed before they "
        "answered; it may have caused that, so it was not sent again: see `raycons status`"
    )


def _is_retry(asked: object) -> bool:
    return isinstance(asked, Query | Examine) and asked.is_retry


def _ended(pending: PendingOperation) -> PendingOperation:
    return PendingOperation(None, 0, pending.deadline_group, None, None)
