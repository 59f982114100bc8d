"""The stored form of a batch's inputs and results."""

import zlib
from collections.abc import Sequence

import msgspec

from raycons.features.jobs.maps.core.execution import ResultRecord, UnitResult
from raycons.features.kv.entries import Entry
from raycons.runtime.serialization.pickles import has_definitions


def unit_of_key(key: bytes) -> int:
    """The number of the unit or page at the end of a key."""
    return int(key.rpartition(b"/")[2])


def encode_list(values: Sequence[object]) -> bytes:
    """The stored form of a list, compressed if its values repeat the definitions of classes."""
    data = msgspec.msgpack.encode(values)
    return zlib.compress(data, 1) if len(values) > 1 and has_definitions(data) else data


def _decompressed(stored: bytes) -> bytes:
    """Undo the compression of `encode_list`. No list in msgpack begins as compressed data does."""
    return zlib.decompress(stored) if stored[:1] == b"x" else stored


def decode_inputs(entry: Entry[bytes]) -> list[bytes]:
    """The inputs in an entry, still packed."""
    return msgspec.msgpack.decode(_decompressed(entry.value or b""), type=list[bytes])


def encode_record(record: ResultRecord) -> bytes:
    """The stored form of a record's results."""
    return encode_list([(result.data, result.failed) for result in record.results])


def decode_record(entry: Entry[bytes]) -> ResultRecord:
    """The record in an entry."""
    return ResultRecord(unit_of_key(entry.key), decode_results(entry.value or b""))


def decode_results(data: bytes) -> list[UnitResult]:
    """The inverse of `encode_record`."""
    return msgspec.msgpack.decode(_decompressed(data), type=list[UnitResult])
