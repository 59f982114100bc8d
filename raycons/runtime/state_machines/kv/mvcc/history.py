"""The changes of a range that are no longer in memory, from the stored state, in parts.

Every record written since a revision is a change: the present ones, and those that were overwritten
or deleted later. To find all, five stages read the present records, the pages of overwritten ones
(`undo`), the lists of those that a long transaction replaced, the records that a range deletion
still hides, and the lists of those that it has deleted.

Each part is a question of its own, which names the place where the last one ended. Commands may
come between. They only move records on to a later stage, so every change up to the revision of the
first part is found, perhaps in two parts. Each part is in order, and the client merges them.
"""

from collections.abc import Iterator
from itertools import pairwise

from raycons.errors import StoreCorrupt
from raycons.runtime.state_machines.contract import Table
from raycons.runtime.state_machines.kv.coordination import GetChanges
from raycons.runtime.state_machines.kv.keys import (
    AFTER_REPLACED,
    ERASED,
    PAGE,
    PAIR,
    REPLACED,
    landmark_prefix,
    page_key,
)
from raycons.runtime.state_machines.kv.mvcc.recent import Event, in_watch_range
from raycons.runtime.state_machines.kv.mvcc.undo import Item, items_of, replaced_key_lists
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.state_machines.kv.records import pack_revision, unpack_revision

# The stages. A place is a stage, and the key in the state from which it goes on.
WHOLE = b"1"  # the first stage, if the last changes in memory do not reach back
_OVERWRITTEN = b"2"
_REPLACED = b"3"
RANGE_DELETIONS = b"4"  # the first stage, if they lack only what range deletions deleted
_ERASED = b"5"

# Of `part_work`: a record takes 2, and one more for each of these bytes. A deletion takes more,
# because its record has to be looked up.
_WORK_BYTES = 1024
_DELETED_WORK = 6

_Step = tuple[bytes, list[Event], int]  # where it begins, what it found, the bytes of its page


def read_part(
    versions: MvccStore, asked: GetChanges, place: bytes, up_to: int, work: int
) -> tuple[list[Event], bytes]:
    """The next changes after `asked.after` up to revision `up_to`, from `place` on.

    Also returns the place of the next part; b"" if this is the last one.
    """
    events: dict[tuple[int, bytes], Event] = {}
    stage, position = place[:1], place[1:]
    while stage:
        for begin, found, page_bytes in _STAGES[stage](versions, asked, position):
            if work <= 0:
                return _in_order(events), stage + begin
            work -= 2 + max(sum(map(_cost, found)), page_bytes // _WORK_BYTES)
            for event in found:
                if asked.after < event[0] <= up_to:
                    events[event[:2]] = event
        stage, position = _NEXT[stage], b""
    return _in_order(events), b""


def _cost(event: Event) -> int:
    _, _, record = event
    return _DELETED_WORK if record is None else 2 + len(record) // _WORK_BYTES


def _in_order(events: dict[tuple[int, bytes], Event]) -> list[Event]:
    return [events[place] for place in sorted(events)]


def _scan_current(versions: MvccStore, asked: GetChanges, position: bytes) -> Iterator[_Step]:
    first = position or asked.key
    if asked.end is None:
        yield first, _events_of(versions, asked.key, versions.record(asked.key)), 0
        return
    for key, record in versions.scan(first, asked.end):
        yield key, _events_of(versions, key, record), 0


def _events_of(versions: MvccStore, key: bytes, record: bytes | None) -> list[Event]:
    events = [] if record is None else [_put_event(key, record)]
    if versions.deferred_puts.any and versions.deferred_puts.value(key) is not None:
        replaced = versions.state.get(Table.CURRENT, PAIR + key)
        if replaced is not None:
            events.append(_put_event(key, replaced))
    return events


def _scan_hidden(versions: MvccStore, asked: GetChanges, position: bytes) -> Iterator[_Step]:
    last = asked.key + b"\0" if asked.end is None else asked.end
    for until, key, record in versions.deleted_after(position or asked.key, last, asked.after):
        yield key, [(until, key, None), _put_event(key, record)], 0


def _scan_overwritten(versions: MvccStore, asked: GetChanges, position: bytes) -> Iterator[_Step]:
    state, after = versions.state, asked.after
    first = position
    if not first:
        first = page_key(after + 1)
        # Pages that begin before may end after that revision.
        for stored_key, page in state.scan(Table.HISTORY, PAGE, first, reverse=True):
            (last,) = unpack_revision(page)
            if last <= after:
                break
            first = stored_key
    for stored_key, page in state.scan(Table.HISTORY, first, PAIR):
        yield stored_key, _events_of_items(versions, asked, items_of(page)), len(page)


def _scan_deleted(versions: MvccStore, asked: GetChanges, position: bytes) -> Iterator[_Step]:
    first = position or ERASED + pack_revision(asked.after + 1)
    for stored_key, items in replaced_key_lists(versions.state, first, REPLACED):
        yield stored_key, _events_of_items(versions, asked, items), 0


def _scan_replaced(versions: MvccStore, asked: GetChanges, position: bytes) -> Iterator[_Step]:
    first = position or REPLACED + pack_revision(asked.after + 1)
    for stored_key, items in replaced_key_lists(versions.state, first, AFTER_REPLACED):
        found = _events_of_items(versions, asked, items)
        yield stored_key, [event for event in found if event[2] is not None], 0


def _events_of_items(versions: MvccStore, asked: GetChanges, items: list[Item]) -> list[Event]:
    events: list[Event] = []
    for until, key, record in items:
        if until <= asked.after or not in_watch_range(key, asked):
            continue
        if record is None:  # it was deleted
            events.append((until, key, None))
            landmark = landmark_prefix(key) + pack_revision(until)
            record = versions.state.get(Table.HISTORY, landmark)
            if record is None:
                raise StoreCorrupt(
                    f"the history lacks what the key {key[:64]!r} held before its deletion at "
                    f"revision {until}; replace this replica"
                )
        events.append(_put_event(key, record))
    return events


def _put_event(key: bytes, record: bytes) -> Event:
    (mod,) = unpack_revision(record)
    return mod, key, record


_STAGES = {
    WHOLE: _scan_current,
    _OVERWRITTEN: _scan_overwritten,
    _REPLACED: _scan_replaced,
    RANGE_DELETIONS: _scan_hidden,
    _ERASED: _scan_deleted,
}
_NEXT = dict(pairwise([*_STAGES, b""]))
