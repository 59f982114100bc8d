"""Consistent views of a whole state: for snapshots, which are sent in pieces, and for digests.

A piece is a msgpack list of (table, key, value), in order. Keys have no prefix, so the receiver can
store them under its own next generation.
"""

import struct
from collections.abc import Callable, Iterable, Iterator
from hashlib import blake2b
from typing import Annotated

import msgspec

from raycons.runtime.member.storage.regions import PREFIX_BYTES, SPACES, state_prefix
from raycons.runtime.state_machines.contract import Live, Table
from raycons.runtime.store.contract import PUT, Batch, Operation, Store, StoreView, prefix_end

TableNumber = Annotated[int, msgspec.Meta(ge=0, lt=len(SPACES))]
Record = tuple[TableNumber, bytes, bytes]  # table, key, value
# The limits of one slice, which delays commits by about a millisecond. The cost of small records
# depends on their number, and that of large ones on their size. A record is never split, so one of
# a megabyte takes some milliseconds.
SLICE_RECORDS = 400
SLICE_BYTES = 256 * 1024
STAGED_PER_BATCH = 200  # records; writing them takes about half a millisecond

encode_chunk = msgspec.msgpack.Encoder().encode
decode_chunk = msgspec.msgpack.Decoder(list[Record]).decode
_pack_lengths = struct.Struct(">BII").pack


class StateView:
    """One group's state at the opening of the view, which uses disk space until it is closed."""

    def __init__(self, view: StoreView, group: int, generation: int) -> None:
        self._view = view
        self._prefix = state_prefix(group, generation)

    def records(self, tables: Iterable[Table] = Table) -> Iterator[Record]:
        """The records of these tables, one table after the other, in key order."""
        prefix, end = self._prefix, prefix_end(self._prefix)
        for table in map(int, tables):
            for key, value in self._view.scan(SPACES[table], prefix, end):
                yield table, key[PREFIX_BYTES:], value

    def close(self) -> None:
        self._view.close()


class SnapshotEncoder:
    """Encodes a state into pieces, in slices of about a millisecond.

    A piece contains the records read since the last one: at least one, and up to about `max_bytes`.
    """

    def __init__(self, records: Iterator[Record], max_bytes: int) -> None:
        self._records = records
        self._max_bytes = max_bytes
        self._upcoming = next(self._records, None)
        self._piece: list[Record] = []
        self._size_bytes = 0
        self.records_taken = 0

    @property
    def needs_more(self) -> bool:
        """Whether the next piece has room, and there are more records."""
        return self._upcoming is not None and self._has_room(self._upcoming)

    @property
    def is_exhausted(self) -> bool:
        """Whether all records were read."""
        return self._upcoming is None

    def read(self) -> None:
        record = self._upcoming
        for _ in range(SLICE_RECORDS):
            if record is None or not self._has_room(record):
                break
            self._piece.append(record)
            self._size_bytes += _encoded_bytes(record)
            record = next(self._records, None)
        self._upcoming = record

    def take(self) -> bytes:
        """Remove and return the next piece; for an empty state, it is empty."""
        if not self._piece:
            self.read()
        piece, self._piece, self._size_bytes = self._piece, [], 0
        self.records_taken += len(piece)
        return encode_chunk(piece)

    def _has_room(self, record: Record) -> bool:
        return not self._piece or self._size_bytes + _encoded_bytes(record) <= self._max_bytes


class SnapshotInstaller:
    """Writes a received state to a new generation, which is not in use yet.

    Creating an installer deletes the remains of an earlier attempt. The state becomes valid with a
    synced batch whose header names the generation. After a crash before that,
    `delete_other_generations` deletes it. `write` takes the records in place of the store's own
    method.
    """

    def __init__(
        self,
        store: Store,
        group: int,
        generation: int,
        write: Callable[[Batch], None] | None = None,
    ) -> None:
        self.generation = generation
        self._write = write or store.write
        self._prefix = state_prefix(group, generation)
        batch = Batch()
        for space in SPACES:
            batch.delete_range(space, self._prefix, prefix_end(self._prefix))
        store.write(batch)

    def add(self, data: bytes, pause: Callable[[], None] = lambda: None) -> int:
        """Write a piece without a sync, and return the number of its records.

        Many records are written in slices, with a `pause` before each. Raises
        msgspec.MsgspecError, without writing anything, for invalid bytes.
        """
        prefix = self._prefix
        operations: list[Operation] = [
            (PUT, SPACES[table], prefix + key, value) for table, key, value in decode_chunk(data)
        ]
        for first in range(0, len(operations), STAGED_PER_BATCH):
            if len(operations) >= STAGED_PER_BATCH:
                pause()
            batch = Batch()
            batch.operations += operations[first : first + STAGED_PER_BATCH]
            self._write(batch)
        return len(operations)


def _encoded_bytes(record: Record) -> int:
    return len(record[1]) + len(record[2]) + 12  # the maximum size of tags and lengths


class StateDigest:
    """A digest of a state's logical content, computed in slices.

    Equal content has equal digests, regardless of the generation, the store, and the records that
    `live` excludes because they wait for a sweep. The view stays open.
    """

    def __init__(self, view: StateView, live: Live) -> None:
        self._records = view.records()
        self._live = live
        self._hash = blake2b(digest_size=32)
        self.counted = 0  # the number of live records so far

    def step(self, max_records: int = SLICE_RECORDS, max_bytes: int = SLICE_BYTES) -> bool:
        """Process more records; returns False when the digest is complete.

        Stops at `max_records`, or after `max_bytes` of keys and values.
        """
        live, tables = self._live, tuple(Table)
        parts: list[bytes] = []
        size_bytes = 0
        more = False
        for read, (table, key, value) in enumerate(self._records, 1):
            if live(tables[table], key, value):
                # The lengths make the encoding unambiguous.
                parts += (_pack_lengths(table, len(key), len(value)), key, value)
            size_bytes += len(key) + len(value)
            if read >= max_records or size_bytes >= max_bytes:
                more = True
                break
        self._hash.update(b"".join(parts))
        self.counted += len(parts) // 3
        return more

    def hexdigest(self) -> str:
        """The digest so far, in hexadecimal."""
        return self._hash.hexdigest()
