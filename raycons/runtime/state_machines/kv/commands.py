"""The operations and results of the key-value store, in the format of the network and the log.

The data model is etcd v3's. The group has one revision counter, which every command that changes
something increments by one (a transaction is one command). Every key has the revision that created
it, the revision that last changed it, and a version that counts its changes.
"""

import enum

from raycons.runtime.state_machines.contract import Wire

# --- operations -----------------------------------------------------------------------------------


class Put(Wire, tag=1, frozen=True):
    """Set `key` to `value`."""

    key: bytes
    value: bytes


class Delete(Wire, tag=2, frozen=True):
    """Delete `key`, or all keys from `key` to before `end` (b"": to the last key)."""

    key: bytes
    end: bytes | None = None


class Range(Wire, tag=3, frozen=True):
    """Read `key`, or all keys from `key` to before `end` (b"": to the last key)."""

    key: bytes
    end: bytes | None = None
    limit: int = 0  # the maximum number of pairs; 0: all
    revision: int = 0  # read at this revision; 0: now
    keys_only: bool = False
    count_only: bool = False
    descending: bool = False
    # Stop at the limit without counting the rest. The cost is then that of the page, not of the
    # whole range, and `count` is the number of pairs returned.
    uncounted: bool = False
    # Only in queries: the answer may be a `RangePart`, so that a long range delays nobody else.
    partial: bool = False


class CompareAndSwap(Wire, tag=4, frozen=True):
    """Set `key` to `value` if its value is `expect` (None: if it is absent)."""

    key: bytes
    expect: bytes | None
    value: bytes


class Append(Wire, tag=8, frozen=True):
    """Append `value` to the value of `key`; an absent key is set to `value`."""

    key: bytes
    value: bytes


class Target(enum.IntEnum):
    """The property of a key to compare."""

    VALUE = 0
    VERSION = 1  # 0: the key is absent
    CREATE_REVISION = 2
    MOD_REVISION = 3


class Relation(enum.IntEnum):
    """The required relation to the operand."""

    EQUAL = 0
    NOT_EQUAL = 1
    LESS = 2
    GREATER = 3


class Compare(Wire, frozen=True):
    """A condition of a transaction. For an absent key, the value is None and all numbers are 0."""

    key: bytes
    target: Target
    relation: Relation
    operand: int | bytes | None


Step = Put | Append | Delete | Range


class Txn(Wire, tag=5, frozen=True):
    """Carry out `then` if all of `compares` hold, else `otherwise`; all at one revision."""

    compares: tuple[Compare, ...]
    then: tuple[Step, ...]
    otherwise: tuple[Step, ...]


class Compact(Wire, tag=6, frozen=True):
    """Discard the history that is needed only to read below `revision`."""

    revision: int


class Sweep(Wire, tag=7, frozen=True):
    """Delete about `records` superseded values that no revision after a compaction needs.

    The leader proposes it to free space. Correctness does not depend on it, because reads refuse
    compacted revisions at once.
    """

    records: int


Operation = Put | Append | Delete | Range | CompareAndSwap | Txn | Compact | Sweep


# --- results --------------------------------------------------------------------------------------


class KeyValue(Wire, frozen=True):
    """One key, as it is now or was at the requested revision."""

    key: bytes
    value: bytes | None  # None: not requested
    create_revision: int
    mod_revision: int
    version: int


class PutDone(Wire, tag=1, frozen=True):
    """The revision of the put or append."""

    revision: int


class DeleteDone(Wire, tag=2, frozen=True):
    """The number of deleted keys; `revision` is the store's afterwards."""

    revision: int
    deleted: int


class DeleteDeferred(Wire, tag=21, frozen=True):
    """In place of a `DeleteDone`: all keys in the range are deleted, but not counted yet.

    `GetDeletedCount` asks for their number.
    """

    revision: int
    deletion: int


class RangeDone(Wire, tag=3, frozen=True):
    """The requested pairs; `count` is their number without the limit.

    `more`: pairs are missing, because of the limit or the size of the answer. To read them,
    continue after (descending: before) the last key, at this `revision`.
    """

    revision: int  # the store's revision at the time of the read
    pairs: tuple[KeyValue, ...]
    count: int
    more: bool


class RangePart(RangeDone, tag=20, frozen=True):
    """The result for the beginning of the range, which ends before the key `reached`.

    Descending, it ends after that key. To read the rest, continue with `reached`, at this
    `revision`.
    """

    reached: bytes


class SwapDone(Wire, tag=4, frozen=True):
    """Whether the swap happened."""

    revision: int
    succeeded: bool


class TxnDone(Wire, tag=5, frozen=True):
    """The branch taken, and the results of its operations."""

    revision: int
    succeeded: bool
    results: tuple[PutDone | DeleteDone | DeleteDeferred | RangeDone, ...]


class CompactDone(Wire, tag=6, frozen=True):
    """Revisions below `compacted` can no longer be read."""

    revision: int
    compacted: int


class FailureCode(enum.StrEnum):
    """The reason for refusing an operation."""

    COMPACTED = "compacted"  # `bound` is the oldest revision that can be read
    FUTURE_REVISION = "future-revision"  # `bound` is the newest
    INVALID = "invalid"
    TOO_LARGE = "too-large"  # the value would exceed `bound` bytes
    ANSWER_TOO_LARGE = "answer-too-large"  # the answer would exceed `bound` bytes
    # In clusters without a log (`state_machines.register`):
    UNSUPPORTED = "unsupported"  # the cluster's protocol does not support it
    FORGOTTEN = "forgotten"  # nothing was done now; an earlier attempt may have succeeded
    # For leases and claims (`coordination`):
    LEASE_ENDED = "lease-ended"  # `bound` is the lease
    NOT_HELD = "not-held"  # `bound` is the number of the claim
    CAPACITY = "capacity"  # `bound` is the current capacity of the name
    NOT_A_NUMBER = "not-a-number"  # the value of the key is not a number
    # For clients of etcd (`etcd.messages`):
    NO_SUCH_KEY = "no-such-key"
    CHANGED_TWICE = "changed-twice"
    LEASE_EXISTS = "lease-exists"  # `bound` is its name


class Failed(Wire, tag=7, frozen=True):
    """The operation broke a rule and changed nothing.

    The replicated state stores the answer to a command, including its `message`. So all replicas
    must produce the same text, and its wording is part of the state machine's version.
    """

    reason: FailureCode
    bound: int
    message: str


FORGOTTEN = Failed(FailureCode.FORGOTTEN, 0, "its session is not remembered")
# As FORGOTTEN, but this attempt itself may have succeeded, too.
DOUBTFUL = Failed(FailureCode.FORGOTTEN, 1, "its session is not remembered any more")


class SweepDone(Wire, tag=8, frozen=True):
    """The number of deleted values; `finished`: there are no others."""

    deleted: int
    finished: bool


Result = (
    PutDone
    | DeleteDone
    | DeleteDeferred
    | RangeDone
    | RangePart
    | SwapDone
    | TxnDone
    | CompactDone
    | Failed
    | SweepDone
)

# A command's body is a tuple of operations, applied in order, each with its own revision. The
# answer is the tuple of their results. A query is a tuple of ranges. If the answer has no room for
# the last results, these operations were not carried out: send them again. The answer to invalid
# bytes is a tuple with one Failed.
Operations = tuple[Operation, ...]
Results = tuple[Result, ...]
Queries = tuple[Range, ...]
