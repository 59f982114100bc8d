"""Which operations, questions and results each format of commands has.

An entry contains only operations of its format or an earlier one, because members of earlier
releases cannot decode later ones. Clients therefore wait for the group's format (`first_format`).
Earlier releases ignore fields that they do not know, so an operation with a new field is a type of
its own.

    format 1    `commands`
    format 2    leases, claims, queues and counters: `coordination`
    format 3    resumed claims, keys of items, work in slices: `coordination`, `additions`
    format 4    what clients of etcd need: `etcd.messages`; quotas: `quotas.messages`;
                priorities, delays, results and schedules of queues: `queues.messages`
    format 5    corrections of permits: `quotas.messages`; a history that is limited by bytes:
                `history_size`; secrets that clients of etcd cannot compare: `etcd.transactions`;
                replaced and resumed schedules, rules for failed and discarded items: `queues`;
                the ages of items, and questions for monitoring: `stats`

The released formats list their operations by name. An operation or question that joins the union
of its subject, such as `QueueOperation`, therefore belongs to the newest format.
"""

from __future__ import annotations

from typing import Any, get_args

from raycons.machines.contract import VERSION
from raycons.machines.kv.additions import PushOnce, Resume, TakeBeside
from raycons.machines.kv.commands import Failed, Operation, Operations, Range, Result
from raycons.machines.kv.coordination import (
    Add,
    Added,
    Alive,
    Aside,
    AsideDone,
    Attach,
    CarryOn,
    Changes,
    ChangesDone,
    ChangesPart,
    Claim,
    Claimants,
    Claimed,
    Decline,
    Deferring,
    End,
    Ended,
    Erased,
    ErasedDone,
    Expiring,
    Grant,
    Granted,
    Holding,
    Lapse,
    Lengths,
    LengthsDone,
    Push,
    Pushed,
    Release,
    Renew,
    Renewed,
    Settle,
    Settled,
    Standing,
    Take,
    Who,
)
from raycons.machines.kv.etcd.messages import (
    Begin,
    EndNamed,
    EtcdOperation,
    EtcdResult,
    Events,
    EventsDone,
    EventsPart,
    GrantNamed,
    Hurried,
    Hurry,
    InspectNamed,
    ListNames,
    RenewNamed,
    Retire,
    Show,
    Transact,
)
from raycons.machines.kv.queues.messages import (
    Advance,
    Contents,
    Enqueue,
    Finish,
    QueueOperation,
    QueueQuestion,
    QueueReply,
    QueueResult,
    Schedules,
    SetSchedule,
    SettleSome,
    TakeMany,
    Tick,
    Together,
    Track,
    Unschedule,
)
from raycons.machines.kv.rate_limits.messages import Age, Draw, QuotaOperation, QuotaResult
from raycons.machines.kv.stats.messages import StatsQuestion, StatsReply

COORDINATION = 2  # the first format with more than `commands`

_Second = (
    Grant | Renew | End | Lapse | Claim | Release | Attach | Add | Holding | Push | Take | Settle
)
_Third = Resume | TakeBeside | Decline | PushOnce | Deferring | CarryOn | Expiring
_FourthOfEtcd = (
    Begin | Transact | Retire | GrantNamed | RenewNamed | EndNamed | InspectNamed | ListNames
)
_FourthOfQueues = (
    Enqueue | Finish | SettleSome | TakeMany | Advance | Together | SetSchedule | Unschedule | Tick
)
_Fourth = _FourthOfEtcd | Draw | Age | _FourthOfQueues

Coordination = _Second | _Third | EtcdOperation | QuotaOperation | QueueOperation
AnyOperation = Operation | Coordination
_SecondResult = Granted | Renewed | Ended | Claimed | Added | Pushed | Settled
AnyResult = Result | _SecondResult | EtcdResult | QuotaResult | QueueResult
Question = (
    Changes
    | Standing
    | Who
    | Alive
    | Lengths
    | Aside
    | Erased
    | Events
    | Hurry
    | QueueQuestion
    | StatsQuestion
)
Reply = (
    ChangesDone
    | ChangesPart
    | Claimed
    | Claimants
    | Renewed
    | LengthsDone
    | AsideDone
    | ErasedDone
    | EventsDone
    | EventsPart
    | Hurried
    | QueueReply
    | StatsReply
    | Failed
)

# The bodies of entries, queries and their answers.
AnyOperations = tuple[AnyOperation, ...]
AnyQueries = tuple[Range | Show, ...]
AnyResults = tuple[AnyResult, ...]
Replies = tuple[Reply, ...]

# The body of an entry in each format. In older entries, later operations must stay unreadable, as
# they were to the releases that wrote these.
OPERATIONS: dict[int, Any] = {
    1: Operations,
    2: tuple[Operation | _Second, ...],
    3: tuple[Operation | _Second | _Third, ...],
    4: tuple[Operation | _Second | _Third | _Fourth, ...],
    5: AnyOperations,
}

# of the operations and questions of released formats
_FIRST_FORMATS: dict[type, int] = {
    **dict.fromkeys(get_args(Operation | _Second), COORDINATION),
    **dict.fromkeys((Changes, Standing, Who, Alive, Lengths, Aside), COORDINATION),
    **dict.fromkeys((*get_args(_Third), Erased), 3),
    **dict.fromkeys((*get_args(_Fourth), Events, Hurry, Track, Contents, Schedules), 4),
}


def first_format(asked: Coordination | Question) -> int:
    """The first format of commands with this operation or question."""
    kind = type(asked.operation) if isinstance(asked, Holding) else type(asked)
    return _FIRST_FORMATS.get(kind, VERSION)
