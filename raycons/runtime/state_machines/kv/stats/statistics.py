"""Answers the questions of `messages` from the present state."""

from collections import defaultdict
from collections.abc import Iterator
from itertools import islice
from operator import add, sub

from msgspec.structs import astuple
from sortedcontainers import SortedSet

from raycons.runtime.state_machines.kv.leases import LeaseTable
from raycons.runtime.state_machines.kv.queues.messages import ItemState
from raycons.runtime.state_machines.kv.queues.table import QueueTable
from raycons.runtime.state_machines.kv.rate_limits.table import RateLimitTable
from raycons.runtime.state_machines.kv.stats.messages import (
    MAX_ROWS,
    GetTtls,
    HolderRow,
    HoldersListed,
    ItemCounts,
    LimitRow,
    LimitsListed,
    ListHolders,
    ListLimits,
    ListQueues,
    QueueFilter,
    QueueRow,
    QueuesListed,
    StatsQuestion,
    StatsReply,
    Ttls,
)

_EMPTY = ItemCounts()


class Statistics:
    """The statistics of one replica."""

    def __init__(self, queues: QueueTable, leases: LeaseTable, rate_limits: RateLimitTable) -> None:
        self._queues = queues
        self._leases = leases
        self._rate_limits = rate_limits
        self._index = QueueIndex(queues)
        # The replicated time at the leader's last look for due work, about once a second. Without
        # it, nothing would age in a group that writes no entries.
        self.looked_us = 0

    @property
    def _now_us(self) -> int:
        return max(self.looked_us, self._leases.time_us)

    def reply(self, asked: StatsQuestion) -> StatsReply:
        match asked:
            case ListQueues():
                return self._list_queues(asked)
            case ListHolders():
                return self._list_holders(asked)
            case ListLimits():
                return self._list_limits(asked)
            case GetTtls():
                return Ttls(tuple(map(self._left_us, asked.keys[:MAX_ROWS])))

    def _list_queues(self, asked: ListQueues) -> QueuesListed:
        index, limit = self._index, _bounded(asked.limit)
        index.update()
        if asked.is_retrying:
            names = self._queues.retries.names(asked.start, self._now_us)[: limit + 1]
        else:
            names = [*islice(index.names(asked.start, asked.only), limit + 1)]
        rows = tuple(map(self._queue_row, names[:limit]))
        following, done = names[limit] if names[limit:] else None, self._queues.items_done
        return QueuesListed(
            rows, following, len(index.counts), index.total, done, index.last_name()
        )

    def _queue_row(self, name: bytes) -> QueueRow:
        counts = self._index.counts.get(name, ItemCounts())
        free_us, item_id = self._oldest_free(name) if counts.free else (0, 0)
        oldest_us = self._age_us(free_us) if free_us else None
        idle_us = None
        if counts.free and not counts.taken:
            idle_us = self._age_us(max(free_us, self._queues.released_us(name)))
        is_paused, retries = self._queues.is_paused(name), self._queues.retries
        return QueueRow(
            name, counts, item_id, oldest_us, idle_us, is_paused, retries.groups(name, self._now_us)
        )

    def _oldest_free(self, name: bytes) -> tuple[int, int]:
        """As `QueueTable.oldest_free`, but a retried or delayed item hides no older one's age.

        Such an item goes ahead of those that have waited, so the last oldest item is checked, too.
        """
        free_us, item_id = self._queues.oldest_free(name)
        before = self._index.oldest_ids.get(name, item_id)
        found = None if before == item_id else self._queues.find(name, before)
        if found and found[0] is ItemState.FREE and found[1].free_us < free_us:
            return found[1].free_us, item_id
        self._index.oldest_ids[name] = item_id
        return free_us, item_id

    def _list_holders(self, asked: ListHolders) -> HoldersListed:
        leases = self._leases
        rows = (
            HolderRow(held.item, self._age_us(held.since_us), leases[lease].owner)
            for (lease, _), held in leases.claims.claims_on(asked.name)
            if lease in leases
        )
        return HoldersListed(tuple(islice(rows, _bounded(asked.limit))))

    def _list_limits(self, asked: ListLimits) -> LimitsListed:
        limit, now_us = _bounded(asked.limit), self._rate_limits.clock_us(self._now_us)
        found = [*islice(self._rate_limits.scan_from(asked.start), limit + 1)]
        rows: list[LimitRow] = []
        for name, rate_limit in found[:limit]:
            rate_limit.expire(now_us)
            rows += (
                LimitRow(name, rule.limit, rule.per_us, used, rate_limit.waiting_permits)
                for rule, used in rate_limit.usage(now_us)
            )
        return LimitsListed(tuple(rows), found[limit][0] if len(found) > limit else None)

    def _left_us(self, key: bytes) -> int | None:
        lease, ends_us = self._leases.attachments.lease_and_expiry(key)
        if lease in self._leases:
            return max(0, self._leases[lease].ends_us - self._now_us)
        now_us = self._leases.expiry_clock.read_us(self._now_us)
        return max(0, ends_us - now_us) if lease or ends_us else None

    def _age_us(self, since_us: int) -> int:
        return max(0, self._now_us - since_us)


def _bounded(limit: int) -> int:
    return min(max(limit, 0), MAX_ROWS)


class QueueIndex:
    """The queues that had items, or were paused, at the last `update`.

    It has their sorted names and their totals, so that a page of them takes bounded work. The index
    is in memory, and not replicated. The first question builds it. From then on, commands note
    which queues they change, and the next question updates only these.
    """

    def __init__(self, queues: QueueTable) -> None:
        self._queues = queues
        self._clear()

    def _clear(self) -> None:
        self.counts: dict[bytes, ItemCounts] = {}
        self.total = _EMPTY
        self.oldest_ids: dict[bytes, int] = {}  # at the last question; only with free items
        self._names: dict[QueueFilter, SortedSet[bytes]] = defaultdict(SortedSet)

    def update(self) -> None:
        """Take in the changes since the last call."""
        changed = self._queues.take_changed()
        if changed is None:
            self._clear()
            changed = {*self._queues.names(b"")}
        for name in changed:
            self._set(name, ItemCounts(*self._queues.counts(name)))

    def names(self, start: bytes, only: QueueFilter) -> Iterator[bytes]:
        """The names from `start` on, in order."""
        if only is QueueFilter.START:
            return iter([start])
        names: Iterator[bytes] = self._names[only].irange(start)
        return names

    def last_name(self) -> bytes | None:
        """The highest name, if there is a queue."""
        return next(reversed(self._names[QueueFilter.ALL]), None)

    def _set(self, name: bytes, counts: ItemCounts) -> None:
        others = map(sub, astuple(self.total), astuple(self.counts.pop(name, _EMPTY)), strict=True)
        self.total = ItemCounts(*map(add, others, astuple(counts), strict=True))
        is_paused = self._queues.is_paused(name)
        exists = is_paused or counts != _EMPTY
        if not counts.free:
            self.oldest_ids.pop(name, None)
        if exists:
            self.counts[name] = counts
        for only, belongs in (
            (QueueFilter.ALL, exists),
            (QueueFilter.FAILED, counts.failed),
            (QueueFilter.IDLE, counts.free and not counts.taken and not is_paused),
        ):
            if belongs:
                self._names[only].add(name)
            else:
                self._names[only].discard(name)
