"""The items of queues, each of which one claim can hold at a time (`claims`).

    CURRENT  08 length (2) name                the queue, with its numbers of items
    CURRENT  08 length (2) name place (8)      an item, free or taken
    CURRENT  09 length (2) name place (8)      an item that was set aside

Rules of this file
- The free item with the lowest place is taken next. A returned item keeps its place.
- An item is deleted only when a program reports that it is done. An item that is returned too often
  is set aside, because it may be the cause of the failures.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator

import msgspec

from raycons.machines.contract import State, Table
from raycons.machines.kv.known import KnownKeys

_CURRENT = Table.CURRENT
_QUEUE = b"\x08"
_ASIDE = b"\x09"
_PLACE_BYTES = 8
_NO_END = 2**64 - 1

# How many items a search for free ones reads at once; the result does not depend on it.
_LOOK_AHEAD = 256
_LOOK_AHEAD_BYTES = 1 << 20


class Item(msgspec.Struct, array_like=True, gc=False):
    """An item in its stored form."""

    deliveries: int  # how often it was taken and returned
    value: bytes


class KeyedItem(Item, array_like=True, gc=False):
    """An item that was put with a key; others are stored without this field."""

    key: bytes = b""


class Stored(msgspec.Struct, array_like=True):
    """A queue in its stored form."""

    items: int = 0  # free and taken
    aside: int = 0


class _Queue:
    """One queue, with its next free items."""

    __slots__ = ("free", "name", "returned", "stored", "taken", "until")

    def __init__(self, name: bytes, stored: Stored) -> None:
        self.name = name
        self.stored = stored
        self.taken: set[int] = set()  # membership only, never iterated
        self.free: list[int] = []  # a heap of all free places below `until`
        self.returned: set[int] = set()  # of the free and taken ones that `is_fresh` is asked for
        self.until = 0 if stored.items else _NO_END


class Queues:
    """All queues of a group."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._encode = msgspec.msgpack.Encoder().encode
        self._decode = msgspec.msgpack.Decoder(KeyedItem).decode
        self._known = KnownKeys(state)
        self._queues: dict[bytes, _Queue] = {}

    def load(self) -> None:
        """Reset after the state was replaced; the caller then calls `taken` for each taken item."""
        self._queues = {}
        self._known.load()

    def taken(self, name: bytes, place: int) -> None:
        """Mark an item that a claim holds."""
        queue = self._queue(name)
        queue.taken.add(place)
        item = self.get(name, place)
        if item is not None and item.deliveries:
            queue.returned.add(place)

    def get(self, name: bytes, place: int) -> KeyedItem | None:
        """An item that is free or taken."""
        stored = self._state.get(_CURRENT, _key(_QUEUE, name, place))
        return None if stored is None else self._decode(stored)

    def sizes(self, name: bytes) -> tuple[int, int, int]:
        """The numbers of free, taken and set-aside items."""
        queue = self._queue(name)
        taken = len(queue.taken)
        return queue.stored.items - taken, taken, queue.stored.aside

    def names(self, prefix: bytes) -> Iterator[bytes]:
        """The names of all queues that have items, if they begin with `prefix`."""
        start, end = _QUEUE, _ASIDE
        while True:
            first = next(iter(self._state.scan(_CURRENT, start, end)), None)
            if first is None:
                return
            key, _ = first
            name = key[3 : 3 + int.from_bytes(key[1:3])]
            if name.startswith(prefix):
                yield name
            start = _key(_QUEUE, name, _NO_END) + b"\0"

    # --- items ------------------------------------------------------------------------------------

    def push_once(self, name: bytes, value: bytes, key: bytes, place: int, time_us: int) -> bool:
        """Append an item, unless the queue knows its key; returns whether it did."""
        is_new = self._known.add(name, key, time_us)
        if is_new:
            self.push(name, value, place, key)
        return is_new

    def push(self, name: bytes, value: bytes, place: int, key: bytes = b"") -> None:
        """Append an item; `place` is higher than all others."""
        queue = self._queue(name)
        self._put(_QUEUE, name, place, KeyedItem(0, value, key))
        queue.stored.items += 1
        if queue.until == _NO_END and len(queue.free) >= _LOOK_AHEAD:
            queue.until = place  # the next search will find it
        self._freed(queue, place)
        self._save(queue)

    def take(self, name: bytes) -> int | None:
        """Take the first free item; None if there is none."""
        if self.first_free(name) is None:
            return None
        queue = self._queue(name)
        place = heapq.heappop(queue.free)
        queue.taken.add(place)
        return place

    def first_free(self, name: bytes) -> int | None:
        """The place of the item that `take` would return."""
        queue = self._queue(name)
        if not queue.free and queue.until < _NO_END:
            self._look_ahead(queue)
        return queue.free[0] if queue.free else None

    def is_fresh(self, name: bytes, place: int) -> bool:
        """Whether this free or taken item was never returned."""
        return place not in self._queue(name).returned

    def take_back(self, name: bytes, place: int) -> bool:
        """Undo `give_back`, if the item is free or was set aside since; returns whether it was."""
        queue = self._queue(name)
        item = self.get(name, place)
        if item is None:
            stored = self._state.get(_CURRENT, _key(_ASIDE, name, place))
            if stored is None:
                return False
            item = self._decode(stored)
            self._state.delete(_CURRENT, _key(_ASIDE, name, place))
            queue.stored.items += 1
            queue.stored.aside -= 1
            self._save(queue)
        elif place in queue.free:
            queue.free.remove(place)
            heapq.heapify(queue.free)
        item.deliveries = max(0, item.deliveries - 1)  # `retry` may have reset it
        self._put(_QUEUE, name, place, item)
        queue.taken.add(place)
        if item.deliveries:
            queue.returned.add(place)
        else:
            queue.returned.discard(place)
        return True

    def has_free(self, name: bytes) -> bool:
        """Whether `take` would find an item."""
        queue = self._queue(name)
        return queue.stored.items > len(queue.taken)

    def done(self, name: bytes, place: int, time_us: int) -> None:
        """Delete an item whose work is done."""
        queue = self._queue(name)
        queue.taken.remove(place)
        queue.returned.discard(place)
        item = self.get(name, place) if self._known.has_any(name) else None
        if item is not None and item.key:
            self._known.ended(name, item.key, time_us)
        self._state.delete(_CURRENT, _key(_QUEUE, name, place))
        queue.stored.items -= 1
        self._save(queue)

    def put_back(self, name: bytes, place: int) -> None:
        """Undo `take`."""
        queue = self._queue(name)
        queue.taken.remove(place)
        self._freed(queue, place)

    def give_back(self, name: bytes, place: int, most_deliveries: int) -> None:
        """Free an item, or set it aside after `most_deliveries` returns (0: never)."""
        queue = self._queue(name)
        queue.taken.remove(place)
        item = self.get(name, place)
        assert item is not None
        item.deliveries += 1
        if not most_deliveries or item.deliveries < most_deliveries:
            self._put(_QUEUE, name, place, item)
            queue.returned.add(place)
            self._freed(queue, place)
            return
        queue.returned.discard(place)
        self._state.delete(_CURRENT, _key(_QUEUE, name, place))
        self._put(_ASIDE, name, place, item)
        queue.stored.items -= 1
        queue.stored.aside += 1
        self._save(queue)

    def aside(self, name: bytes, after: int) -> Iterator[tuple[int, KeyedItem]]:
        """The items that were set aside, in places above `after`."""
        start, end = _key(_ASIDE, name, after + 1), _key(_ASIDE, name, _NO_END)
        for key, stored in self._state.scan(_CURRENT, start, end):
            yield int.from_bytes(key[-_PLACE_BYTES:]), self._decode(stored)

    def retry(self, name: bytes, places: list[int]) -> None:
        """Return items that were set aside to their old places, and reset their deliveries."""
        queue = self._queue(name)
        for place in places:
            key = _key(_ASIDE, name, place)
            stored = self._state.get(_CURRENT, key)
            assert stored is not None
            self._state.delete(_CURRENT, key)
            item = self._decode(stored)
            item.deliveries = 0
            self._put(_QUEUE, name, place, item)
            queue.stored.items += 1
            queue.stored.aside -= 1
            self._freed(queue, place)
        self._save(queue)

    def discard(self, name: bytes, places: list[int], time_us: int) -> None:
        """Delete items that were set aside."""
        queue = self._queue(name)
        for place in places:
            key = _key(_ASIDE, name, place)
            item = self._decode(self._state.get(_CURRENT, key) or b"")
            if item.key:
                self._known.ended(name, item.key, time_us)
            self._state.delete(_CURRENT, key)
        queue.stored.aside -= len(places)
        self._save(queue)

    # --- where free items are ---------------------------------------------------------------------

    def _freed(self, queue: _Queue, place: int) -> None:
        if place < queue.until:
            heapq.heappush(queue.free, place)

    def _look_ahead(self, queue: _Queue) -> None:
        """Find the first free items from `until` on."""
        start, end = _key(_QUEUE, queue.name, queue.until), _key(_QUEUE, queue.name, _NO_END)
        room_bytes = _LOOK_AHEAD_BYTES
        for key, stored in self._state.scan(_CURRENT, start, end):
            place = int.from_bytes(key[-_PLACE_BYTES:])
            if place in queue.taken:
                continue
            queue.free.append(place)  # in ascending order, which is a valid heap
            if self._decode(stored).deliveries:
                queue.returned.add(place)
            room_bytes -= len(stored)
            if len(queue.free) == _LOOK_AHEAD or room_bytes < 0:
                queue.until = place + 1
                return
        queue.until = _NO_END

    # --- the state --------------------------------------------------------------------------------

    def _queue(self, name: bytes) -> _Queue:
        queue = self._queues.get(name)
        if queue is None:
            stored = self._state.get(_CURRENT, _key(_QUEUE, name))
            if stored is None:
                return _Queue(name, Stored())  # `_save` keeps it once it has items
            decoded = msgspec.msgpack.decode(stored, type=Stored)
            queue = self._queues[name] = _Queue(name, decoded)
        return queue

    def _put(self, kind: bytes, name: bytes, place: int, item: KeyedItem) -> None:
        stored = item if item.key else Item(item.deliveries, item.value)
        self._state.put(_CURRENT, _key(kind, name, place), self._encode(stored))

    def _save(self, queue: _Queue) -> None:
        key = _key(_QUEUE, queue.name)
        if queue.stored.items or queue.stored.aside:
            self._state.put(_CURRENT, key, self._encode(queue.stored))
            self._queues[queue.name] = queue
        else:
            self._state.delete(_CURRENT, key)
            self._queues.pop(queue.name, None)


def _key(kind: bytes, name: bytes, place: int | None = None) -> bytes:
    """The stored key of a queue or an item; the queue itself sorts before its items."""
    key = kind + len(name).to_bytes(2) + name
    return key if place is None else key + place.to_bytes(_PLACE_BYTES)
