"""The operations on queues that formats 4 and 5 added; see `kv.coordination` for the others.

An operation on several items uses one of its command's ids for each (`ids_needed`).
"""

import enum

from raycons.runtime.state_machines.contract import Wire
from raycons.runtime.state_machines.kv.commands import Txn, TxnDone
from raycons.runtime.state_machines.kv.coordination import (
    ClaimState,
    DeferredWrite,
    FencedWrite,
    Item,
    RetriedOrDiscarded,
    Take,
)

# The limits of one operation. Part of the log's format.
MAX_ITEMS = 1000
MAX_PRIORITY = 2**31 - 1  # and its negative is the lowest
MAX_DELAYS = 100
MAX_ERROR_LENGTH = 2000  # characters; the rest is cut off
MAX_US = 10**17  # of any time: 3,000 years


class EnqueueOptions(Wire, frozen=True):
    """How a queue treats an item. The times are spans of replicated time."""

    priority: int = 0  # a higher one is taken first
    after_us: int = 0  # from the put until the item is free
    expires_us: int = 0  # from the put until nobody can take it any more; 0: never
    keep_us: int = 0  # how long `GetItemState` reports its end; 0: not at all


class Disposition(enum.IntEnum):
    """What becomes of an item when its claim ends."""

    DONE = 0  # it leaves its queue
    FAILED = 1  # it returns, which counts as a delivery
    DECLINED = 2  # it returns as if it had not been taken: no program has seen it


class ItemState(enum.IntEnum):
    """Where an item is, or how it has left its queue."""

    UNKNOWN = 0  # it has left, and no record of that is kept
    FREE = 1
    DELAYED = 2
    TAKEN = 3
    DEAD_LETTER = 4
    DONE = 5
    EXPIRED = 6
    DISCARDED = 7

    @property
    def label(self) -> str:
        """The word that programs get and compare, as released.

        >>> ItemState.FREE.label, ItemState.DEAD_LETTER.label
        ('free', 'aside')
        """
        return "aside" if self is ItemState.DEAD_LETTER else self.name.lower()


# --- operations -----------------------------------------------------------------------------------


class Enqueue(Wire, tag=71, frozen=True):
    """Add items to the queue `name`, except those whose key it knows
    (`format3.PushDeduplicated`).
    """

    name: bytes
    values: tuple[bytes, ...]
    keys: tuple[bytes, ...] = ()  # one for each value, or none
    terms: EnqueueOptions = EnqueueOptions()


class TakeMany(Take, tag=72, frozen=True):
    """A `Take`, and if that has an item at once, a `TakeAnother` under each of the next numbers.

    An item that returns for the n-th time is free after the n-th of `delays_us`, or after the last.
    From format 5 on, a `most_deliveries` of 1 also applies to items that are taken together.
    """

    most: int = 1  # items in all
    delays_us: tuple[int, ...] = ()


class TakeShared(TakeMany, tag=89, frozen=True):
    """A `TakeMany` of a program that works on several items at a time, any of which may kill it.

    If the lease ends, or a time limit that items have together, their return is *excused*: it
    counts as no attempt. After several such returns an item is a suspect (`Item.is_suspect`). The
    program must work on it alone, and each return counts. See `attempts`.
    """

    is_concurrent: bool = False  # whether the program also holds the items of other operations


class FinishItems(Wire, tag=73, frozen=True):
    """End several claims on items; `settled` and `late` are as in `Release`."""

    lease: int
    numbers: tuple[int, ...]
    ending: Disposition
    results: tuple[bytes | None, ...] = ()  # of items that are done: one for each, or none
    error: str = ""  # of items that have failed
    settled: int = 0
    late: tuple[int, ...] = ()  # those of `numbers` whose claim may still arrive


class RejectItems(FinishItems, tag=86, frozen=True):
    """A `FinishItems` that makes failed items dead letters at once, whatever attempts they have
    left.
    """


class Postpone(FinishItems, tag=87, frozen=True):
    """A `FinishItems` after which declined items are free only `after_us` later."""

    after_us: int = 0


class SetPaused(Wire, tag=88, frozen=True):
    """Pause the queue `name`, or resume it; the answer is `Revoked`, with whether that is a change.

    A paused queue grants no item, except to a claim that is resumed. All else goes on.
    """

    name: bytes
    paused: bool


class ExtendClaims(Wire, tag=90, frozen=True):
    """Let these granted claims exceed their time limits no sooner than `left_us` from now.

    The answer is `Revoked`, with whether that is a change.
    """

    claims: tuple[tuple[int, int], ...]  # each one's lease and number
    left_us: int


class RetryOrDiscard(Wire, tag=74, frozen=True):
    """As `RetryOrDiscardAll`, for the items with these ids; also deletes free and delayed ones."""

    name: bytes
    item_ids: tuple[int, ...]
    retry: bool


class FireTimers(Wire, tag=75, frozen=True):
    """Free delayed items, and delete expired items and old results: a limited number at a time.

    The leader proposes it. The replicated time of the entry decides what is due, which may be
    nothing: in a quiet group, the entry only records that time.
    """


QueueStep = Enqueue | FinishItems | RetryOrDiscard


class QueueTransaction(Wire, tag=76, frozen=True):
    """Carry out a transaction, and then the steps on queues that belong to the branch it took.

    Nothing happens if the branch would finish a claim that is not granted.
    """

    operation: Txn | FencedWrite | DeferredWrite
    then: tuple[QueueStep, ...]
    otherwise: tuple[QueueStep, ...]


class SetSchedule(Wire, tag=77, frozen=True):
    """Let ticks after `since_us` put `value` into a queue.

    Ticks are named by their times: microseconds since 1970, which the state machine only compares.
    A schedule that exists keeps its last tick, so ticks that it has missed can still enter. With
    another `rule`, it has missed none before `since_us`.
    """

    queue: bytes
    name: bytes
    rule: bytes  # from which proposers compute the ticks
    since_us: int
    value: bytes
    terms: EnqueueOptions = EnqueueOptions()


class Unschedule(Wire, tag=78, frozen=True):
    """Delete a schedule; the answer is `Revoked`."""

    queue: bytes
    name: bytes


class Tick(Wire, tag=79, frozen=True):
    """Put an item for each of these ticks that is later than the schedule's last one.

    None enters if the schedule has another `id` by now, or after the replicated time `until_us`.
    """

    queue: bytes
    name: bytes
    id: int
    ticks_us: tuple[int, ...]
    until_us: int = 0  # 0: at any time


class ReplaceSchedule(SetSchedule, tag=83, frozen=True):
    """A `SetSchedule` that returns what it replaces, and whose `since_us` is provisional.

    The caller's clock may be wrong, so a proposer corrects that time with `StartSchedule`.
    """


class ResumeSchedule(Wire, tag=84, frozen=True):
    """Let a paused schedule tick after the provisional time `since_us`; the answer is `Revoked`."""

    queue: bytes
    name: bytes
    since_us: int


class StartSchedule(Wire, tag=85, frozen=True):
    """Replace the provisional start of a schedule, unless it has ticked or has another `id`."""

    queue: bytes
    name: bytes
    id: int
    since_us: int


Format4QueueOperation = (
    Enqueue
    | FinishItems
    | RetryOrDiscard
    | TakeMany
    | FireTimers
    | QueueTransaction
    | SetSchedule
    | Unschedule
    | Tick
)
Format5QueueOperation = (
    TakeShared
    | RejectItems
    | Postpone
    | SetPaused
    | ReplaceSchedule
    | ResumeSchedule
    | StartSchedule
)
QueueOperation = Format4QueueOperation | Format5QueueOperation | ExtendClaims


def ids_needed(operation: object) -> int:
    """How many of its command's ids an operation uses, which also limits the command's work."""
    match operation:
        case (
            Enqueue(_, items)
            | FinishItems(_, items)
            | ExtendClaims(items)
            | RetryOrDiscard(_, items)
            | Tick(_, _, _, items)
        ):
            needed = len(items)
        case TakeMany():
            needed = operation.most
        case QueueTransaction(_, then, otherwise):
            needed = sum(map(ids_needed, (*then, *otherwise)))
        case _:
            return 1
    return min(max(needed, 1), MAX_ITEMS)  # with more, it is refused


# --- questions ------------------------------------------------------------------------------------


class GetItemState(Wire, tag=80, frozen=True):
    """Where an item is. With `waits`, the question stays open until it has left or is
    dead-lettered.
    """

    name: bytes
    item_id: int
    waits: bool = False


class ListItems(Wire, tag=81, frozen=True):
    """The next items of the queue `name`, with ids above `after`.

    Members up to 0.9.0 ignore the last two fields.
    """

    name: bytes
    after: int = 0
    only_dead_letters: bool = False
    last_id: int = 0  # no item above it is listed; 0 in the first question of a listing
    with_values: bool = True  # without them, a part has more items


class ListSchedules(Wire, tag=82, frozen=True):
    """All schedules. The question stays open while they have the ids in `known`, if it is given."""

    known: tuple[int, ...] | None = None
    only: tuple[bytes, bytes] | None = None  # a queue and a name; earlier releases ignore it


QueueQuestion = GetItemState | ListItems | ListSchedules


# --- results --------------------------------------------------------------------------------------


class Enqueued(Wire, tag=71, frozen=True):
    """The item at position n of `values` has the id `first` + n, unless its key was known."""

    first: int
    # the positions of those, each with the id of the earlier item; 0: `PushDeduplicated` has put
    # it
    known: tuple[tuple[int, int], ...] = ()


class ClaimedMany(ClaimState, tag=72, frozen=True):
    """Also the items of the claims with the next numbers, which have the next tokens."""

    beside: tuple[Item, ...] = ()


class ItemsFinished(Wire, tag=73, frozen=True):
    """The numbers of the claims that did not exist."""

    missing: tuple[int, ...]


class TimersFired(Wire, tag=75, frozen=True):
    """The number of timers that were due."""

    timers: int


class QueueTransactionDone(Wire, tag=76, frozen=True):
    """The results of the transaction, and of the steps on queues."""

    done: TxnDone
    results: tuple[Enqueued | ItemsFinished | RetriedOrDiscarded, ...]


class ScheduleState(Wire, tag=79, frozen=True):
    """The state of a schedule after `SetSchedule` or `Tick`, at the replicated time `time_us`."""

    id: int  # 0: there is no such schedule
    last_us: int  # no tick up to this one can enter
    time_us: int


class ScheduleReplaced(ScheduleState, tag=83, frozen=True):
    """Also the schedule that `ReplaceSchedule` has replaced, if there was one."""

    rule: bytes
    value: bytes | None  # None: the same as the new one


class ItemStatus(Wire, tag=80, frozen=True):
    """Where an item is."""

    stage: ItemState
    result: bytes | None = None
    error: str = ""  # of its last attempt


class ItemRow(Wire, frozen=True):
    """An item in a listing."""

    item_id: int
    stage: ItemState
    deliveries: int  # how often it was returned
    value: bytes
    key: bytes
    priority: int
    error: str
    tick_us: int = 0


class ItemsListed(Wire, tag=81, frozen=True):
    """Items by id; empty: there are no more."""

    items: tuple[ItemRow, ...]
    last_id: int = 0  # the highest id when the listing began; 0 from members up to 0.9.0


class ScheduleRow(Wire, frozen=True):
    """A schedule in a listing."""

    queue: bytes
    name: bytes
    id: int  # changes whenever the schedule is changed
    rule: bytes
    last_us: int
    paused: bool = False
    set_us: int | None = None  # while `last_us` is provisional: the replicated time of that start


class SchedulesListed(Wire, tag=82, frozen=True):
    """All schedules, by queue and name."""

    schedules: tuple[ScheduleRow, ...]
    value: bytes | None = None  # of the one that `ListSchedules.only` names


QueueResult = (
    Enqueued
    | ClaimedMany
    | ItemsFinished
    | TimersFired
    | QueueTransactionDone
    | ScheduleState
    | ScheduleReplaced
)
QueueReply = ItemStatus | ItemsListed | SchedulesListed
