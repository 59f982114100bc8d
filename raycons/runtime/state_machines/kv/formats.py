"""Which operations, questions and results each format of commands has.

An entry contains only operations of its format or an earlier one, because members of earlier
releases cannot decode later ones. Clients therefore wait for the group's format (`first_format`).
Earlier releases ignore fields that they do not know, so an operation with a new field is a type of
its own.

    format 1    `commands`
    format 2    leases, claims, queues and counters: `coordination`
    format 3    resumed claims, keys of items, work in slices: `coordination`, `format3`
    format 4    what clients of etcd need: `etcd.messages`; rate limits: `rate_limits`;
                priorities, delays, results and schedules of queues: `queues.messages`
    format 5    corrections of permits: `rate_limits`; a history that is limited by bytes:
                `history_size`; secrets that clients of etcd cannot compare: `etcd.transactions`;
                replaced and resumed schedules, rules for failed and discarded items: `queues`;
                the ages of items, and questions for monitoring: `stats`
    format 6    a rate limit joins its rules if it has too many: `rate_limits`; more time for
                the claims on items: `queues.messages`; entries that several sessions share:
                `sessions.commands`
    format 7    no new operation; MultiPaxos voids entries that a later leader has overtaken
    format 8    a user's object: `objects`
    format 9    only for such an object: its state refers to code by name, and `TryInstall`
    format 10   entries have `stamps`; keys and items expire during stops: `expiry_clock`; copies
                that differ stop the object

The released formats list their operations by name. An operation or question that joins the union
of its subject, such as `QueueOperation`, therefore belongs to the newest format.
"""

from typing import Any, get_args

from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.kv.commands import Failed, Operation, Operations, Range, Result
from raycons.runtime.state_machines.kv.coordination import (
    ApplyDeferred,
    CancelTake,
    ChangesPart,
    DeferredWrite,
    DeletedCount,
    FencedWrite,
    Format2Operation,
    Format2Question,
    Format2Reply,
    Format2Result,
    GetDeletedCount,
    WriteWithTtl,
)
from raycons.runtime.state_machines.kv.etcd.messages import (
    EtcdOperation,
    EtcdRange,
    EtcdReply,
    EtcdResult,
    Format4EtcdOperation,
    GetEvents,
    RequestProgress,
)
from raycons.runtime.state_machines.kv.expiry_clock import RecordDate
from raycons.runtime.state_machines.kv.format3 import PushDeduplicated, ResumeClaim, TakeAnother
from raycons.runtime.state_machines.kv.objects import (
    CallOutcome,
    Format8Operation,
    Format9Operation,
    ObjectOperation,
)
from raycons.runtime.state_machines.kv.queues.messages import (
    ExtendClaims,
    Format4QueueOperation,
    Format5QueueOperation,
    GetItemState,
    ListItems,
    ListSchedules,
    QueueOperation,
    QueueQuestion,
    QueueReply,
    QueueResult,
)
from raycons.runtime.state_machines.kv.rate_limits.messages import (
    AdvanceClock,
    BorrowPermits,
    CorrectUsage,
    RateLimitOperation,
    RateLimitResult,
)
from raycons.runtime.state_machines.kv.stats.messages import (
    GetTtls,
    ListHolders,
    ListLimits,
    ListQueues,
    StatsQuestion,
    StatsReply,
)

COORDINATION = 2  # the first format with more than `commands`
# The first format with every operation of this release, apart from those of an object. A cluster
# that has one began with their format.
ALL_OPERATIONS = 6

_Format3 = (
    ResumeClaim
    | TakeAnother
    | CancelTake
    | PushDeduplicated
    | DeferredWrite
    | ApplyDeferred
    | WriteWithTtl
)
_Format4 = Format4EtcdOperation | BorrowPermits | AdvanceClock | Format4QueueOperation
_Format5 = CorrectUsage | Format5QueueOperation

Coordination = Format2Operation | _Format3 | EtcdOperation | RateLimitOperation | QueueOperation
AnyOperation = Operation | Coordination | ObjectOperation | RecordDate
AnyResult = Result | Format2Result | EtcdResult | RateLimitResult | QueueResult | CallOutcome
Question = (
    Format2Question | GetDeletedCount | GetEvents | RequestProgress | QueueQuestion | StatsQuestion
)
Reply = Format2Reply | ChangesPart | DeletedCount | EtcdReply | QueueReply | StatsReply | Failed

# The bodies of entries, queries and their answers.
AnyOperations = tuple[AnyOperation, ...]
AnyQueries = tuple[Range | EtcdRange, ...]
AnyResults = tuple[AnyResult, ...]
Replies = tuple[Reply | CallOutcome, ...]

# The body of an entry in each format. In older entries, later operations must stay unreadable, as
# they were to the releases that wrote these.
OPERATIONS: dict[int, Any] = {
    1: Operations,
    2: tuple[Operation | Format2Operation, ...],
    3: tuple[Operation | Format2Operation | _Format3, ...],
    4: tuple[Operation | Format2Operation | _Format3 | _Format4, ...],
    5: tuple[Operation | Format2Operation | _Format3 | _Format4 | _Format5, ...],
    6: tuple[Operation | Format2Operation | _Format3 | _Format4 | _Format5 | ExtendClaims, ...],
    7: tuple[Operation | Format2Operation | _Format3 | _Format4 | _Format5 | ExtendClaims, ...],
    8: tuple[Operation | Coordination | Format8Operation, ...],
    9: tuple[Operation | Coordination | Format9Operation, ...],
    10: AnyOperations,
}

# of the operations and questions of released formats
_FIRST_FORMATS: dict[type, int] = {
    **dict.fromkeys(get_args(Operation | Format2Operation | Format2Question), COORDINATION),
    **dict.fromkeys((*get_args(_Format3), GetDeletedCount), 3),
    **dict.fromkeys(
        (*get_args(_Format4), GetEvents, RequestProgress, GetItemState, ListItems, ListSchedules), 4
    ),
    **dict.fromkeys((*get_args(_Format5), ListQueues, ListHolders, ListLimits, GetTtls), 5),
    ExtendClaims: 6,
}


def first_format(asked: Coordination | Question) -> int:
    """The first format of commands with this operation or question."""
    kind = type(asked.operation) if isinstance(asked, FencedWrite) else type(asked)
    return _FIRST_FORMATS.get(kind, VERSION)
