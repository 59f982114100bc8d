"""The questions for monitoring, which format 5 added. Ages are spans of replicated time."""

import enum

from raycons.runtime.state_machines.contract import Wire
from raycons.util.error_groups import ErrorGroup

MAX_ROWS = 200  # in one reply


class QueueFilter(enum.IntEnum):
    """Which queues to list."""

    ALL = 0
    FAILED = 1  # with failed items
    IDLE = 2  # with free items, and none that is taken, unless it is paused
    START = 3  # the queue `start` alone, also if it has no items


class ListQueues(Wire, tag=110, frozen=True):
    """The first queues from the name `start` on."""

    start: bytes
    limit: int
    only: QueueFilter = QueueFilter.ALL
    # Instead of `only`: those with retries. Earlier releases would refuse another filter.
    is_retrying: bool = False


class ListHolders(Wire, tag=111, frozen=True):
    """The first claims on a queue: those with an item, and then those that wait for one."""

    name: bytes
    limit: int


class ListLimits(Wire, tag=112, frozen=True):
    """The first rate limits from the name `start` on."""

    start: bytes
    limit: int


class GetTtls(Wire, tag=113, frozen=True):
    """How long these keys have until they expire."""

    keys: tuple[bytes, ...]


class ItemCounts(Wire, frozen=True):
    """Numbers of items."""

    free: int = 0
    taken: int = 0
    failed: int = 0
    delayed: int = 0


class QueueRow(Wire, frozen=True):
    """A queue that has items."""

    name: bytes
    counts: ItemCounts
    oldest: int  # the place of the oldest free item; 0: none is free
    oldest_us: int | None  # for how long it has been free; None also if an earlier format put it
    idle_us: int | None  # for how long items have been free and none taken; None: one is taken
    paused: bool = False
    retries: tuple[ErrorGroup, ...] = ()  # see `QueueRetries`


class QueuesListed(Wire, tag=110, frozen=True):
    """Queues by name, and the totals of all queues."""

    rows: tuple[QueueRow, ...]
    next: bytes | None  # the name at which the next page starts
    queues: int
    counts: ItemCounts
    done: int  # items, since this replica's process started
    last: bytes | None = None  # the highest name of all queues; None from members up to 0.9.0


class HolderRow(Wire, frozen=True):
    """A claim on a queue."""

    item: int  # its place; 0: the claim waits
    age_us: int
    owner: bytes  # the description from its lease


class HoldersListed(Wire, tag=111, frozen=True):
    """The answer to `ListHolders`."""

    rows: tuple[HolderRow, ...]


class LimitRow(Wire, frozen=True):
    """One rule of a rate limit."""

    name: bytes
    limit: int
    per_us: int
    used: int  # the permits that count against the rule now, with those on loan
    waiting: int  # the permits for which calls wait


class LimitsListed(Wire, tag=112, frozen=True):
    """The rules that are in force, by name."""

    rows: tuple[LimitRow, ...]
    next: bytes | None  # the name at which the next page starts


class Ttls(Wire, tag=113, frozen=True):
    """For each key, the time until it or its lease expires; None: never, or it does not exist."""

    left_us: tuple[int | None, ...]


StatsQuestion = ListQueues | ListHolders | ListLimits | GetTtls
StatsReply = QueuesListed | HoldersListed | LimitsListed | Ttls
