"""All queues of a group, and what happens to their items.

    put --> delayed --> free --> taken --> done
               ^         ^         |
               +---------+---------+--> dead-lettered --> discarded, or free again

Rules of this file
- The free item with the highest priority is taken next; among these, the one with the lowest id.
  An item keeps its id while it is delayed, and when it returns.
- An item leaves only when a program reports that it is done or discards it, or when it expires. An
  item that is returned too often is dead-lettered, because it may be the cause of the failures.
- A delay ends in an applied entry. No entry grants an item that has expired by its time. An item
  does not expire while it is taken or dead-lettered.
- A paused queue has no next item. It exists until it is resumed, also without items.
"""

import heapq
from collections.abc import Iterator, Sequence
from itertools import islice

from raycons.runtime.state_machines.contract import STAMPED_FORMAT, State, Table
from raycons.runtime.state_machines.kv.claim_records import StoredClaim
from raycons.runtime.state_machines.kv.expiry_clock import ExpiryClock
from raycons.runtime.state_machines.kv.queues.attempts import retry_delay_us
from raycons.runtime.state_machines.kv.queues.idempotency_keys import IdempotencyKeys
from raycons.runtime.state_machines.kv.queues.items import (
    DEAD_LETTER,
    ENDED,
    ID_BYTES,
    MAX_ID,
    PLAIN,
    SPECIAL,
    ItemOutcome,
    QueueCounts,
    StoredItem,
    plain_records,
    read_counts,
    read_item,
    read_outcome,
    stored_key,
)
from raycons.runtime.state_machines.kv.queues.messages import ItemState
from raycons.runtime.state_machines.kv.queues.ready_items import ReadyItems, rank, ranked_key
from raycons.runtime.state_machines.kv.queues.retries import QueueRetries
from raycons.runtime.state_machines.kv.queues.timers import (
    BY_EXPIRY_CLOCK,
    BY_REPLICATED_TIME,
    ItemTimers,
)

_CURRENT = Table.CURRENT
_UNUSED = QueueCounts()
_NOT_TAKEN = ItemState.FREE, ItemState.DELAYED, ItemState.DEAD_LETTER

# Part of the log's format.
_MAX_TIMED = 512  # timers and expired items that one command handles
_MAX_TIMED_BYTES = 4 << 20  # of the items that it reads for them
_END_GRAIN_US = 1_000_000  # the ends of one second are deleted together

_MAX_PRIORITIES = 16  # in which `oldest_free` looks
_MAX_CHANGED = 100_000  # queues that are noted for `take_changed`


class _Queue:
    """One queue."""

    __slots__ = ("name", "order", "plain", "released_us", "sizes", "taken")

    def __init__(self, state: State, name: bytes, sizes: QueueCounts) -> None:
        self.name = name
        self.sizes = sizes
        self.plain = stored_key(PLAIN, name)
        self.taken: dict[int, StoredItem] = {}  # by id; never iterated
        self.released_us = 0  # when a claim on an item last ended, as far as this process has seen
        self.order = ReadyItems(state, name, self.taken, empty=not sizes.items)


class QueueTable:
    """All queues of a group. The caller grants the items that become free
    (`ClaimTable.grant_new_items`).
    """

    def __init__(self, state: State, expiry_clock: ExpiryClock) -> None:
        self._state = state
        self.expiry_clock = expiry_clock
        self.command_format = 0  # of the present command
        self._free_us = 0  # the `StoredItem.free_us` of items that the present command frees
        self.items_done = 0  # since this process started
        self.retries = QueueRetries()
        self.timers = ItemTimers(state, BY_REPLICATED_TIME)
        self._expiries = ItemTimers(state, BY_EXPIRY_CLOCK)
        self.settled: list[int] = []  # the ids of items that this command ended or dead-lettered
        self.known_keys = IdempotencyKeys(state)
        self._queues: dict[bytes, _Queue] = {}
        self._names: set[bytes] | None = None  # of all queues, once somebody has asked for them
        self._resized: dict[bytes, _Queue] = {}  # by this command
        self._timed = self._timed_bytes = 0  # by this command
        self._changed: set[bytes] | None = None  # see `take_changed`

    def load(self) -> None:
        """Reset after the state was replaced; the caller then calls `mark_taken` for each taken
        item.
        """
        self._queues, self._names, self._changed = {}, None, None
        self.known_keys.load()
        self.timers.load()
        self._expiries.load()

    def begin_command(self, version: int, time_us: int) -> None:
        """The next operations belong to a command of this format."""
        self.command_format = version
        self._free_us = time_us if version >= 5 else 0

    def mark_taken(self, name: bytes, item_id: int) -> None:
        queue = self._queue(name)
        item = self._read(queue, item_id)
        assert item is not None
        queue.taken[item_id] = item

    def save(self) -> None:
        """Store the sizes of queues, at the end of a command."""
        self._timed = self._timed_bytes = 0
        if not self._resized:
            return
        names = set() if self._names is None else self._names
        if self._changed is not None:
            self._changed.update(self._resized)
            if len(self._changed) > _MAX_CHANGED:
                self._changed = None
        while self._resized:
            name, queue = self._resized.popitem()
            if queue.sizes != _UNUSED:
                self._state.put(_CURRENT, queue.plain, queue.sizes.encode())
                names.add(name)
            else:
                self._state.delete(_CURRENT, queue.plain)
                del self._queues[name]
                names.discard(name)

    # --- reading ----------------------------------------------------------------------------------

    def claimed_item(self, name: bytes, item_id: int) -> StoredItem:
        return self._queues[name].taken[item_id]

    def find(self, name: bytes, item_id: int) -> tuple[ItemState, StoredItem] | None:
        """An item that has not left its queue."""
        queue = self._queue(name)
        item = self._read(queue, item_id)
        if item is not None:
            return _item_state(queue, item_id, item), item
        stored = self._state.get(_CURRENT, stored_key(DEAD_LETTER, name, item_id))
        return None if stored is None else (ItemState.DEAD_LETTER, read_item(stored))

    def outcome(self, name: bytes, item_id: int) -> ItemOutcome | None:
        """How an item has left its queue, while that is kept."""
        stored = self._state.get(_CURRENT, stored_key(ENDED, name, item_id))
        return None if stored is None else read_outcome(stored)

    def counts(self, name: bytes) -> tuple[int, int, int, int]:
        """The numbers of free, taken, dead-lettered and delayed items."""
        queue = self._queue(name)
        taken = len(queue.taken)
        return queue.sizes.items - taken, taken, queue.sizes.aside, queue.sizes.delayed

    def is_paused(self, name: bytes) -> bool:
        return self._queue(name).sizes.paused

    def oldest_free(self, name: bytes) -> tuple[int, int]:
        """The `free_us` and the id of the oldest item among the first of each priority."""
        queue = self._queue(name)
        item_ids = islice(queue.order.first_of_each_priority(), _MAX_PRIORITIES)
        return min((item.free_us, at) for at in item_ids if (item := self._read(queue, at)))

    def released_us(self, name: bytes) -> int:
        """When a claim on an item of this queue last ended; 0: not since this process started."""
        return self._queue(name).released_us

    @property
    def earliest_timer_us(self) -> int:
        """A replicated time before which no timer is due; it needs no scan."""
        expiry_us = self.expiry_clock.replicated_us(self._expiries.earliest_us)
        return min(self.timers.earliest_us, expiry_us)

    def next_timer_us(self, time_us: int) -> int:
        """As `ItemTimers.next_us`, for the timers of both tables."""
        return min(self.timers.next_us(time_us), self.next_expiry_us(time_us))

    def next_expiry_us(self, time_us: int) -> int:
        """The same for the timers that count stops."""
        clock = self.expiry_clock
        return clock.replicated_us(self._expiries.next_us(clock.read_us(time_us)))

    def take_changed(self) -> set[bytes] | None:
        """The queues whose `sizes` may have changed since the last call; None: all."""
        changed, self._changed = self._changed, set()
        return changed

    def names(self, prefix: bytes) -> list[bytes]:
        """The names of all queues that have items or are paused, if they begin with `prefix`."""
        if self._names is None:  # a scan passes all items that were deleted lately
            self._names = {*self._stored_names()}
        found = (name for name in self._names if name.startswith(prefix))
        return sorted(found, key=lambda name: (len(name), name))

    def _stored_names(self) -> Iterator[bytes]:
        start = PLAIN
        while first := next(self._state.scan(_CURRENT, start, DEAD_LETTER), None):
            key, _ = first
            name = key[3 : 3 + int.from_bytes(key[1:3])]
            yield name
            start = stored_key(PLAIN, name, MAX_ID) + b"\0"

    def dead_letters(self, name: bytes, after: int) -> Iterator[tuple[int, ItemState, StoredItem]]:
        """The items that were dead-lettered, with ids above `after`."""
        return (
            (item_id, ItemState.DEAD_LETTER, item)
            for item_id, item in self._scan(DEAD_LETTER, name, after)
        )

    def list_items(self, name: bytes, after: int) -> Iterator[tuple[int, ItemState, StoredItem]]:
        """All items with ids above `after`, by id."""
        queue = self._queue(name)
        present = (
            ((item_id, _item_state(queue, item_id, item), item) for item_id, item in found)
            for found in (self._scan(PLAIN, name, after), self._scan(SPECIAL, name, after))
        )
        return heapq.merge(*present, self.dead_letters(name, after))

    def last_id(self, name: bytes, *, only_dead_letters: bool) -> int:
        """The highest id that `dead_letters` or `list_items` would return now; 0: none."""
        found = 0
        for kind in (DEAD_LETTER,) if only_dead_letters else (PLAIN, SPECIAL, DEAD_LETTER):
            start, end = stored_key(kind, name, 0), stored_key(kind, name, MAX_ID)
            for key, _ in islice(self._state.scan(_CURRENT, start, end, reverse=True), 1):
                found = max(found, int.from_bytes(key[-ID_BYTES:]))
        return found

    # --- putting and taking -----------------------------------------------------------------------

    def push(self, name: bytes, item_id: int, item: StoredItem) -> None:
        """Add an item; `item_id` is higher than all others."""
        item.free_us = self._free_us
        self._insert(self._queue(name), item_id, item)

    def push_plain(self, name: bytes, first: int, values: Sequence[bytes]) -> None:
        """As `push` for consecutive ids, but faster, for items that are only values."""
        queue, item_ids = self._queue(name), range(first, first + len(values))
        self._queues[name] = self._resized[name] = queue
        keys = [queue.plain + item_id.to_bytes(ID_BYTES) for item_id in item_ids]
        records = plain_records(values, self._free_us)
        self._state.put_all(_CURRENT, dict(zip(keys, records, strict=True)))
        queue.sizes.items += len(values)
        for item_id in item_ids:
            queue.order.add(item_id)

    def set_paused(self, name: bytes, paused: bool) -> bool:
        """Pause or resume a queue; returns whether that is a change."""
        queue = self._queue(name)
        if queue.sizes.paused == paused:
            return False
        queue.sizes.paused = paused
        self._queues[name] = self._resized[name] = queue
        return True

    def first_free(self, name: bytes, time_us: int) -> tuple[int, StoredItem] | None:
        """The item that `take` would return, with its id; deletes expired ones before it."""
        return self._first_free(self._queue(name), time_us)

    def take(self, name: bytes, time_us: int) -> int | None:
        """Take the first free item; None if there is none."""
        queue = self._queue(name)
        first = self._first_free(queue, time_us)
        if first is None:
            return None
        queue.order.remove_first()
        item_id, item = first
        queue.taken[item_id] = item
        if self._changed is not None:
            self._changed.add(name)
        return item_id

    def take_fresh(
        self, name: bytes, most: int, room_bytes: int, time_us: int
    ) -> list[tuple[int, StoredItem]]:
        """Take the first free items, until one was returned before, or they fill the room."""
        queue = self._queue(name)
        taken: list[tuple[int, StoredItem]] = []
        while len(taken) < most and room_bytes > 0:
            first = self._first_free(queue, time_us)
            if first is None or first[1].has_returned:
                break
            queue.order.remove_first()
            item_id, item = first
            queue.taken[item_id] = item
            taken.append(first)
            room_bytes -= len(item.value)
        if self._changed is not None:
            self._changed.add(name)
        return taken

    def _first_free(self, queue: _Queue, time_us: int) -> tuple[int, StoredItem] | None:
        if queue.sizes.paused:
            return None
        while (item_id := queue.order.first()) is not None:
            item = self._read(queue, item_id)
            assert item is not None
            if not self._has_expired(item, time_us):
                return item_id, item
            if not self._may_fire_timer():
                return None  # its timer is due, so a `FireTimers` follows
            self._timed += 1
            self._timed_bytes += len(item.value)
            self._undo_insert(queue, item_id, item)
            self._record_outcome(queue, item_id, item, ItemState.EXPIRED, time_us)
        return None

    # --- the end of a claim -----------------------------------------------------------------------

    def complete(self, name: bytes, item_id: int, result: bytes | None, time_us: int) -> None:
        """Delete an item whose work is done."""
        queue = self._queues[name]
        item = queue.taken[item_id]
        self._undo_insert(queue, item_id, item)
        self._record_outcome(queue, item_id, item, ItemState.DONE, time_us, result)
        queue.released_us = time_us
        self.items_done += 1

    def undo_take(self, name: bytes, item_id: int, due_us: int) -> None:
        """Undo `take`; the item is delayed until `due_us`, unless that is 0."""
        queue = self._queues[name]
        item = queue.taken[item_id]
        self._undo_insert(queue, item_id, item)
        item.due_us = due_us
        self._insert(queue, item_id, item)

    def requeue(self, held: StoredClaim, error: str, time_us: int, *, is_excused: bool) -> None:
        """Free the item of a claim, now or after a delay, or make it a dead letter."""
        queue, item_id = self._queues[held.name], held.item
        item = queue.taken[item_id]
        self._undo_insert(queue, item_id, item)
        queue.released_us = time_us
        item.error = error
        if is_excused:
            item.excused += 1
            self.retries.add(queue.name, error, time_us)
            self._insert(queue, item_id, item)
            return
        item.deliveries += 1
        if (delay_us := retry_delay_us(held, item.deliveries)) is None:
            self._state.put(_CURRENT, stored_key(DEAD_LETTER, queue.name, item_id), item.encode())
            queue.sizes.aside += 1
            self.settled.append(item_id)
            return
        self.retries.add(queue.name, error, time_us)
        item.due_us = time_us + delay_us if delay_us else 0
        self._insert(queue, item_id, item)

    def undo_requeue(self, name: bytes, item_id: int, *, was_excused: bool) -> bool:
        """Undo `requeue`, unless the item has left its queue; returns whether it did."""
        item = self._remove(name, item_id, _NOT_TAKEN)
        if item is None:
            return False
        if was_excused:
            item.excused -= 1
        else:
            item.deliveries = max(0, item.deliveries - 1)  # `retry` may have reset it
        item.due_us = 0
        queue = self._queues[name]
        self._insert(queue, item_id, item)
        queue.order.remove(rank(item_id, item.priority))
        queue.taken[item_id] = item
        return True

    # --- items that nobody has --------------------------------------------------------------------

    def retry(self, name: bytes, item_id: int) -> bool:
        """Free an item that was dead-lettered, and reset its deliveries; returns whether it was."""
        item = self._remove(name, item_id, (ItemState.DEAD_LETTER,))
        if item is not None:
            item.deliveries, item.excused, item.free_us = 0, 0, self._free_us
            self._insert(self._queues[name], item_id, item)
        return item is not None

    def discard(self, name: bytes, item_id: int, time_us: int) -> bool:
        """Delete an item, unless it is taken; returns whether it did."""
        item = self._remove(name, item_id, _NOT_TAKEN)
        if item is not None:
            self._record_outcome(self._queues[name], item_id, item, ItemState.DISCARDED, time_us)
        return item is not None

    def fire_timers(self, time_us: int) -> list[bytes]:
        """Handle the first timers that are due; returns the name of the queue for each."""
        names = []
        reading_us = self.expiry_clock.read_us(time_us)
        for timers, now_us in (self.timers, time_us), (self._expiries, reading_us):
            for due_us, name, item_id in timers.due(now_us, _MAX_TIMED - self._timed):
                if not self._may_fire_timer():
                    break
                self._timed += 1
                if timers.is_set(due_us, name, item_id):  # not if the item has just expired
                    timers.clear(due_us, name, item_id)
                    self._fire_timer(self._queue(name), item_id, time_us)
                    names.append(name)
        return names

    def _fire_timer(self, queue: _Queue, item_id: int, time_us: int) -> None:
        item = self._read(queue, item_id)
        if item is None:
            self._state.delete(_CURRENT, stored_key(ENDED, queue.name, item_id))
            return
        self._timed_bytes += len(item.value)
        if item_id in queue.taken:
            return  # if it returns, it gets another timer
        self._undo_insert(queue, item_id, item)
        if self._has_expired(item, time_us):
            self._record_outcome(queue, item_id, item, ItemState.EXPIRED, time_us)
        else:
            item.due_us, item.free_us = 0, self._free_us
            self._insert(queue, item_id, item)

    def _has_expired(self, item: StoredItem, time_us: int) -> bool:
        return item.expires_us > 0 and item.expires_us <= self.expiry_clock.read_us(time_us)

    def _may_fire_timer(self) -> bool:
        return self._timed < _MAX_TIMED and self._timed_bytes < _MAX_TIMED_BYTES

    # --- the state --------------------------------------------------------------------------------

    def _insert(self, queue: _Queue, item_id: int, item: StoredItem) -> None:
        """Store an item as free, or as delayed."""
        name = queue.name
        self._queues[name] = self._resized[name] = queue
        self._state.put(_CURRENT, _key(queue, item_id, item), item.encode())
        if item.expires_us:
            timers = self._expiries if self.command_format >= STAMPED_FORMAT else self.timers
            timers.set(item.expires_us, name, item_id)
        if item.due_us:
            self.timers.set(item.due_us, name, item_id)
            queue.sizes.delayed += 1
            return
        queue.sizes.items += 1
        if item.priority:
            item_id = rank(item_id, item.priority)
            self._state.put(_CURRENT, ranked_key(name, item_id), b"")
        queue.order.add(item_id)

    def _undo_insert(self, queue: _Queue, item_id: int, item: StoredItem) -> None:
        """Undo `_insert`; the item may be taken by now."""
        name = queue.name
        self._resized[name] = queue
        self._state.delete(_CURRENT, _key(queue, item_id, item))
        if item.expires_us:
            self.timers.clear(item.expires_us, name, item_id)  # an earlier format may have set it
            self._expiries.clear(item.expires_us, name, item_id)
        if item.due_us:
            self.timers.clear(item.due_us, name, item_id)
            queue.sizes.delayed -= 1
            return
        queue.sizes.items -= 1
        if item.priority:
            self._state.delete(_CURRENT, ranked_key(name, rank(item_id, item.priority)))
        if queue.taken.pop(item_id, None) is None:
            queue.order.remove(rank(item_id, item.priority))

    def _remove(
        self, name: bytes, item_id: int, stages: tuple[ItemState, ...]
    ) -> StoredItem | None:
        """Take an item out of the state, if it is in one of these stages."""
        found = self.find(name, item_id)
        if found is None or found[0] not in stages:
            return None
        queue, (stage, item) = self._queues[name], found
        if stage is ItemState.DEAD_LETTER:
            self._state.delete(_CURRENT, stored_key(DEAD_LETTER, name, item_id))
            queue.sizes.aside -= 1
            self._resized[name] = queue
        else:
            self._undo_insert(queue, item_id, item)
        return item

    def _record_outcome(
        self,
        queue: _Queue,
        item_id: int,
        item: StoredItem,
        stage: ItemState,
        time_us: int,
        result: bytes | None = None,
    ) -> None:
        """Note that an item has left its queue for good."""
        self.settled.append(item_id)
        if item.key and stage is not ItemState.DONE and self.command_format >= 5:
            self.known_keys.forget(queue.name, item.key)
        elif item.key:
            self.known_keys.start_retention(queue.name, item.key, time_us)
        if item.keep_us:
            end = ItemOutcome(stage, result, "" if stage is ItemState.DONE else item.error)
            self._state.put(_CURRENT, stored_key(ENDED, queue.name, item_id), end.encode())
            until_us = time_us + item.keep_us
            self.timers.set(until_us + -until_us % _END_GRAIN_US, queue.name, item_id)

    def _queue(self, name: bytes) -> _Queue:
        queue = self._queues.get(name)
        if queue is None:
            stored = self._state.get(_CURRENT, stored_key(PLAIN, name))
            if stored is None:
                return _Queue(self._state, name, QueueCounts())  # `_insert` keeps it
            queue = self._queues[name] = _Queue(self._state, name, read_counts(stored))
        return queue

    def _read(self, queue: _Queue, item_id: int) -> StoredItem | None:
        """An item that is free, taken or delayed."""
        get = self._state.get
        stored = get(_CURRENT, queue.plain + item_id.to_bytes(ID_BYTES)) or get(
            _CURRENT, stored_key(SPECIAL, queue.name, item_id)
        )
        return None if stored is None else read_item(stored)

    def _scan(self, kind: bytes, name: bytes, after: int) -> Iterator[tuple[int, StoredItem]]:
        start, end = stored_key(kind, name, after + 1), stored_key(kind, name, MAX_ID)
        for key, stored in self._state.scan(_CURRENT, start, end):
            yield int.from_bytes(key[-ID_BYTES:]), read_item(stored)


def _key(queue: _Queue, item_id: int, item: StoredItem) -> bytes:
    if item.priority or item.due_us:
        return stored_key(SPECIAL, queue.name, item_id)
    return queue.plain + item_id.to_bytes(ID_BYTES)


def _item_state(queue: _Queue, item_id: int, item: StoredItem) -> ItemState:
    if item_id in queue.taken:
        return ItemState.TAKEN
    return ItemState.DELAYED if item.due_us else ItemState.FREE
