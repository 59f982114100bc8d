"""What the history knows beyond records: their leases, and the order of a transaction's steps.

    HISTORY  05 mod key     name until    the lease of a record that had ended by `until`
    HISTORY  06 revision    the keys or ranges of a transaction whose steps are not in key order

Commands write these since format 4. Records have no field for a lease, so keys without one cost
nothing. While a record is current, its attachment names its lease (`attachments`).
"""

import struct
from collections.abc import Sequence
from itertools import chain, islice

import msgspec

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.records import pack_revision, unpack_revision

_HISTORY = Table.HISTORY
_LEASE = b"\x05"
_ORDER = b"\x06"
_AFTER_ALL = b"\x07"
PREFIXES = (_LEASE, _ORDER)

_NAME_AND_UNTIL = struct.Struct(">qQ")

Span = tuple[bytes, bytes | None]  # as in `Range`

_decode_spans = msgspec.msgpack.Decoder(list[Span]).decode


class HistoryDetails:
    """The leases of superseded records, and the orders of transactions."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.any = False  # if not, readers need not look

    def load(self) -> None:
        """Check whether there is anything."""
        self.any = next(self._state.scan(_HISTORY, _LEASE, _AFTER_ALL), None) is not None

    def add_lease(self, key: bytes, mod: int, until: int, name: int) -> None:
        """The record that set `key` at `mod` had this lease, and ends at `until` or before."""
        row = _NAME_AND_UNTIL.pack(name, until)
        self._state.put(_HISTORY, _LEASE + pack_revision(mod) + key, row)
        self.any = True

    def lease(self, key: bytes, mod: int) -> int:
        """The name of the lease of a superseded record; 0: it had none, or is current."""
        row = self._state.get(_HISTORY, _LEASE + pack_revision(mod) + key) if self.any else None
        return 0 if row is None else int(_NAME_AND_UNTIL.unpack(row)[0])

    def add_order(self, revision: int, spans: Sequence[Span]) -> None:
        """The transaction of this revision wrote to these spans, one after the other."""
        self._state.put(_HISTORY, _ORDER + pack_revision(revision), msgspec.msgpack.encode(spans))
        self.any = True

    def order(self, revision: int) -> list[Span]:
        """What `add_order` has stored; empty: the changes are in the order of their keys."""
        row = self._state.get(_HISTORY, _ORDER + pack_revision(revision)) if self.any else None
        return [] if row is None else _decode_spans(row)

    def sweep(self, compacted: int, cursor: bytes, most: int) -> tuple[int, bytes]:
        """Look at `most` entries from `cursor` on (b"": the first), and delete the dead ones.

        Returns their number and the next cursor; b"": it has seen all.
        """
        if not self.any:
            return 0, b""
        ends = {prefix: prefix + pack_revision(compacted + 1) for prefix in PREFIXES}
        old = chain.from_iterable(
            self._state.scan(_HISTORY, max(prefix, cursor), end)
            for prefix, end in ends.items()
            if cursor < end
        )
        rows = [*islice(old, most + 1)]
        dead = [key for key, value in rows[:most] if needed_until(key, value) <= compacted]
        for stored_key in dead:
            self._state.delete(_HISTORY, stored_key)
        return len(dead), rows[most][0] if len(rows) > most else b""


def needed_until(stored_key: bytes, value: bytes) -> int:
    """The compaction that makes an entry dead."""
    if stored_key.startswith(_LEASE):
        return int(_NAME_AND_UNTIL.unpack(value)[1])
    return int(unpack_revision(stored_key, len(_ORDER))[0])


def in_span(span: Span, key: bytes) -> bool:
    """Whether `key` is in the span.

    >>> in_span((b"a", b"c"), b"b"), in_span((b"a", None), b"b"), in_span((b"a", b""), b"z")
    (True, False, True)
    """
    start, end = span
    return key == start if end is None else start <= key and (not end or key < end)
