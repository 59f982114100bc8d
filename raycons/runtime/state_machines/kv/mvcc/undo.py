"""The undo log: pages of overwritten records, which lead from a record back to earlier ones.

All records that a command overwrites go into one page, under the revision of the first of them, so
history adds little to the cost of a write. Reads of old revisions are slower instead. The `mod` of
a record is the revision that overwrote the previous record, and so leads to its page. A read of a
key at some revision follows these steps back from a later record. To limit the number of steps,
some records are also stored separately, as landmarks of their key: the last record before a
deletion, and every 32nd version.

    page       last (8), the highest revision of its items, then the items in msgpack
    item       until, key, record      `record` was overwritten at `until`
               until, key, nil         the key was deleted: its record is a landmark
    landmark   the record

What a command left for later (`deletions`, `deferred_puts`) replaces records at an earlier revision
than that of the command that carries it out. These records are all landmarks, and the lists of
their keys are apart from the pages, which would no longer be in order.

Items are in the order of `until`, and in reverse key order within a revision. Pages are in the
order of their items; a command with many items writes several pages.
"""

import heapq
from collections.abc import Iterator, Mapping

import msgspec

from raycons.errors import StoreCorrupt
from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.keys import ERASED, PAGE, landmark_prefix, page_key
from raycons.runtime.state_machines.kv.mvcc.history_size import HistorySize
from raycons.runtime.state_machines.kv.records import (
    REVISION_BYTES,
    is_milestone,
    pack_numbers,
    pack_revision,
    unpack_revision,
)

Item = tuple[int, bytes, bytes | None]  # until, key, record or None
ListedPage = tuple[bytes, list[Item]]

# The maximum size of a page with more than one item. Part of the state's format.
PAGE_ITEMS = 512
PAGE_BYTES = 64 * 1024
_ITEM_BYTES = 16  # of an item in a page, without its key and record, rounded up

# The landmark of a deleted record whose value is not kept. It was written before any revision that
# a watch asks for, and created after any that a range asks for, so both skip it.
DISCARDED = pack_numbers(0, 2**64 - 1, 1)

_NEAR_PAGES = 8  # reading this many pages in sequence is faster than a seek
_STEP_BYTES = 256  # a step back takes about as long as reading this many bytes

_HISTORY = Table.HISTORY  # an attribute of an enum is slow to look up
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[Item]).decode
_decode_keys = msgspec.msgpack.Decoder(list[bytes]).decode


def items_of(page: bytes) -> list[Item]:
    """The items of a page, in their order."""
    return _decode(memoryview(page)[REVISION_BYTES:])


def replaced_key_lists(state: State, start: bytes, end: bytes) -> Iterator[ListedPage]:
    """The lists of keys whose records were replaced later: each with its stored key."""
    for stored_key, page in state.scan(Table.HISTORY, start, end):
        (until,) = unpack_revision(stored_key, len(ERASED))
        yield stored_key, [(until, key, None) for key in _decode_keys(page)]


def landmark_of(item: Item) -> bytes | None:
    """The stored key of the landmark that belongs to the item, or None."""
    until, key, record = item
    if record is None or is_milestone(record):
        return landmark_prefix(key) + pack_revision(until)
    return None


class UndoLog:
    """The overwritten records of a group.

    read_bytes    the bytes read to answer questions, plus the cost of each step back in bytes
    """

    def __init__(self, state: State, size: HistorySize) -> None:
        self._state = state
        self._size = size
        # The state of the current command:
        self._pending: list[Item] = []
        self._pending_bytes = 0
        self._one_revision_twice = False
        self._later: dict[bytes, list[bytes]] = {}  # keys, by the beginning of their stored key
        self.read_bytes = 0

    # --- writing ----------------------------------------------------------------------------------

    def add(self, until: int, key: bytes, record: bytes) -> None:
        self._one_revision_twice = True  # perhaps: a transaction writes all keys at one revision
        self._pending.append((until, key, record))
        self._pending_bytes += len(key) + len(record) + _ITEM_BYTES
        if is_milestone(record):
            self.set_landmark(until, key, record)

    def expect_one_revision(self) -> None:
        """The next items may have one revision, so that `save` has to sort them."""
        self._one_revision_twice = True

    def add_all(self, items: list[Item], size_bytes: int) -> None:
        """Add overwritten records, each with its own revision; `size_bytes` is their total size.

        The caller must set the landmarks.
        """
        self._pending += items
        self._pending_bytes += size_bytes + _ITEM_BYTES * len(items)

    def add_deleted(self, until: int, key: bytes, record: bytes) -> None:
        self._one_revision_twice = True
        self._pending.append((until, key, None))
        self._pending_bytes += len(key) + _ITEM_BYTES
        self.set_landmark(until, key, record)

    def add_later(self, how: bytes, until: int, key: bytes, record: bytes) -> None:
        """Add `record`, which an earlier command deleted (ERASED) or replaced (REPLACED)."""
        self._later.setdefault(how + pack_revision(until), []).append(key)
        self.set_landmark(until, key, record)

    def set_landmark(self, until: int, key: bytes, record: bytes) -> None:
        """Also store `record` separately, as a landmark."""
        self._state.put(Table.HISTORY, landmark_prefix(key) + pack_revision(until), record)
        self._size.add(until, len(key) + len(record))

    def save(self) -> None:
        """Write the pages at the end of a command."""
        if self._later:
            for prefix, keys in self._later.items():
                for first in range(0, len(keys), PAGE_ITEMS):
                    page = keys[first : first + PAGE_ITEMS]
                    # A revision changes each key once, so the first one identifies the page.
                    self._state.put(Table.HISTORY, prefix + page[0], _encode(page))
            self._later = {}
        items = self._pending
        if not items:
            return
        if self._one_revision_twice and len(items) > 1:
            items.sort(key=lambda item: item[1], reverse=True)
            items.sort(key=lambda item: item[0])
        if len(items) <= PAGE_ITEMS and self._pending_bytes <= PAGE_BYTES:
            self._write_page(items, 0)
        else:
            self._write_pages(items)
        self._pending, self._pending_bytes, self._one_revision_twice = [], 0, False

    def _write_pages(self, items: list[Item]) -> None:
        begin = number = size_bytes = 0
        for place, (_, key, record) in enumerate(items):
            item_bytes = len(key) + len(record or b"") + _ITEM_BYTES
            full = size_bytes + item_bytes > PAGE_BYTES or place - begin == PAGE_ITEMS
            if full and place > begin:
                self._write_page(items[begin:place], number)
                begin, size_bytes = place, 0
                number += 1
            size_bytes += item_bytes
        self._write_page(items[begin:], number)

    def _write_page(self, items: list[Item], number: int) -> None:
        page = pack_revision(items[-1][0]) + _encode(items)
        self._state.put(_HISTORY, page_key(items[0][0], number), page)
        self._size.add(items[-1][0], len(page))

    # --- reading ----------------------------------------------------------------------------------

    def as_of(
        self, revision: int, records: Mapping[bytes, bytes], room_bytes: int
    ) -> dict[bytes, bytes] | None:
        """Each key's record at `revision`, or None if together they exceed `room_bytes`.

        Args:
            revision: a readable revision, at which all the keys existed.
            records: for each key, its record at `revision` or a later one, without a deletion
                between.
            room_bytes: for all records together; a single record may exceed it.

        Raises:
            StoreCorrupt: the history lacks a record.
        """
        found = dict(records)
        size_bytes = sum(map(len, found.values()))
        # Begin with the newest, so that all steps together need one pass over the pages.
        newer: list[tuple[int, bytes]] = []
        for key, record in records.items():
            (mod,) = unpack_revision(record)
            if mod > revision:
                newer.append((-mod, key))
        heapq.heapify(newer)
        descent = _ReverseCursor(self._state, self._pending)
        while newer and (size_bytes <= room_bytes or len(found) == 1):
            minus_mod, key = newer[0]
            record = descent.overwritten(-minus_mod, key)
            size_bytes += len(record) - len(found[key])
            found[key] = record
            (mod,) = unpack_revision(record)
            if mod > revision:
                heapq.heapreplace(newer, (-mod, key))
            else:
                heapq.heappop(newer)
        self.read_bytes += descent.read_bytes
        return None if newer else found


class _ReverseCursor:
    """Looks up overwritten records, from the last page to the first."""

    def __init__(self, state: State, pending: list[Item]) -> None:
        self.read_bytes = 0
        self._state = state
        self._pages: Iterator[tuple[bytes, bytes]] = iter(())  # the pages before the current one
        self._open = {(until, key): record for until, key, record in pending}

    def overwritten(self, until: int, key: bytes) -> bytes:
        """The record of `key` that was overwritten at `until`."""
        self.read_bytes += _STEP_BYTES
        record = self._open.get((until, key))
        if record is None:
            record = self._in_a_near_page(until, key) or self._seek(until, key)
        if record is None:
            raise StoreCorrupt(
                f"the history lacks what the key {key[:64]!r} held before revision {until}; "
                "replace this replica"
            )
        return record

    def _in_a_near_page(self, until: int, key: bytes) -> bytes | None:
        for _ in range(_NEAR_PAGES):
            stored = next(self._pages, None)
            if stored is None:
                return None
            stored_key, page = stored
            (first,) = unpack_revision(stored_key, len(PAGE))
            if first <= until:
                record = self._load_page(page).get((until, key))
                if record is not None or first < until:
                    return record
        return None

    def _seek(self, until: int, key: bytes) -> bytes | None:
        """Search all pages that can contain the record; one revision can span several."""
        self._pages = self._state.scan(Table.HISTORY, PAGE, page_key(until + 1), reverse=True)
        for _, page in self._pages:
            (last,) = unpack_revision(page)
            if last < until:
                return None
            record = self._load_page(page).get((until, key))
            if record is not None:
                return record
        return None

    def _load_page(self, page: bytes) -> dict[tuple[int, bytes], bytes | None]:
        self.read_bytes += len(page)
        self._open = {(until, key): record for until, key, record in items_of(page)}
        return self._open
