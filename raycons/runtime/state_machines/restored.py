"""Turns the state in a backup into the first state of another cluster.

The backup contains the current state without its history. The new cluster continues the old one's
clock, and skips revisions and log indexes, because the old one may have served after the backup.

Clusters that were restored earlier may have served, too. Nothing in the backup shows them, so the
wall clock orders their revisions: no group issues a million per second.
"""

import struct
from collections.abc import Iterable, Iterator

from raycons.runtime.state_machines.kv.keys import REVISIONS, SWEEP
from raycons.runtime.state_machines.kv.rate_limits.table import CLOCK, clock_for_restore
from raycons.runtime.state_machines.sessions.records import is_session_key

# Programs and other systems may remember revisions and fencing tokens from after the backup, and
# the new ones must be higher.
SKIPPED_REVISIONS = 1_000_000_000
# Sessions, leases, claims and items are numbered by the index of their entry, and no id from after
# the backup may name another one. Idle groups write entries, too, and these take no revision.
SKIPPED_INDEXES = 10_000_000_000
# One member's store does not show how far the others were ahead, so its backup also skips this many
# revisions and indexes. A group needs over three months for them, at 100,000 per second.
MAX_LAG = 1_000_000_000_000
# The highest revision that a clock can choose. Tokens stay below 2**53, and so fit a JSON number.
MAX_CLOCK_REVISION = 8 * 10**15

Pair = tuple[bytes, bytes]

_REVISIONS = struct.Struct(">QQ")  # the revision, and the oldest readable one: see `kv.versions`


def first_revision(revision: int, now: float, age_s: float) -> int:
    """The revision of a cluster that is restored at `now`, from a backup of this revision and age.

    A later restore gets a higher one, also if the backup's revision is ahead of the clock.

    >>> first_revision(7, 1_800_000_000.0, 60.0)
    1800000000000000
    >>> first_revision(1_800_000_000_000_007, 1_800_000_090.0, 60.0)
    1800001060000007
    """
    skipped = revision + SKIPPED_REVISIONS
    by_clock = max(round(now * 1e6), skipped + round(age_s * 1e6))
    return max(skipped, min(by_clock, MAX_CLOCK_REVISION))


def restored_records(pairs: Iterable[Pair], now: float = 0.0, age_s: float = 0.0) -> Iterator[Pair]:
    """The records of the new cluster's state, for those of a backup; see `first_revision`.

    One process must compute them for all members, whose clocks differ.
    """
    for key, value in pairs:
        if key == REVISIONS:
            revision = first_revision(_REVISIONS.unpack(value)[0], now, age_s)
            yield key, _REVISIONS.pack(revision, revision)  # the backup has no earlier revisions
        elif key == CLOCK:
            yield key, clock_for_restore(value)
        elif key != SWEEP and not is_session_key(key):
            yield key, value


def with_revisions(pairs: Iterable[Pair]) -> Iterator[Pair]:
    """The records of a state, which lacks its revision if no key was ever written, with that."""
    is_missing = True
    for key, value in pairs:
        is_missing = is_missing and key != REVISIONS
        yield key, value
    if is_missing:
        yield REVISIONS, _REVISIONS.pack(0, 0)


def with_higher_revision(key: bytes, value: bytes) -> bytes:
    """The value of a record in the backup of one member's store; see `MAX_LAG`."""
    if key != REVISIONS:
        return value
    revision, oldest = _REVISIONS.unpack(value)
    return _REVISIONS.pack(revision + MAX_LAG, oldest)


def revision_in(pairs: Iterable[Pair]) -> int:
    """The store's revision in these records of a backup; 0 if they do not have it."""
    return next((_REVISIONS.unpack(value)[0] for key, value in pairs if key == REVISIONS), 0)
