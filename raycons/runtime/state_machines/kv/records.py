"""The format of a record: one value that a key has, or had.

    mod (8) create (8) version (8) value

A record is valid from `mod`, the revision that wrote it, to before `until`, the revision that
overwrote or deleted it. Records never change. A superseded record only moves to the history, under
a key that contains `until`. Numbers are big-endian.
"""

import struct

from raycons.runtime.state_machines.kv.commands import KeyValue

_REVISION = struct.Struct(">Q")
_NUMBERS = struct.Struct(">QQQ")
_CREATE_AND_VERSION = struct.Struct(">QQ")

REVISION_BYTES = _REVISION.size
HEADER_BYTES = _NUMBERS.size

MILESTONE = 32  # the versions between two landmarks. Part of the state's format

pack_revision = _REVISION.pack
unpack_revision = _REVISION.unpack_from  # (bytes, offset=0) -> (revision,)
pack_numbers = _NUMBERS.pack  # (mod, create, version) -> header
unpack_numbers = _NUMBERS.unpack_from  # record -> (mod, create, version)
create_and_version = _CREATE_AND_VERSION.unpack_from  # (record, REVISION_BYTES)


def is_milestone(record: bytes) -> bool:
    """Whether the record also becomes a landmark when it is overwritten; see `undo`."""
    (version,) = unpack_revision(record, 2 * REVISION_BYTES)
    return bool(version % MILESTONE == 0)


def decode_pair(key: bytes, record: bytes) -> KeyValue:
    """The key with the content of its record."""
    mod, create, version = unpack_numbers(record)
    return KeyValue(key, record[HEADER_BYTES:], create, mod, version)
