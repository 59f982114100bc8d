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
"""

from __future__ import annotations

from typing import get_args

from raycons.machines.kv.additions import PushOnce, Resume, TakeBeside
from raycons.machines.kv.commands import Failed, Operation, Range, Result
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
    EtcdOperation,
    EtcdResult,
    Events,
    EventsDone,
    EventsPart,
    Hurried,
    Hurry,
    Show,
)
from raycons.machines.kv.queues.messages import (
    QueueOperation,
    QueueQuestion,
    QueueReply,
    QueueResult,
)
from raycons.machines.kv.quotas.messages import QuotaOperation, QuotaResult

COORDINATION = 2  # the first format with more than `commands`

_Second = (
    Grant | Renew | End | Lapse | Claim | Release | Attach | Add | Holding | Push | Take | Settle
)
_Third = Resume | TakeBeside | Decline | PushOnce | Deferring | CarryOn | Expiring
_Fourth = EtcdOperation | QuotaOperation | QueueOperation

Coordination = _Second | _Third | _Fourth
AnyOperation = Operation | Coordination
_FourthResult = EtcdResult | QuotaResult | QueueResult
AnyResult = Result | Granted | Renewed | Ended | Claimed | Added | Pushed | Settled | _FourthResult
Question = (
    Changes | Standing | Who | Alive | Lengths | Aside | Erased | Events | Hurry | QueueQuestion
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
    | Failed
)

# The bodies of entries, queries and their answers.
SecondOperations = tuple[Operation | _Second, ...]
ThirdOperations = tuple[Operation | _Second | _Third, ...]
AnyOperations = tuple[AnyOperation, ...]
AnyQueries = tuple[Range | Show, ...]
AnyResults = tuple[AnyResult, ...]
Replies = tuple[Reply, ...]

# of operations and questions that are younger than format 2
_FIRST_FORMATS: dict[type, int] = {
    **dict.fromkeys((*get_args(_Third), Erased), 3),
    **dict.fromkeys((*get_args(_Fourth), Events, Hurry, *get_args(QueueQuestion)), 4),
}


def first_format(asked: Coordination | Question) -> int:
    """The first format of commands with this operation or question."""
    kind = type(asked.operation) if isinstance(asked, Holding) else type(asked)
    return _FIRST_FORMATS.get(kind, COORDINATION)
