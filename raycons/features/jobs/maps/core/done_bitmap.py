"""Which units of a page have a result: the record that every worker changes with its results.

A worker stores results and the new done bitmap of their page in one transaction, which the store
refuses if another worker has changed the done bitmap since. So a unit has one result, even if
several workers have run it, and the results of two records never overlap.
"""

from typing import NamedTuple

import msgspec


class DoneBitmap(NamedTuple):
    """The units of a page with a result; see `bitmaps`."""

    recorded: int = 0
    failed: int = 0  # the part of `recorded` whose result is a failure

    def within(self, units: int) -> DoneBitmap:
        """The part for this set of units."""
        return DoneBitmap(self.recorded & units, self.failed & units)

    def encode(self) -> bytes:
        """The stored form.

        >>> DoneBitmap.decode(DoneBitmap(0b111, 0b10).encode())
        DoneBitmap(recorded=7, failed=2)
        """
        return msgspec.msgpack.encode([_bitmap_bytes(units) for units in self])

    @classmethod
    def decode(cls, data: bytes) -> DoneBitmap:
        """The done bitmap with this stored form. Fields that a later release adds are ignored."""
        recorded, failed, *_ = msgspec.msgpack.decode(data, type=list[bytes])
        return cls(int.from_bytes(recorded, "little"), int.from_bytes(failed, "little"))


def _bitmap_bytes(units: int) -> bytes:
    return units.to_bytes((units.bit_length() + 7) // 8, "little")
