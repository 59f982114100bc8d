"""The protocol versions that a side speaks, and the one that two sides use.

Each side offers a range in its greeting, and both use the newest version in both ranges. They need
not negotiate, because both compute the same. Members of two releases can therefore communicate as
long as the newer release still speaks the older one's version.
"""

from typing import NamedTuple


class VersionRange(NamedTuple):
    """A range of protocol versions, including both ends."""

    oldest: int
    newest: int

    def __str__(self) -> str:
        """In words, for error messages: `protocol version 4`, `protocol versions 3 to 4`."""
        if self.oldest == self.newest:
            return f"protocol version {self.newest}"
        return f"protocol versions {self.oldest} to {self.newest}"


def common_version(own: VersionRange, theirs: VersionRange) -> int | None:
    """The newest version that both sides speak; None if there is none.

    >>> own = VersionRange(3, 5)
    >>> common_version(own, VersionRange(4, 9)), common_version(own, VersionRange(6, 9))
    (5, None)
    """
    newest = min(own.newest, theirs.newest)
    return newest if newest >= max(own.oldest, theirs.oldest) else None


def mismatch_reason(own: VersionRange, theirs: VersionRange) -> str:
    """Why two sides cannot communicate, from the point of view of `own`."""
    return f"it speaks {theirs}, this side {own}: upgrade the older of the two"
