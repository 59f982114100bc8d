"""etcd's errors, with its codes and texts, because clients compare both."""

import contextlib
from collections.abc import Iterator

from raycons import errors
from raycons.features.etcd.server.contract import Code, Status, StatusError
from raycons.runtime.state_machines.kv.commands import Failed, FailureCode


def _etcd(code: Code, text: str) -> Status:
    return Status(code, f"etcdserver: {text}")


EMPTY_KEY = _etcd(Code.INVALID_ARGUMENT, "key is not provided")
KEY_NOT_FOUND = _etcd(Code.INVALID_ARGUMENT, "key not found")
VALUE_PROVIDED = _etcd(Code.INVALID_ARGUMENT, "value is provided")
LEASE_PROVIDED = _etcd(Code.INVALID_ARGUMENT, "lease is provided")
TOO_MANY_OPS = _etcd(Code.INVALID_ARGUMENT, "too many operations in txn request")
DUPLICATE_KEY = _etcd(Code.INVALID_ARGUMENT, "duplicate key given in txn request")
INVALID_SORT = _etcd(Code.INVALID_ARGUMENT, "invalid sort option")
TOO_LARGE = _etcd(Code.INVALID_ARGUMENT, "request is too large")
COMPACTED = _etcd(Code.OUT_OF_RANGE, "mvcc: required revision has been compacted")
FUTURE_REVISION = _etcd(Code.OUT_OF_RANGE, "mvcc: required revision is a future revision")
NO_SPACE = _etcd(Code.RESOURCE_EXHAUSTED, "mvcc: database space exceeded")
TOO_MANY_REQUESTS = _etcd(Code.RESOURCE_EXHAUSTED, "too many requests")

LEASE_NOT_FOUND = _etcd(Code.NOT_FOUND, "requested lease not found")
LEASE_EXISTS = _etcd(Code.FAILED_PRECONDITION, "lease already exists")
TTL_TOO_LARGE = _etcd(Code.OUT_OF_RANGE, "too large lease TTL")

USER_EMPTY = _etcd(Code.INVALID_ARGUMENT, "user name is empty")
USER_NOT_FOUND = _etcd(Code.FAILED_PRECONDITION, "user name not found")
AUTH_FAILED = _etcd(Code.INVALID_ARGUMENT, "authentication failed, invalid user ID or password")
AUTH_NOT_ENABLED = _etcd(Code.FAILED_PRECONDITION, "authentication is not enabled")
INVALID_TOKEN = _etcd(Code.UNAUTHENTICATED, "invalid auth token")

BAD_TRANSFEREE = _etcd(Code.FAILED_PRECONDITION, "bad leader transferee")
NO_LEADER = _etcd(Code.UNAVAILABLE, "no leader")  # nothing was done
# The outcome is unknown. etcd's own client repeats no write after this, but it would after
# DEADLINE_EXCEEDED or CANCELLED, as long as its caller still waits.
TIMED_OUT = _etcd(Code.UNAVAILABLE, "request timed out")

SESSION_EXPIRED = Status(Code.UNKNOWN, "mutex: session is expired")
NOT_ELECTED = Status(Code.UNKNOWN, "election: not leader")
NO_ELECTION_LEADER = Status(Code.UNKNOWN, "election: no leader")
NO_LEADER_KEY = Status(Code.UNKNOWN, '"leader" field must be provided')

_FAILURES = {
    FailureCode.COMPACTED: COMPACTED,
    FailureCode.FUTURE_REVISION: FUTURE_REVISION,
    FailureCode.NO_SUCH_KEY: KEY_NOT_FOUND,
    FailureCode.CHANGED_TWICE: DUPLICATE_KEY,
    FailureCode.LEASE_ENDED: LEASE_NOT_FOUND,
    FailureCode.LEASE_EXISTS: LEASE_EXISTS,
}


def custom_status(code: Code, text: str) -> Status:
    """An error that etcd does not have."""
    return Status(code, f"raycons: {text}")


INTERNAL_KEY = custom_status(
    Code.PERMISSION_DENIED, "keys that begin with raycons/ belong to raycons; nothing was done"
)
HIDDEN_VALUE = custom_status(
    Code.PERMISSION_DENIED,
    "until all members run this release, a comparison of values must not cover keys that begin "
    "with raycons/; nothing was done",
)


def status_of_failure(failed: Failed) -> Status:
    """The status for an operation that the state machine refused."""
    return _FAILURES.get(failed.reason) or custom_status(Code.INVALID_ARGUMENT, failed.message)


def status_of_error(error: BaseException) -> Status:
    """The status for an exception."""
    match error:
        case StatusError():
            return error.status
        case errors.NoRoom():
            return NO_SPACE
        case errors.Overloaded():
            return TOO_MANY_REQUESTS
        case errors.NotApplied():
            return NO_LEADER
        case errors.Unsupported():
            return custom_status(Code.UNIMPLEMENTED, str(error))
        case errors.Refused() | errors.BadArgument():
            return custom_status(Code.INVALID_ARGUMENT, str(error))
        case _:
            return TIMED_OUT


@contextlib.contextmanager
def after_effect() -> Iterator[None]:
    """The call has changed something, so an error in the block must not say that it has not."""
    try:
        yield
    except errors.NotApplied as error:
        raise StatusError(TIMED_OUT) from error
