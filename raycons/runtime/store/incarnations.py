"""Counts the openings of a store, in the store itself.

By comparing two greetings of a replica, a peer sees whether the same store continued, or an old
copy of it has returned.
"""

import secrets
import struct
from collections.abc import Callable
from typing import NamedTuple

from raycons.runtime.store.contract import Batch, Space, Store

# If a store is opened more often between two connections of peers, they may take it for a copy.
REMEMBERED_OPENINGS = 64
# Keys that a store keeps about itself begin with a number that no group has.
OWN = b"\xff\xff\xff\xff"
OPENING_KEY = OWN + b"opening"


class Incarnation(NamedTuple):
    """One opening of a store; it shows peers whether the disk is an old image."""

    incarnation: int  # how often the store was opened
    opening: int  # 63 random bits
    earlier: tuple[int, ...] = ()  # the `opening` numbers before this one, the newest first


def _random_id() -> int:
    return secrets.randbits(63)


def record_opening(store: Store, mint: Callable[[], int] = _random_id) -> Incarnation:
    """Count this opening, with a random number from `mint`, durably."""
    raw = store.get(Space.META, OPENING_KEY) or bytes(8)
    count, *before = struct.unpack(f">{len(raw) // 8}Q", raw)
    now = Incarnation(count + 1, mint(), tuple(before[:REMEMBERED_OPENINGS]))
    record = (now.incarnation, now.opening, *now.earlier)
    batch = Batch()
    batch.put(Space.META, OPENING_KEY, struct.pack(f">{len(record)}Q", *record))
    store.write(batch)
    store.sync()
    return now


def incarnation(store: Store) -> int:
    """How often the store was opened, including this time; 0: it was never counted."""
    raw = store.get(Space.META, OPENING_KEY)
    return struct.unpack(">Q", raw[:8])[0] if raw else 0
