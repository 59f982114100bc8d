"""The times at which something happens to items.

    CURRENT  32 time (8) id (8) name        by replicated time
    CURRENT  36 time (8) id (8) name        by the `expiry_clock`: expiries, from format 10 on

A timer only names an item. The item's record says whether it becomes free, or expires. If the item
has left its queue, the record of its end is deleted.
"""

import struct
from functools import partial
from itertools import islice

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.attachments import NEVER_US
from raycons.runtime.state_machines.kv.keys import after_prefix

_CURRENT = Table.CURRENT
BY_REPLICATED_TIME = b"\x32"
BY_EXPIRY_CLOCK = b"\x36"
_KEY = struct.Struct(">cQQ")


class ItemTimers:
    """The timers of all queues in one of the two tables."""

    def __init__(self, state: State, table: bytes) -> None:
        self._state = state
        self._key, self._end = partial(_KEY.pack, table), after_prefix(table)
        # No timer is earlier. Without it, a scan would pass all that were deleted.
        self.earliest_us = NEVER_US

    def load(self) -> None:
        """Find the first timer in the state."""
        self.earliest_us = 0
        self.next_us(0)

    def set(self, time_us: int, name: bytes, item_id: int) -> None:
        self._state.put(_CURRENT, self._key(time_us, item_id) + name, b"")
        self.earliest_us = min(self.earliest_us, time_us)

    def is_set(self, time_us: int, name: bytes, item_id: int) -> bool:
        return self._state.get(_CURRENT, self._key(time_us, item_id) + name) is not None

    def clear(self, time_us: int, name: bytes, item_id: int) -> None:
        """Remove a timer, if it is set."""
        self._state.delete(_CURRENT, self._key(time_us, item_id) + name)

    def next_us(self, time_us: int) -> int:
        """A time before which no timer is due; if it is not after `time_us`, one is due now."""
        if self.earliest_us <= time_us:
            start = self._key(self.earliest_us, 0)
            first = next(self._state.scan(_CURRENT, start, self._end), None)
            self.earliest_us = NEVER_US if first is None else _KEY.unpack_from(first[0])[1]
        return self.earliest_us

    def due(self, time_us: int, at_most: int) -> list[tuple[int, bytes, int]]:
        """The first timers that are due: the time, the queue and the id of each."""
        if self.earliest_us > time_us:
            return []
        start, end = self._key(self.earliest_us, 0), self._key(time_us + 1, 0)
        due = []
        for key, _ in islice(self._state.scan(_CURRENT, start, end), at_most):
            _, due_us, item_id = _KEY.unpack_from(key)
            due.append((due_us, key[_KEY.size :], item_id))
        if due:
            self.earliest_us = due[0][0]
        return due
