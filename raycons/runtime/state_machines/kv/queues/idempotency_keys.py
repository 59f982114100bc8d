"""Idempotency keys, which deduplicate puts: an item enters its queue once.

    CURRENT  0B length (2) name key           time (8) [id (8)]
    CURRENT  0C time (8) length (2) name key  the keys of ended items, in the order of these times

The time is the replicated time when the key's item ended; 0: it has not. Only `Enqueue` notes the
item's id.

A program that was killed while it filled a queue puts its items again when it is restarted, which
may be days later. Some of them may be done by then. From format 5 on, only the key of an item that
is done stays known: a discarded or expired item can be put again.
"""

from itertools import islice

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.attachments import NEVER_US

RETENTION_US = 7 * 86_400 * 1_000_000  # how long the key of an ended item is known

_CURRENT = Table.CURRENT
_KEY = b"\x0b"
_ENDED = b"\x0c"
_AFTER_ENDED = b"\x0d"
_TIME_BYTES = _PLACE_BYTES = 8

# How many old keys each operation with a key removes. More than one, so that they do not pile up.
_SWEPT = 2


class IdempotencyKeys:
    """The known keys of all queues."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._earliest_us = 0  # no known key's item has ended before this

    def load(self) -> None:
        """Reset after the state was replaced."""
        self._earliest_us = 0

    def add(self, name: bytes, key: bytes, item_id: int, time_us: int) -> int | None:
        """Note the key of a new item, unless it is known: then returns the id noted with it.

        An id of 0 stands for none.
        """
        self._delete_expired(time_us)
        subject = _queue_and_key(name, key)
        known = self._state.get(_CURRENT, _KEY + subject)
        if known is not None:
            return int.from_bytes(known[_TIME_BYTES:])
        noted = item_id.to_bytes(_PLACE_BYTES) if item_id else b""
        self._state.put(_CURRENT, _KEY + subject, _encode_time(0) + noted)
        return None

    def start_retention(self, name: bytes, key: bytes, time_us: int) -> None:
        self._delete_expired(time_us)
        subject = _queue_and_key(name, key)
        noted = (self._state.get(_CURRENT, _KEY + subject) or b"")[_TIME_BYTES:]
        self._state.put(_CURRENT, _KEY + subject, _encode_time(time_us) + noted)
        self._state.put(_CURRENT, _ENDED + _encode_time(time_us) + subject, b"")
        self._earliest_us = min(self._earliest_us, time_us)

    def forget(self, name: bytes, key: bytes) -> None:
        """The item with this key has left its queue, and another may enter."""
        self._state.delete(_CURRENT, _KEY + _queue_and_key(name, key))

    def _delete_expired(self, time_us: int) -> None:
        """Remove some of the keys that were kept for long enough."""
        before_us = time_us - RETENTION_US
        if before_us <= self._earliest_us:
            return
        rows = self._state.scan(_CURRENT, _ENDED + _encode_time(self._earliest_us), _AFTER_ENDED)
        first = [stored for stored, _ in islice(rows, _SWEPT)]
        self._earliest_us = NEVER_US
        for stored in first:
            self._earliest_us = int.from_bytes(stored[len(_ENDED) :][:_TIME_BYTES])
            if self._earliest_us >= before_us:
                return
            self._state.delete(_CURRENT, stored)
            self._state.delete(_CURRENT, _KEY + stored[len(_ENDED) + _TIME_BYTES :])


def _queue_and_key(name: bytes, key: bytes) -> bytes:
    return len(name).to_bytes(2) + name + key


def _encode_time(time_us: int) -> bytes:
    return time_us.to_bytes(_TIME_BYTES)
