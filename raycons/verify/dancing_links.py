"""A list from which numbers are removed, and restored in reverse order, in constant time.

Knuth calls the technique dancing links; Lowe's search for linearizations is built on it (2017,
section 3).
"""

from collections.abc import Iterator, Sequence


class DancingLinks:
    """Numbers from 0 to `size` - 1, in a given order.

    >>> ring = DancingLinks([2, 0, 1], 3)
    >>> ring.remove(0)
    >>> list(ring)
    [2, 1]
    >>> ring.restore(0)
    >>> list(ring)
    [2, 0, 1]
    """

    def __init__(self, members: Sequence[int], size: int) -> None:
        self._head = size
        self._next = [size] * (size + 1)
        self._previous = [size] * (size + 1)
        ring = [size, *members]
        for member, following in zip(ring, [*members, size], strict=True):
            self._next[member] = following
            self._previous[following] = member

    def __iter__(self) -> Iterator[int]:
        """The numbers in the list. Some may be removed during the iteration, if they are back when
        it continues.
        """
        member = self._next[self._head]
        while member != self._head:
            yield member
            member = self._next[member]

    def remove(self, member: int) -> None:
        before, after = self._previous[member], self._next[member]
        self._next[before] = after
        self._previous[after] = before

    def restore(self, member: int) -> None:
        """Undo the last `remove` that is not undone yet, which must have been of this number."""
        self._next[self._previous[member]] = member
        self._previous[self._next[member]] = member
