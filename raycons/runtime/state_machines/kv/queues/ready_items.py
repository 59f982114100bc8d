"""The order in which the free items of a queue are taken: by priority, and then by id.

    CURRENT  31 length (2) name rank (12)      a free or taken item with a priority

An item's rank is one number that sorts in this order. Items without a priority need no such
record: their rank is their id, by which they are stored (`items`).
"""

from bisect import bisect_left, insort
from collections import deque
from collections.abc import Container, Iterator

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.queues.items import ID_BYTES, MAX_ID, PLAIN, stored_key

_CURRENT = Table.CURRENT
_RANKED = b"\x31"
_RANK_BYTES = 12
_ID_SPACE = MAX_ID + 1  # the ranks of one priority
_FIRST, _END = -(2**95), 2**95 - 1  # no item has these ranks

# How many free items a search reads at once, and how many ranks stay in memory. No result depends
# on these.
_LOOK_AHEAD = 256
_LOOK_AHEAD_BYTES = 1 << 20
_MAX_KEPT = 50_000


def rank(item_id: int, priority: int) -> int:
    """The rank of an item.

    >>> rank(9, 1) < rank(3, 0) < rank(4, 0) < rank(1, -1)
    True
    """
    return item_id - priority * _ID_SPACE


def ranked_key(name: bytes, rank: int) -> bytes:
    """The stored key that lists an item with a priority."""
    return stored_key(_RANKED, name) + (rank - _FIRST).to_bytes(_RANK_BYTES)


class ReadyItems:
    """The first free items of one queue; `taken` has the ids of those that are not free."""

    __slots__ = ("_name", "_ranks", "_state", "_taken", "_until")

    def __init__(self, state: State, name: bytes, taken: Container[int], *, empty: bool) -> None:
        self._state = state
        self._name = name
        self._taken = taken
        self._ranks: deque[int] = deque()  # of all free items below `_until`, ascending
        self._until = _END if empty else _FIRST

    def first(self) -> int | None:
        """The id of the next item; None if none is free."""
        if not self._ranks and self._until < _END:
            self._look_ahead()
        return self._ranks[0] % _ID_SPACE if self._ranks else None

    def first_of_each_priority(self) -> Iterator[int]:
        """The id of the first free item of each priority, from the highest down."""
        found = None if self.first() is None else self._ranks[0]
        while found is not None:
            yield found % _ID_SPACE
            found = self._first_from(found - found % _ID_SPACE + _ID_SPACE)

    def _first_from(self, start: int) -> int | None:
        if self._ranks and start <= self._ranks[-1]:
            return self._ranks[bisect_left(self._ranks, start)]
        if self._until == _END:
            return None
        stored = self._stored_from(max(start, self._until))
        return next((rank for rank, _ in stored if rank % _ID_SPACE not in self._taken), None)

    def remove_first(self) -> None:
        """The item that `first` has returned is no longer free."""
        self._ranks.popleft()

    def add(self, rank: int) -> None:
        """An item has become free."""
        ranks = self._ranks
        if rank >= self._until:
            return  # a later search finds it
        if ranks and rank < ranks[-1]:
            insort(ranks, rank)
        else:
            ranks.append(rank)
        if len(ranks) > _MAX_KEPT:
            self._until = ranks.pop()

    def remove(self, rank: int) -> None:
        """An item is no longer free."""
        if rank < self._until:
            del self._ranks[bisect_left(self._ranks, rank)]

    def _look_ahead(self) -> None:
        room_bytes = _LOOK_AHEAD_BYTES
        for rank, size_bytes in self._stored_from(self._until):
            if rank % _ID_SPACE in self._taken:
                continue
            self._ranks.append(rank)
            room_bytes -= size_bytes
            if len(self._ranks) == _LOOK_AHEAD or room_bytes < 0:
                self._until = rank + 1
                return
        self._until = _END

    def _stored_from(self, start: int) -> Iterator[tuple[int, int]]:
        """The ranks of free and taken items from `start` on, with the sizes of their records."""
        if start < 0:
            yield from self._ranked(start, 0)
        if start < MAX_ID:
            first, end = (stored_key(PLAIN, self._name, at) for at in (max(start, 0), MAX_ID))
            for key, stored in self._state.scan(_CURRENT, first, end):
                yield int.from_bytes(key[-ID_BYTES:]), len(stored)
        yield from self._ranked(max(start, _ID_SPACE), _END)

    def _ranked(self, start: int, end: int) -> Iterator[tuple[int, int]]:
        bounds = ranked_key(self._name, start), ranked_key(self._name, end)
        for key, _ in self._state.scan(_CURRENT, *bounds):
            yield int.from_bytes(key[-_RANK_BYTES:]) + _FIRST, 0
