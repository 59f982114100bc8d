"""The numbers of keys that limits have left out of ranges.

etcd answers each page with the number of keys in the whole range. The next page asks for what the
limit has left out, at the same revision, and that number cannot have changed. So only the first
page counts.
"""

from raycons.runtime.state_machines.kv.commands import Range

MAX_RANGES = 1000


class RangeCounts:
    """The counts of the ranges that were added last.

    >>> counts = RangeCounts()
    >>> counts.add(Range(b"a", b"b", revision=7), 500)
    >>> counts.get(Range(b"a", b"b", limit=10), 7), counts.get(Range(b"a", b"b"), 8)
    (500, None)
    """

    def __init__(self) -> None:
        self._counts: dict[tuple[bytes, bytes | None, int], int] = {}

    def add(self, rest: Range, count: int) -> None:
        """`rest`, which names its revision, has so many keys."""
        self._counts[rest.key, rest.end, rest.revision] = count
        if len(self._counts) > MAX_RANGES:
            del self._counts[next(iter(self._counts))]

    def get(self, asked: Range, revision: int) -> int | None:
        """The number of keys of a range at `revision`, if it is known."""
        return self._counts.get((asked.key, asked.end, revision))
