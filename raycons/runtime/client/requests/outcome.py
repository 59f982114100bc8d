"""Selects the error of a failed operation, which depends on all its attempts.

An attempt that was refused (not the leader, overloaded, unavailable) had no effect. Any other
attempt that was sent may have had one, or may still have one. So a single attempt without an answer
makes the outcome of the operation unknown, regardless of the answers to later attempts.
"""

import re
from collections.abc import Mapping

from raycons import errors
from raycons.runtime.client.requests.calls import Call, ReadBatch
from raycons.runtime.member.protocol import NO_LOG, RefusalCode, Refused
from raycons.runtime.state_machines.kv.commands import Failed, FailureCode

# Refusals after which another attempt may succeed.
TRANSIENT = frozenset(
    {
        RefusalCode.NOT_LEADER,
        RefusalCode.LEADERSHIP_LOST,
        RefusalCode.OVERLOADED,
        RefusalCode.UNAVAILABLE,
        RefusalCode.ARCHIVE,
    }
)

_RULES: dict[int, type[errors.RayconsError]] = {
    RefusalCode.CONFIGURATION_CHANGED: errors.ConfigurationChanged,
    RefusalCode.CHANGE_IN_PROGRESS: errors.ChangeInProgress,
    RefusalCode.NO_SUCH_MEMBER: errors.NoSuchMember,
    RefusalCode.LAST_VOTER: errors.LastVoter,
    RefusalCode.NO_ROOM: errors.NoRoom,
}
_FAILURES: dict[FailureCode, type[errors.RayconsError]] = {
    FailureCode.TOO_LARGE: errors.ValueTooLarge,
    FailureCode.ANSWER_TOO_LARGE: errors.Refused,
    FailureCode.UNSUPPORTED: errors.Unsupported,
    FailureCode.NOT_HELD: errors.LockLost,
    FailureCode.LEASE_ENDED: errors.LeaseEnded,
    FailureCode.NOT_A_NUMBER: errors.Refused,
}
_ENDINGS = {
    r"holds no number of at most (\d+) digits, or would not; nothing was added": (
        r"is not an integer, or the sum would exceed \1 digits; nothing was added"
    ),
    r"would pass the (\d+) that are allowed; nothing was added: go on under another key, or put a "
    r"shorter value first": (
        r"would exceed the limit of \1; nothing was appended: use another key, or shorten the value"
    ),
    r"and its answer has room for (\d+); nothing was done: read fewer keys in it, and the others "
    r"by themselves": (
        r"but the limit is \1; nothing was done: read some of the keys outside the transaction"
    ),
    r", as long as anybody holds it or waits for it": (
        r"; the capacity can't change while there are holders or waiters"
    ),
}


def has_no_effect(call: Call | None) -> bool:
    """Whether an operation in `call` (None: in the queue) had no effect so far."""
    return call is None or call.unresolved == 0


def timeout_error(
    call: Call | None,
    reading: bool,
    refusal: Refused | None,
    connected: list[int],
    absence: str = "",
) -> Exception:
    """The error of an operation whose deadline passed.

    Args:
        call: its call; None: it was not sent yet.
        reading: whether it only reads.
        refusal: the latest refusal.
        connected: the members with a connection.
        absence: why no member was found, if known.
    """
    if not reading and not has_no_effect(call):
        return errors.OutcomeUnknown.timed_out(
            "no response within the timeout, after the operation was sent: it may have taken "
            "effect, or may still do so; read before you retry"
            + (f" ({absence})" if absence else "")
        )
    if refusal is not None and refusal.code == RefusalCode.OVERLOADED:
        return errors.Overloaded.timed_out(
            f"the leader was overloaded until the timeout ({refusal.message or 'queue full'});"
            " nothing was done; try again later, or with fewer operations in flight"
        )
    if refusal is not None and refusal.code == RefusalCode.ARCHIVE and connected:
        return errors.Unavailable.timed_out(f"{refusal.message}; nothing was done")
    if not connected and absence:
        return errors.Unavailable.timed_out(f"{absence}; nothing was done")
    if not connected:
        return errors.Unavailable.timed_out(
            "no member could be reached within the timeout; nothing was done; check that the "
            "cluster is running"
        )
    said = f"; last refusal: {_code_name(refusal.code)} {refusal.message}" if refusal else ""
    return errors.Unavailable.timed_out(
        f"no leader answered within the timeout (connected to members {connected}){said};"
        " nothing was done; a majority of the members may be down"
        + (f"; {absence}" if absence else "")
    )


def too_stale_error(shortfalls: Mapping[int, str], connected: list[int]) -> errors.Unavailable:
    """The error of a session read for which no member was recent enough until the deadline.

    >>> print(too_stale_error({1: "its state may be 3.2 s old"}, [1, 2]))
    no member's state was recent enough: member 1: its state may be 3.2 s old; member 2: no answer
    """
    reasons = {**dict.fromkeys(connected, "no answer"), **shortfalls}
    each = "; ".join(f"member {id}: {text}" for id, text in sorted(reasons.items()))
    return errors.Unavailable.timed_out(f"no member's state was recent enough: {each}")


def closed_error(call: Call | None, reading: bool) -> Exception:
    """The error of an operation that was in progress when the handle was closed."""
    if reading or has_no_effect(call):
        return errors.Closed("the handle was closed before the operation was carried out")
    return errors.OutcomeUnknown(
        "the handle was closed after the operation was sent but before a response arrived: it may "
        "have taken effect"
    )


def not_adopted_error(refusal: errors.NotApplied) -> Exception:
    """The error of an operation that the client refuses to retry after a thread has sent it."""
    cause = "closed" if isinstance(refusal, errors.Closed) else "at its limit"
    return errors.OutcomeUnknown(
        f"the operation was sent, but the handle was {cause} before a response arrived: it may "
        "have taken effect; read before you retry"
    )


def wrong_loop_error() -> errors.WrongEventLoop:
    """The error of a call from an event loop other than the handle's."""
    return errors.WrongEventLoop(
        "this handle belongs to the event loop that created it, but was used on another; nothing "
        "was sent: call raycons.aio.connect(name) on each loop (every asyncio.run creates one), "
        "or use raycons.connect(name), whose handles work from any thread"
    )


def session_expired_error() -> Exception:
    """The error of an operation whose session has expired."""
    return errors.SessionExpired(
        "the session ended while the operation was in progress, usually after a long time without "
        "contact: the operation may have taken effect; read before you retry"
    )


def permanent_refusal_error(call: Call, refusal: Refused) -> Exception:
    """The error of an operation that a member refused for good, so that retrying is useless."""
    kind = _RULES.get(refusal.code, errors.Refused)
    text = refusal.message or f"refused by the member: {_code_name(refusal.code)}"
    if isinstance(call, ReadBatch) or has_no_effect(call):
        return kind(text)
    return errors.OutcomeUnknown(f"an earlier attempt may have taken effect; the last one: {text}")


def unreadable_reply_error(call: Call) -> Exception:
    """The error of an operation whose answer is unreadable, most likely from a newer member."""
    text = "the response could not be read; the members may run another version of raycons"
    kind = errors.ProtocolMismatch if isinstance(call, ReadBatch) else errors.OutcomeUnknown
    return kind(text)


def unknown_change_error() -> Exception:
    """The error of a change of the members whose only attempt was not answered."""
    return errors.OutcomeUnknown(
        "the connection closed after the change was sent: the change may have been made, or may "
        "still be made; check the status before you retry"
    )


def unsupported_error(version: int) -> Exception:
    """The error of an operation that a group with commands of `version` does not have."""
    if version == NO_LOG:
        return errors.Unsupported(
            "CASPaxos has no log, and no locks, leases, watches or counters; nothing was done:"
            ' start a cluster with protocol="raft" or "multipaxos"'
        )
    return errors.Unsupported(
        f"the cluster's log still has format {version}, which lacks this operation; nothing was"
        " done: try again when every member is running"
    )


def to_exception(result: Failed | Exception) -> Exception:
    """The exception for a failed operation."""
    return failure_to_exception(result) if isinstance(result, Failed) else result


def failure_to_exception(failure: Failed) -> Exception:
    """The exception for an operation that the key-value state machine refused."""
    message = reworded(failure.message)
    match failure.reason:
        case FailureCode.COMPACTED:
            return errors.Compacted(
                f"{message or f'it was compacted; the oldest is {failure.bound}'}:"
                f" read at revision {failure.bound} or later, or without `revision` for the current"
                " state"
            )
        case FailureCode.FUTURE_REVISION:
            return errors.FutureRevision(
                f"{message or f'it has not happened yet; the newest is {failure.bound}'}: "
                f"expected at most {failure.bound}; a read without `revision` returns the current "
                "state"
            )
        case reason if reason in _FAILURES:
            return _FAILURES[reason](message)
        case FailureCode.FORGOTTEN:
            return session_expired_error()
        case _:
            return errors.BadArgument(message or "the operation is not valid")


def _code_name(code: int) -> str:
    return RefusalCode(code).name if code in set(RefusalCode) else f"code {code}"


def reworded(message: str) -> str:
    """Return the text that users see for a failure's stored message.

    The replicas store the message of a failure, so a released one can never change (see `Failed`).
    The client rewords it instead. Each pattern is anchored at the end, so it cannot match within a
    key.
    """
    for stored, shown in _ENDINGS.items():
        message = re.sub(stored + "$", shown, message)
    return message
