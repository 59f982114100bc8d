"""Counts the bytes in the history by revision, so that the leader can compact by size.

    HISTORY  07    a list of buckets: the last revision of each, and the bytes superseded up to it

Commands count since format 5. What earlier ones left in the history is compacted with the revisions
after it. A bucket counts until its last revision is compacted, so the sum is too high by at most
the oldest one.
"""

from bisect import bisect_left, bisect_right
from operator import itemgetter

import msgspec

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.keys import SIZES

_HISTORY = Table.HISTORY  # an attribute of an enum is slow to look up
_LAST = itemgetter(0)
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[tuple[int, int]]).decode


class HistorySize:
    """The size of the history. Later revisions begin a new bucket after `bucket_bytes`."""

    def __init__(self, state: State, bucket_bytes: int) -> None:
        self._state = state
        self._bucket_bytes = bucket_bytes
        self._buckets: list[tuple[int, int]] = []
        self._added: dict[int, int] = {}  # by the current command, for each revision

    def load(self) -> None:
        stored = self._state.get(Table.HISTORY, SIZES)
        self._buckets = [] if stored is None else _decode(stored)

    def add(self, until: int, size_bytes: int) -> None:
        """The history has more bytes, which it needs until revision `until` is compacted."""
        self._added[until] = self._added.get(until, 0) + size_bytes

    def save(self, command_format: int, compacted: int) -> None:
        """At the end of a command: count what it added, and drop the compacted buckets."""
        buckets = self._buckets
        if not (self._added or (buckets and buckets[0][0] <= compacted)):
            return
        added, self._added = self._added, {}
        if command_format < 5:
            return
        for until, size_bytes in added.items():
            self._count(until, size_bytes)
        if buckets[0][0] <= compacted:
            del buckets[: bisect_right(buckets, compacted, key=_LAST)]
        if buckets:
            self._state.put(_HISTORY, SIZES, _encode(buckets))
        else:
            self._state.delete(Table.HISTORY, SIZES)

    def _count(self, until: int, size_bytes: int) -> None:
        buckets = self._buckets
        if not buckets or (until > buckets[-1][0] and buckets[-1][1] >= self._bucket_bytes):
            buckets.append((until, size_bytes))
        elif until > buckets[-1][0]:
            buckets[-1] = until, buckets[-1][1] + size_bytes
        else:
            at = bisect_left(buckets, until, key=_LAST)
            buckets[at] = buckets[at][0], buckets[at][1] + size_bytes

    def compaction_target(self, keep_bytes: int) -> int:
        """The lowest compaction that leaves at most `keep_bytes`; 0: none is needed."""
        for last, size_bytes in reversed(self._buckets):
            keep_bytes -= size_bytes
            if keep_bytes < 0:
                return last
        return 0
