"""The changes after a revision, which answer a watch, from memory or from the history.

    writes --> `recent`, the last changes in memory --> changes after r, if it reaches back to r
    the stored state --> `history` -------------------> the same, in parts, if it does not

Both lead to the same changes: all of a revision or none, in the order of revisions. So a client can
continue at any member and after any pause, until the changes that it has not seen are compacted.
"""

from itertools import groupby
from operator import itemgetter

from raycons.runtime.state_machines.kv.commands import Failed, FailureCode
from raycons.runtime.state_machines.kv.coordination import (
    Change,
    ChangesDone,
    ChangesPart,
    GetChanges,
)
from raycons.runtime.state_machines.kv.mvcc import history
from raycons.runtime.state_machines.kv.mvcc.pinned import Pin
from raycons.runtime.state_machines.kv.mvcc.ranges import future_failure
from raycons.runtime.state_machines.kv.mvcc.recent import Event, in_watch_range
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.state_machines.kv.records import HEADER_BYTES, unpack_numbers
from raycons.runtime.state_machines.kv.settings import invalid_failure, validate_span

_REVISION, _KEY = itemgetter(0), itemgetter(1)


def validate_changes(asked: GetChanges, revision: int, compacted: int) -> Failed | None:
    """The reason to refuse a request for changes, or None."""
    refused = validate_span(asked.key, asked.end)
    if refused is not None:
        return refused
    if asked.after < 0:
        return invalid_failure("the revision that a watch begins after is 0 or more")
    if asked.after < compacted:
        message = f"changes up to revision {compacted} are compacted: read the present state first"
        return Failed(FailureCode.COMPACTED, compacted, message)
    return future_failure(asked.after, revision) if asked.after > revision else None


def read_changes(
    versions: MvccStore, asked: GetChanges, room_bytes: int, work: int
) -> ChangesDone | ChangesPart:
    """The answer to a request that `validate_changes` accepted; `work` is for one part of it."""
    recent, revision = versions.recent, versions.revision
    if asked.place:
        return _part(versions, asked, asked.place, asked.up_to, work)
    complete = recent.has(asked)
    if complete or (asked.parts and asked.after >= recent.complete_after):
        events = [event for event in recent.after(asked.after) if in_watch_range(event[1], asked)]
        known = _reply_from(asked, events, revision, room_bytes)
        if complete:
            return known
        # Only the deletions of long ranges are missing.
        return ChangesPart(known.revision, known.changes, history.RANGE_DELETIONS)
    if asked.parts:
        return _part(versions, asked, history.WHOLE, revision, work)
    events, _ = history.read_part(versions, asked, history.WHOLE, revision, work=2**62)
    return _reply_from(asked, events, revision, room_bytes)


def read_pinned(pin: Pin, asked: GetChanges, room_bytes: int) -> ChangesDone | None:
    """The answer that `asked` would have got when it woke; None if that had no changes."""
    events = [event for event in pin.events if in_watch_range(event[1], asked)]
    return _reply_from(asked, events, pin.revision, room_bytes) if events else None


def _part(
    versions: MvccStore, asked: GetChanges, place: bytes, up_to: int, work: int
) -> ChangesDone | ChangesPart:
    events, rest = history.read_part(versions, asked, place, up_to, work)
    changes = tuple(_change(*event) for event in events)
    if rest:
        return ChangesPart(up_to, changes, rest)
    return ChangesDone(up_to, changes, up_to < versions.revision)


def _reply_from(
    asked: GetChanges, events: list[Event], revision: int, room_bytes: int
) -> ChangesDone:
    """The answer to `asked`, from all its `events` up to `revision`, in order.

    It ends with the revision that exceeds `room_bytes`.
    """
    changes: list[Change] = []
    last = asked.after
    for reached, of_one in groupby(events, key=_REVISION):
        if room_bytes < 0:
            return ChangesDone(last, tuple(changes), True)
        last = reached
        for _, key, record in sorted(of_one, key=_KEY):
            changes.append(_change(reached, key, record))
            room_bytes -= len(key) + len(record or b"") + HEADER_BYTES
    return ChangesDone(revision, tuple(changes), False)


def _change(revision: int, key: bytes, record: bytes | None) -> Change:
    if record is None:
        return Change(key, None, revision, 0, 0)
    _, create, version = unpack_numbers(record)
    return Change(key, record[HEADER_BYTES:], revision, create, version)
