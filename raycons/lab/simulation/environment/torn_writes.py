"""Tears the end of a log, as a power failure does, and reads it back with the shipped code.

A disk writes sectors in any order. After a power failure, any of the unsynced sectors may be
missing, and `store.wal` must find the batches that are still complete.
"""

from collections.abc import Sequence
from random import Random
from typing import NamedTuple

import msgspec

from raycons.errors import StoreCorrupt
from raycons.lab.simulation.world import Violation
from raycons.runtime.store import wal
from raycons.runtime.store.contract import Batch, Operation

SECTOR_BYTES = 512
SALT = 0x5A17
NAME = "the simulated log"

_encode = msgspec.msgpack.Encoder().encode


class WrittenBatch(NamedTuple):
    """A batch in the log, and the number of durable batches when it was written."""

    batch: Batch
    durable: int


def read_back(first: int, unsynced: Sequence[WrittenBatch], random: Random) -> int:
    """How many of the unsynced batches, from number `first` on, are still complete.

    Raises Violation if the reader returns what was not written, or reports the torn end as damage.
    """
    log = _encode_record(Batch(), first - 1, 0)  # the last one that was synced
    synced_bytes = len(log)
    for number, written in enumerate(unsynced, first):
        log += _encode_record(written.batch, number, written.durable)
    _tear(log, synced_bytes, random)
    try:
        found, _ = wal.recover({NAME: bytes(log)}, SALT, first - 1)
    except StoreCorrupt as error:
        raise Violation("torn-batch", f"a torn tail is treated as corruption: {error}") from error
    for record, written in zip(found, unsynced, strict=False):
        if _decode_operations(record) != written.batch.operations:
            raise Violation("torn-batch", f"batch {record.sequence} is read back as another one")
    return len(found)


def _decode_operations(record: wal.WalRecord) -> list[Operation] | None:
    try:
        return record.operations()
    except msgspec.DecodeError:
        return None


def _encode_record(batch: Batch, number: int, durable: int) -> bytearray:
    payload = _encode(batch.operations)
    record = bytearray(wal.HEADER_BYTES) + payload
    record += bytes(-len(payload) % wal.ALIGNMENT)
    wal.seal_record(record, len(payload), SALT, number, durable)
    return record


def _tear(log: bytearray, begin: int, random: Random) -> None:
    """Replace some sectors from `begin` on by zeros, as if they had not been written."""
    share = random.random()
    for sector in range(begin // SECTOR_BYTES * SECTOR_BYTES, len(log), SECTOR_BYTES):
        if random.random() < share:
            start, end = max(sector, begin), min(sector + SECTOR_BYTES, len(log))
            log[start:end] = bytes(end - start)
