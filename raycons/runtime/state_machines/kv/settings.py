"""The limits of the key-value store, and the checks for them."""

import msgspec

from raycons.config import KIB, MIB
from raycons.runtime.state_machines.kv.commands import Append, Failed, FailureCode
from raycons.runtime.state_machines.kv.coordination import Increment

_MAX_DIGITS = 18  # of a counter, so that it fits 64 bits. Part of the log's format


class KeyValueSettings(msgspec.Struct, frozen=True):
    """The limits for keys, values and answers.

    All except `keep_revisions`, `keep_bytes`, `sweep_records`, `carried_records`, `recent_bytes`
    and `part_work` affect the result of commands. So they must be the same on all replicas, and
    must not change while a log can be replayed.
    """

    max_key_bytes: int = 8 * KIB
    max_value_bytes: int = 1 * MIB
    max_range_bytes: int = 4 * MIB  # a range that exceeds this is truncated, with `more`
    max_queries_bytes: int = 8 * MIB  # after this many bytes, the next queries have no result
    max_txn_read_bytes: int = 7 * MIB  # of pairs that one transaction reads
    keep_revisions: int = 100_000  # the leader compacts when there are twice as many; 0: never
    keep_bytes: int = 256 * MIB  # of history; the leader compacts the rest: see `compaction`
    bucket_bytes: int = 8 * MIB  # the steps in which the history's size is counted
    recent_bytes: int = 8 * MIB  # of recent changes, kept in memory for watches
    # The work for one part of a long range or history, about a microsecond each, so that the
    # requests of others wait for some milliseconds at most. See `ranges` and `history`.
    part_work: int = 5000
    short_range: int = 1000  # records that one command deletes; those of longer ranges later
    short_lease: int = 1000  # keys and claims that end with leases in one command; others later
    short_txn: int = 4000  # puts that one transaction carries out; those of longer ones later
    carried_records: int = 512  # of these, how many the next command carries out
    sweep_records: int = 2048  # superseded values that one sweep deletes, rounded up to a page


def invalid_failure(message: str) -> Failed:
    """The answer to an invalid operation."""
    return Failed(FailureCode.INVALID, 0, message)


def validate_pair(settings: KeyValueSettings, key: bytes, value: bytes) -> Failed | None:
    """The reason to refuse this key or value, or None."""
    if not key:
        return invalid_failure("the key is empty; a key has at least one byte")
    if len(key) > settings.max_key_bytes:
        return invalid_failure(
            f"the key has {len(key)} bytes; at most {settings.max_key_bytes} are allowed"
        )
    if len(value) > settings.max_value_bytes:
        return invalid_failure(
            f"the value of {key[:64]!r} has {len(value)} bytes; "
            f"at most {settings.max_value_bytes} are allowed"
        )
    return None


def validate_name(settings: KeyValueSettings, name: bytes) -> Failed | None:
    """The reason to refuse `name` for a claim or a queue, or None."""
    if not 0 < len(name) <= settings.max_key_bytes:
        return invalid_failure(f"a name has 1 to {settings.max_key_bytes} bytes")
    return None


def appended_value(
    settings: KeyValueSettings, append: Append, held: bytes | None
) -> bytes | Failed:
    """The value after `append`, from the value `held` (None: absent), or the reason to refuse.

    >>> appended_value(KeyValueSettings(), Append(b"log", b", two"), b"one")
    b'one, two'
    """
    held = held or b""
    if len(held) + len(append.value) > settings.max_value_bytes:
        return too_large_failure(append, len(held), settings.max_value_bytes)
    return held + append.value


def incremented_value(add: Increment, held: bytes | None) -> int | Failed:
    """The value after `add`, from the value `held` (None: absent), or the reason to refuse.

    >>> incremented_value(Increment(b"counter", -2), b"40")
    38
    """
    # Accept only the format that `add` writes; int() also accepts spaces, underscores and other
    # digits.
    digits = (held or b"0").removeprefix(b"-")
    if digits.isdigit() and len(digits) <= _MAX_DIGITS:
        total = int(held or b"0") + add.amount
        if abs(total) < 10**_MAX_DIGITS:
            return total
    message = f"{add.key[:64]!r} holds no number of at most {_MAX_DIGITS} digits, or would not"
    return Failed(FailureCode.NOT_A_NUMBER, 0, f"{message}; nothing was added")


def too_large_failure(append: Append, held_bytes: int, max_value_bytes: int) -> Failed:
    """The answer to an append that would exceed the limit for values."""
    message = (
        f"the value of {append.key[:64]!r} has {held_bytes} bytes, and {len(append.value)} more "
        f"would pass the {max_value_bytes} that are allowed; nothing was added: go on under "
        "another key, or put a shorter value first"
    )
    return Failed(FailureCode.TOO_LARGE, max_value_bytes, message)


def validate_span(key: bytes, end: bytes | None) -> Failed | None:
    """The reason to refuse the range from `key` to `end`, or None."""
    if not key and end is None:
        return invalid_failure("the key is empty; to mean all keys, give an empty end too")
    return None
