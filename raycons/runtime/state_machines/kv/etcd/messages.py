"""The operations, questions and results for clients of etcd.

These clients know a lease by a *name*, a number that they choose, and that may be granted again
after its end. The lease behind it has an id as any other, which is never used again. A lease
without a name is known by its id.
"""

import enum

from raycons.runtime.state_machines.contract import Wire
from raycons.runtime.state_machines.kv.commands import (
    KeyValue,
    Range,
    RangeDone,
    RangePart,
    Relation,
)
from raycons.runtime.state_machines.kv.coordination import (
    Change,
    ChangesDone,
    ChangesPart,
    GetChanges,
)

MAX_DEPTH = 16  # transactions within each other. Part of the log's format

# The values below this prefix hold passwords, environments and code, so they are empty for clients
# of etcd. The gateway leaves them out of its responses. From format 5 on, conditions do, too.
HIDDEN = b"raycons/"
HIDES_FROM_FORMAT = 5


# --- operations -----------------------------------------------------------------------------------


class InitRevision(Wire, tag=60, frozen=True):
    """Take revision 1 if there is none yet: to clients of etcd, revision 0 means "now"."""


class EtcdPut(Wire, tag=61, frozen=True):
    """A step that sets `key` to `value`, and attaches it to the lease of this name, if any."""

    key: bytes
    value: bytes
    lease: int = 0
    previous: bool = False  # return what the key held
    keep_value: bool = False  # the key must exist
    keep_lease: bool = False  # the key must exist


class EtcdDelete(Wire, tag=62, frozen=True):
    """A step that deletes keys, as `Delete`."""

    key: bytes
    end: bytes | None = None
    previous: bool = False  # return what the keys held


class EtcdRange(Range, tag=63, frozen=True):
    """A step or a query: as `Range`, with the lease of each key."""


class CompareTarget(enum.IntEnum):
    """The property of a key to test; the numbers are etcd's."""

    VERSION = 0
    CREATE_REVISION = 1
    MOD_REVISION = 2
    VALUE = 3
    LEASE = 4


class EtcdCompare(Wire, frozen=True):
    """Holds if all keys in the range meet it. Without keys, all numbers are 0 and no value fits."""

    key: bytes
    end: bytes | None
    subject: CompareTarget
    relation: Relation
    operand: int | bytes


class EtcdTxn(Wire, tag=64, frozen=True):
    """As `Txn`, and also a step. All conditions, also inner ones, see the state before it."""

    conditions: tuple[EtcdCompare, ...]
    then: tuple[EtcdPut | EtcdDelete | EtcdRange | EtcdTxn, ...]
    otherwise: tuple[EtcdPut | EtcdDelete | EtcdRange | EtcdTxn, ...] = ()


class EtcdCompact(Wire, tag=65, frozen=True):
    """As `Compact`, but a watch may still begin with the changes of `revision` itself."""

    revision: int


class EtcdLeaseGrant(Wire, tag=66, frozen=True):
    """As `GrantLease`, unless a lease has this name."""

    name: int
    ttl_us: int
    owner: bytes = b""


class EtcdLeaseRenew(Wire, tag=67, frozen=True):
    """Renew the lease of this name, if its id is `lease`; 0: whatever its id."""

    name: int
    lease: int = 0


class EtcdLeaseRevoke(Wire, tag=68, frozen=True):
    """End the lease of this name."""

    name: int


class EtcdLeaseInspect(Wire, tag=69, frozen=True):
    """Describe the lease of this name. It is logged, because only an entry has the present time."""

    name: int
    keys: bool = False


class EtcdLeaseList(Wire, tag=70, frozen=True):
    """List the names of all leases."""


Step = EtcdPut | EtcdDelete | EtcdRange | EtcdTxn
Format4EtcdOperation = (
    InitRevision
    | EtcdTxn
    | EtcdCompact
    | EtcdLeaseGrant
    | EtcdLeaseRenew
    | EtcdLeaseRevoke
    | EtcdLeaseInspect
    | EtcdLeaseList
)
EtcdOperation = Format4EtcdOperation


# --- questions ------------------------------------------------------------------------------------


class GetEvents(GetChanges, tag=60, frozen=True):
    """As `GetChanges`, with the lease of each change and its place in its transaction."""

    waits: bool = True  # False: answer at once, also if nothing has changed
    # The client has followed all changes so far, so a compaction does not concern it as long as the
    # changes are in memory.
    follows: bool = False
    poller: int = 0  # a random number, for `RequestProgress`


class RequestProgress(Wire, tag=61, frozen=True):
    """Answer the `GetEvents` of this poller now, also if nothing has changed."""

    poller: int


# --- results --------------------------------------------------------------------------------------


class EtcdKeyValue(KeyValue, frozen=True):
    """A key with the name of its lease; 0: it has none."""

    lease: int


class EtcdRangeResult(RangeDone, tag=60, frozen=True):
    """The result of `EtcdRange`."""

    pairs: tuple[EtcdKeyValue, ...]


class EtcdRangePart(RangePart, tag=61, frozen=True):
    """The result for the beginning of a long range."""

    pairs: tuple[EtcdKeyValue, ...]


class RangeDeferred(Wire, tag=62, frozen=True):
    """In place of pairs that would take too long: read them at revision `at`."""

    revision: int
    at: int


class EtcdPutResult(Wire, tag=63, frozen=True):
    """The result of `EtcdPut`."""

    revision: int
    previous: EtcdKeyValue | None


class EtcdDeleteResult(Wire, tag=64, frozen=True):
    """The result of `EtcdDelete`. With a `deletion`, `GetDeletedCount` asks for the count."""

    revision: int
    deleted: int
    deletion: int | None
    previous: EtcdRangeResult | RangeDeferred | None


StepResult = EtcdPutResult | EtcdDeleteResult | EtcdRangeResult | RangeDeferred


class EtcdTxnResult(Wire, tag=65, frozen=True):
    """Whether the conditions of each transaction on the way held, and the other steps' results.

    Both are in the order of a depth-first walk through the branches that were taken.
    """

    revision: int
    succeeded: tuple[bool, ...]
    results: tuple[StepResult, ...]


class RevisionResult(Wire, tag=66, frozen=True):
    """The result of `InitRevision` and `EtcdCompact`: the store's revision afterwards."""

    revision: int


class EtcdLeaseResult(Wire, tag=67, frozen=True):
    """The lease that an operation has found; `lease` is its id, or 0 if there was none."""

    revision: int
    lease: int
    ttl_us: int = 0
    left_us: int = 0
    keys: tuple[bytes, ...] = ()


class EtcdLeaseListResult(Wire, tag=68, frozen=True):
    """The names of all leases, in the order in which they were granted."""

    revision: int
    names: tuple[int, ...]


class EtcdEvent(Change, frozen=True):
    """A change, with the name of the key's lease; the steps of a transaction have rising places."""

    lease: int
    place: int


class EventsDone(ChangesDone, tag=60, frozen=True):
    """The reply to `GetEvents`."""

    changes: tuple[EtcdEvent, ...]


class EventsPart(ChangesPart, tag=61, frozen=True):
    """A part of the reply to `GetEvents`."""

    changes: tuple[EtcdEvent, ...]


class ProgressRequested(Wire, tag=62, frozen=True):
    """The reply to `RequestProgress`."""


EtcdResult = (
    EtcdRangeResult
    | EtcdRangePart
    | EtcdTxnResult
    | RevisionResult
    | EtcdLeaseResult
    | EtcdLeaseListResult
)
EtcdReply = EventsDone | EventsPart | ProgressRequested
