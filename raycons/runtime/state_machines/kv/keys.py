r"""The layout of the key-value store's state: the first byte of a stored key is its type.

    CURRENT  01 "revisions"                the group's revision, and the oldest readable one
    CURRENT  01 "sweep"                    the progress of the sweeps
    CURRENT  01 "floor"                    the oldest revision that clients of etcd can read
    CURRENT  02 key                        the key's current record
    HISTORY  01 until number               a page of overwritten records: see `undo`
    HISTORY  02 escape(key) 00 00 until    a landmark: a record, under the revision that ended it
    HISTORY  03 until key                  keys that a range deletion deleted: see `undo`
    HISTORY  04 until key                  keys that a long transaction set
    HISTORY  05 and 06                     see `details`
    HISTORY  07                            the size of the history: see `history_size`

Revisions and page numbers are big-endian, so that they sort as bytes. A key before a revision needs
a prefix-free encoding that keeps the order of keys: 00 becomes 00 ff, and 00 00 ends the key.
Otherwise the revisions of "a" would sort among those of "a\0".
"""

import struct

PAGE = b"\x01"
PAIR = b"\x02"
AFTER_PAIRS = ERASED = b"\x03"
REPLACED = b"\x04"
AFTER_REPLACED = b"\x05"
REVISIONS = b"\x01revisions"
SWEEP = b"\x01sweep"
FLOOR = b"\x01floor"
SIZES = b"\x07"

# The inputs and results of batches, which may be gigabytes that nobody reads after their deletion.
# Since format 5, the history keeps only the names of these keys when they are deleted.
BULK = b"raycons/batches/data/"

_TERMINATOR = b"\0\0"

_pack_page = struct.Struct(">QI").pack


def page_key(until: int, number: int = 0) -> bytes:
    """The stored key of page `number` among those that begin at revision `until`."""
    return PAGE + _pack_page(until, number)


def landmark_prefix(key: bytes) -> bytes:
    r"""The common prefix of the landmarks of `key`, which no other key's landmarks have.

    >>> landmark_prefix(b"a") < landmark_prefix(b"a\0") < landmark_prefix(b"a\1")
    True
    """
    return PAIR + key.replace(b"\0", b"\0\xff") + _TERMINATOR


def user_key(prefix: bytes) -> bytes:
    r"""The key whose landmarks begin with `prefix`.

    >>> user_key(landmark_prefix(b"a\0b"))
    b'a\x00b'
    """
    return prefix[len(PAIR) : -len(_TERMINATOR)].replace(b"\0\xff", b"\0")


def current_bounds(key: bytes, end: bytes) -> tuple[bytes, bytes]:
    """The bounds of the current records of `key` to before `end`."""
    return PAIR + key, PAIR + end if end else AFTER_PAIRS


def landmark_bounds(key: bytes, end: bytes) -> tuple[bytes, bytes]:
    r"""The bounds of the landmarks of `key` to before `end`.

    >>> start, stop = landmark_bounds(b"a", b"a\0")
    >>> start <= landmark_prefix(b"a") < stop <= landmark_prefix(b"a\0")
    True
    """
    start = PAIR + key.replace(b"\0", b"\0\xff")
    return start, PAIR + end.replace(b"\0", b"\0\xff") if end else AFTER_PAIRS


def after_prefix(prefix: bytes) -> bytes:
    r"""The first key after all keys with `prefix`; b"" if there is none.

    >>> after_prefix(b"jobs/"), after_prefix(b"a\xff"), after_prefix(b"")
    (b'jobs0', b'b', b'')
    """
    kept = prefix.rstrip(b"\xff")
    return kept[:-1] + bytes([kept[-1] + 1]) if kept else b""
