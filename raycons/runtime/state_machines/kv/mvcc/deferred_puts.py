"""Puts of a long transaction, which take effect at once and are carried out later, in slices.

    CURRENT  22        revision, puts    a transaction whose puts are not all in their places
    CURRENT  23        key               those before this key are
    CURRENT  24 key                      and so is this one

There is at most one such transaction. Its entry only stores the list of its puts, and readers look
there first. Logged commands then write the records, a limited number at a time (`MvccStore`).

Rule: the transaction is the last change of every key that is still in its list, except that a
range deletion (`range_deletions`) may have deleted it since. A write to such a key first takes it
out.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import islice

import msgspec

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.commands import Put

_CURRENT = Table.CURRENT
_DEFERRED = b"\x22"
_REACHED = b"\x23"
_TAKEN = b"\x24"
_AFTER_TAKEN = b"\x25"


class _StoredPuts(msgspec.Struct, array_like=True):
    revision: int
    puts: tuple[Put, ...]


class DeferredPuts:
    """The transaction whose puts are not all in their places, if there is one."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._forget()

    def _forget(self) -> None:
        self.any = False
        self.revision = 0
        self._values: dict[bytes, bytes] = {}  # of the keys that are still in the list
        self._keys: list[bytes] = []  # in order; all of them
        self._next = 0  # the place in `_keys` of the next one to write

    def load(self) -> None:
        self._forget()
        stored = self._state.get(_CURRENT, _DEFERRED)
        if stored is None:
            return
        deferred = msgspec.msgpack.decode(stored, type=_StoredPuts)
        self._begin(deferred.puts, deferred.revision)
        reached = self._state.get(_CURRENT, _REACHED)
        if reached is not None:
            self._next = bisect_left(self._keys, reached)
            for key in self._keys[: self._next]:
                del self._values[key]
        for key, _ in self._state.scan(_CURRENT, _TAKEN, _AFTER_TAKEN):
            del self._values[key[len(_TAKEN) :]]

    def begin(self, puts: Sequence[Put], revision: int) -> None:
        """Begin a transaction, whose puts have different keys."""
        stored = msgspec.msgpack.encode((revision, puts))
        self._state.put(_CURRENT, _DEFERRED, stored)
        self._begin(puts, revision)

    def _begin(self, puts: Sequence[Put], revision: int) -> None:
        self._values = {put.key: put.value for put in puts}
        self._keys = sorted(self._values)
        self._next = 0
        self.any, self.revision = True, revision

    @property
    def span(self) -> tuple[bytes, bytes]:
        """The first and the last key of the transaction."""
        return self._keys[0], self._keys[-1]

    def value(self, key: bytes, revision: int = 0) -> bytes | None:
        """What the transaction sets `key` to, if it is in the list, and visible at `revision`."""
        if revision and revision < self.revision:
            return None
        return self._values.get(key)

    def between(self, key: bytes, end: bytes, *, reverse: bool = False) -> Iterator[bytes]:
        """The keys in the list from `key` to before `end`."""
        first = max(self._next, bisect_left(self._keys, key))
        last = bisect_left(self._keys, end) if end else len(self._keys)
        places = range(first, last)
        for place in reversed(places) if reverse else places:
            if self._keys[place] in self._values:
                yield self._keys[place]

    def take(self, key: bytes) -> bytes | None:
        """Take a key out of the list, before another change of it; returns its value."""
        value = self._values.pop(key, None)
        if value is not None:
            self._state.put(_CURRENT, _TAKEN + key, b"")
        return value

    def take_next(self, puts: int) -> list[tuple[bytes, bytes]]:
        """Take the next keys out of the list, with their values; at the end it is forgotten."""
        passed = list(islice(self._keys, self._next, self._next + puts))
        taken: list[tuple[bytes, bytes]] = []
        for key in passed:
            value = self._values.pop(key, None)
            if value is None:
                self._state.delete(_CURRENT, _TAKEN + key)
            else:
                taken.append((key, value))
        self._next += len(passed)
        if self._next < len(self._keys):
            self._state.put(_CURRENT, _REACHED, self._keys[self._next])
        else:
            self._state.delete(_CURRENT, _DEFERRED)
            self._state.delete(_CURRENT, _REACHED)
            self._forget()
        return taken
