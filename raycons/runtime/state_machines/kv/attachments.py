"""Attachments: which keys are deleted when a lease ends, or at a certain time.

    CURRENT  04 key                    lease (8) ends_us (8) [name (8)]    lease or ends_us is 0
    CURRENT  05 lease (8) ends_us (8) key

The second table lists the keys of each lease, and the keys with their own time in the order of
these times. Setting or deleting a key removes its attachment. Since format 3 of commands, a change
of the present value keeps it: an addition, or an append. An attachment also has the name of its
lease, if that has one (`etcd.names`), because the keys of a lease may be deleted long after it.

All times in this file are readings of the `expiry_clock`.
"""

import struct
from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from raycons.runtime.state_machines.contract import State, Table

_CURRENT = Table.CURRENT
_ATTACHMENT = b"\x04"
_INDEX = b"\x05"

_ATTACHMENT_RECORD = struct.Struct(">QQ")
_pack = _ATTACHMENT_RECORD.pack
_unpack = _ATTACHMENT_RECORD.unpack_from
_PREFIX_BYTES = len(_INDEX) + _ATTACHMENT_RECORD.size

NEVER_US = 2**63


class Attachment(NamedTuple):
    """The arguments of `Attachments.attach`."""

    key: bytes
    lease: int
    ends_us: int
    name: int


class Attachments:
    """The attachments of all keys."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.any = False  # whether there are any; if not, writes need not look for one
        self.outlast_changes = False  # whether the command's format is 3 or later

    def load(self) -> None:
        """Check whether there are any attachments."""
        first = next(iter(self._state.scan(_CURRENT, _ATTACHMENT, _INDEX)), None)
        self.any = first is not None

    def attach(self, key: bytes, lease: int = 0, ends_us: int = 0, name: int = 0) -> None:
        """Delete `key`, which has no attachment, when the lease ends or at a set time."""
        attachment = _pack(lease, ends_us)
        named = name.to_bytes(8, signed=True) if name else b""
        self._state.put(_CURRENT, _ATTACHMENT + key, attachment + named)
        self._state.put(_CURRENT, _INDEX + attachment + key, b"")
        self.any = True

    def preserved(self, key: bytes) -> Attachment | None:
        """The attachment of `key`, if it remains when the value of the key changes."""
        attachment = self._find(key) if self.outlast_changes else None
        if attachment is None:
            return None
        lease, ends_us = _unpack(attachment)
        return Attachment(key, lease, ends_us, _given_name(attachment))

    def detach(self, key: bytes) -> int:
        """Remove the attachment of `key`, which is set or deleted; returns what `name` did."""
        attachment = self._state.get(_CURRENT, _ATTACHMENT + key)
        if attachment is None:
            return 0
        self._state.delete(_CURRENT, _ATTACHMENT + key)
        self._state.delete(_CURRENT, _INDEX + attachment[: _ATTACHMENT_RECORD.size] + key)
        return _name(attachment)

    def lease_name(self, key: bytes) -> int:
        """The name of the lease of `key`, or else its id; 0: the key has no lease."""
        attachment = self._find(key)
        return 0 if attachment is None else _name(attachment)

    def lease_and_expiry(self, key: bytes) -> tuple[int, int]:
        """The lease of `key`, and the time at which it expires; 0: it has none."""
        attachment = self._find(key)
        return (0, 0) if attachment is None else _unpack(attachment)

    def _find(self, key: bytes) -> bytes | None:
        return self._state.get(_CURRENT, _ATTACHMENT + key) if self.any else None

    def keys_of_lease(self, lease: int, key: bytes = b"", end: bytes = b"") -> Iterator[bytes]:
        """The keys of the lease from `key` to before `end`, in order."""
        prefix = _pack(lease, 0)
        return self._keys(prefix + key, prefix + end if end else _pack(lease, 1))

    def span(self, lease: int) -> tuple[bytes, bytes]:
        """The first key of the lease, and the key after its last one."""
        rows = self._state.scan(
            _CURRENT, _INDEX + _pack(lease, 0), _INDEX + _pack(lease, 1), reverse=True
        )
        return next(self.keys_of_lease(lease)), next(rows)[0][_PREFIX_BYTES:] + b"\0"

    def expired_keys(self, time_us: int, at_most: int) -> list[bytes]:
        """The keys that have expired at `time_us`, the earliest first."""
        return [*islice(self._keys(_pack(0, 1), _pack(0, time_us)), at_most)]

    def first_keys(self, at_most: int) -> list[bytes]:
        return [*islice(self._keys(b"", _pack(2**64 - 1, 2**64 - 1)), at_most)]

    def next_expiry_us(self) -> int:
        """The earliest time after which a key has expired."""
        if not self.any:
            return NEVER_US
        rows = self._state.scan(_CURRENT, _INDEX + _pack(0, 1), _INDEX + _pack(1, 0))
        first = next(rows, None)
        return NEVER_US if first is None else _unpack(first[0], len(_INDEX))[1]

    def _keys(self, start: bytes, end: bytes) -> Iterator[bytes]:
        for stored, _ in self._state.scan(_CURRENT, _INDEX + start, _INDEX + end):
            yield stored[_PREFIX_BYTES:]


def _given_name(attachment: bytes) -> int:
    return int.from_bytes(attachment[_ATTACHMENT_RECORD.size :], signed=True)


def _name(attachment: bytes) -> int:
    return _given_name(attachment) or int(_unpack(attachment)[0])
