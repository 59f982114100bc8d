"""Reads pairs, now and at older revisions.

A read at an older revision begins with one record for each key, which is as old as the revision or
newer: the first landmark after the revision, or else the current record. The record contains the
revision that created the key, which decides whether the key existed. From there, the undo log leads
back to the requested record.
"""

import heapq
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import groupby, starmap
from operator import itemgetter

import msgspec

from raycons.config import KIB
from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.commands import (
    Failed,
    FailureCode,
    KeyValue,
    PutDone,
    Range,
    RangeDone,
    RangePart,
    Result,
    SwapDone,
    TxnDone,
)
from raycons.runtime.state_machines.kv.coordination import ClaimState, ItemV2
from raycons.runtime.state_machines.kv.etcd.messages import (
    EtcdDeleteResult,
    EtcdLeaseListResult,
    EtcdLeaseResult,
    EtcdPutResult,
    EtcdTxnResult,
)
from raycons.runtime.state_machines.kv.keys import landmark_bounds, landmark_prefix, user_key
from raycons.runtime.state_machines.kv.mvcc.current_records import Examined
from raycons.runtime.state_machines.kv.mvcc.undo import UndoLog
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.state_machines.kv.records import (
    REVISION_BYTES,
    decode_pair,
    pack_revision,
    unpack_revision,
)
from raycons.runtime.state_machines.kv.settings import (
    KeyValueSettings,
    invalid_failure,
    validate_span,
)

# Added to the size of each key and value, so that the size limit also bounds the number of tiny
# pairs.
PAIR_OVERHEAD_BYTES = 32
# The most records to trace back in one pass over the pages, which takes a few milliseconds.
_CHUNK_ROWS = 64
_CHUNK_BYTES = 64 * KIB
_AFTER_REVISIONS = b"\xff" * (REVISION_BYTES + 1)
# Of `part_work`: counting a record takes less than half the time of returning it.
_COUNTED_WORK = 2
_SHOWN_WORK = 5
_WORK_BYTES = 1024  # a record with this many bytes takes as much work again
PART_BYTES = 512 * KIB

_HISTORY = Table.HISTORY

_Row = tuple[bytes, bytes]  # a key and a record of it


def validate_range(versions: MvccStore, asked: Range) -> Failed | None:
    """The reason to refuse the range, or None."""
    refused = validate_span(asked.key, asked.end)
    if refused is not None:
        return refused
    if asked.limit < 0 or asked.revision < 0:
        return invalid_failure("the limit and the revision of a range are 0 or more")
    if asked.revision > versions.revision:
        return future_failure(asked.revision, versions.revision)
    return validate_readable(asked.revision, versions.compacted)


def validate_readable(revision: int, oldest: int) -> Failed | None:
    """The reason to refuse a read at this revision (0: now) after a compaction, or None."""
    if 0 < revision < oldest:
        message = f"revision {revision} is compacted; the oldest is {oldest}"
        return Failed(FailureCode.COMPACTED, oldest, message)
    return None


def future_failure(revision: int, newest: int) -> Failed:
    """The answer to a read at a revision that this replica has not reached."""
    message = f"revision {revision} has not happened yet; the newest is {newest}"
    return Failed(FailureCode.FUTURE_REVISION, newest, message)


def pairs_bytes(result: object) -> int:
    """The size of a result's pairs in an answer."""
    if type(result) is SwapDone or type(result) is PutDone:  # faster than all cases that fail
        return 0
    match result:
        case RangeDone(_, pairs):
            return sum(map(_pair_bytes, pairs))
        case TxnDone(_, _, results):
            return sum([pairs_bytes(each) for each in results if type(each) is RangeDone])
        case ClaimState(_, _, ItemV2(_, _, value)):
            return len(value)
        case EtcdTxnResult(_, _, steps):
            return sum(map(pairs_bytes, steps))
        case EtcdPutResult(_, KeyValue() as previous):
            return _pair_bytes(previous)
        case EtcdDeleteResult(previous=found):
            return pairs_bytes(found)
        case EtcdLeaseResult(keys=keys):
            return sum(map(len, keys)) + PAIR_OVERHEAD_BYTES * len(keys)
        case EtcdLeaseListResult(_, names):
            return PAIR_OVERHEAD_BYTES * len(names)
        case _:
            return 0


def results_that_fit(results: Sequence[Result], room_bytes: int) -> Sequence[Result]:
    """The first results, up to the one that exceeds `room_bytes`."""
    for place, result in enumerate(results, 1):
        room_bytes -= pairs_bytes(result)
        if room_bytes < 0:
            return results[:place]
    return results


def _pair_bytes(pair: KeyValue) -> int:
    return len(pair.key) + len(pair.value or b"") + PAIR_OVERHEAD_BYTES


def read_range(
    versions: MvccStore,
    settings: KeyValueSettings,
    asked: Range,
    now: int,
    room_bytes: int | None = None,
) -> RangeDone:
    """The pairs of a range that `validate_range` accepted; `now` is the revision to report.

    It ends with the pair that exceeds `room_bytes`; None: `max_range_bytes`.
    """
    rows = _scan_rows(versions, asked)
    if asked.partial:
        return _read_part(versions, settings, asked, now, rows)
    if room_bytes is None:
        room_bytes = settings.max_range_bytes
    return _read(versions, settings, asked, now, _CountingIterator(rows), room_bytes)


def _read_part(
    versions: MvccStore,
    settings: KeyValueSettings,
    asked: Range,
    now: int,
    rows: Iterator[Examined],
) -> RangeDone:
    """The result, or that of the beginning of the range, if the rest is too much work at once."""
    each = _COUNTED_WORK if asked.count_only else _SHOWN_WORK
    part = _BoundedScan(rows, settings.part_work, each)
    done = _read(versions, settings, asked, now, part, min(PART_BYTES, settings.max_range_bytes))
    # Several parts in one request share its limit, too.
    versions.undo.read_bytes += (settings.part_work - part.left) * _WORK_BYTES
    if part.reached is None or done.more:
        return done
    return RangePart(now, done.pairs, done.count, True, part.reached)


def _read(
    versions: MvccStore,
    settings: KeyValueSettings,
    asked: Range,
    now: int,
    visible: _CountingIterator,
    room_bytes: int,
) -> RangeDone:
    if asked.count_only:
        return RangeDone(now, (), visible.count_all(), False)
    undo = versions.undo
    pairs: list[KeyValue] = []
    more = False
    for rows in _in_chunks(visible, asked.limit):
        read_before = undo.read_bytes
        for found in _rolled_back(undo, rows, asked.revision, settings.max_range_bytes):
            more = room_bytes <= 0 or len(pairs) == asked.limit > 0
            if more:
                break
            if asked.keys_only:
                found = msgspec.structs.replace(found, value=None)
            pairs.append(found)
            room_bytes -= _pair_bytes(found)
        if more:
            break
        # The history read for these pairs reduces the room for the next ones.
        room_bytes -= undo.read_bytes - read_before
    count = len(pairs) if asked.uncounted else visible.count_all()
    return RangeDone(now, tuple(pairs), count, more)


class _CountingIterator:
    """An iterator over the keys that existed, which counts them."""

    def __init__(self, rows: Iterator[Examined]) -> None:
        self._rows = rows
        self._taken = 0

    def __iter__(self) -> Iterator[_Row]:
        for key, record in self._rows:
            if record is not None:
                self._taken += 1
                yield key, record

    def count_all(self) -> int:
        """Consume the remaining rows; returns the total."""
        deque(self, maxlen=0)
        return self._taken


class _BoundedScan(_CountingIterator):
    """Ends before the key `reached` if there is more work than `left`."""

    def __init__(self, rows: Iterator[Examined], left: int, each: int) -> None:
        super().__init__(rows)
        self.left = left
        self.reached: bytes | None = None
        self._each = each

    def __iter__(self) -> Iterator[_Row]:
        for key, record in self._rows:
            if self.left <= 0:
                self.reached = key
                return
            self.left -= self._each
            if record is not None:
                self.left -= len(record) // _WORK_BYTES
                self._taken += 1
                yield key, record


def _in_chunks(rows: _CountingIterator, limit: int) -> Iterator[list[_Row]]:
    """The rows in lists of limited size."""
    most = min(limit + 1, _CHUNK_ROWS) if limit else _CHUNK_ROWS
    together: list[_Row] = []
    size_bytes = 0
    for row in rows:
        together.append(row)
        size_bytes += len(row[1])
        if len(together) >= most or size_bytes >= _CHUNK_BYTES:
            yield together
            together, size_bytes = [], 0
    if together:
        yield together


def _rolled_back(
    undo: UndoLog, rows: list[_Row], revision: int, room_bytes: int
) -> Iterator[KeyValue]:
    """The pairs at `revision` (0: now), from the rows of `_scan_rows`."""
    if not revision:
        yield from starmap(decode_pair, rows)
        return
    found = undo.as_of(revision, dict(rows), room_bytes)
    if found is not None:
        yield from starmap(decode_pair, found.items())
        return
    half = len(rows) // 2
    yield from _rolled_back(undo, rows[:half], revision, room_bytes)
    yield from _rolled_back(undo, rows[half:], revision, room_bytes)


def _scan_rows(versions: MvccStore, asked: Range) -> Iterator[Examined]:
    """The keys of the range, in its order and without its limit, each with a record.

    For a read at an older revision, this is the requested record, or a later one from before the
    key's next deletion.
    """
    key, end, revision = asked.key, asked.end, asked.revision
    if end is None:
        record = versions.record(key, revision)
        if revision:
            record = _record_at(versions.state, key, revision, record)
        return iter(()) if record is None else iter(((key, record),))
    if end and end <= key:
        return iter(())
    present = versions.scan(key, end, revision, reverse=asked.descending)
    return _records_at(versions.state, asked, end, present) if revision else present


def _record_at(state: State, key: bytes, revision: int, present: bytes | None) -> bytes | None:
    """The record of `key` at `revision`, or a later one from which the undo log leads back to it.

    The later record was written before the key's next deletion. None: the key did not exist.
    """
    if present is not None and _mod_revision(present) <= revision:
        return present
    prefix = landmark_prefix(key)
    landmarks = state.scan(
        _HISTORY, prefix + pack_revision(revision + 1), prefix + _AFTER_REVISIONS
    )
    _, record = next(landmarks, (b"", present))
    return record if record is not None and _create_revision(record) <= revision else None


def _records_at(
    state: State, asked: Range, end: bytes, present: Iterator[Examined]
) -> Iterator[Examined]:
    """As `_record_at`, for all keys of a range that have ever existed."""
    landmarks = _landmarks_after(state, asked, end)
    # If a key is in both, the merge returns the landmark first, which is older.
    rows = heapq.merge(landmarks, present, key=itemgetter(0), reverse=asked.descending)
    for key, of_one_key in groupby(rows, key=itemgetter(0)):
        record = next((record for _, record in of_one_key if record is not None), None)
        lived = record is not None and _create_revision(record) <= asked.revision
        yield key, record if lived else None


def _landmarks_after(state: State, asked: Range, end: bytes) -> Iterator[Examined]:
    """The first landmark of each key after the requested revision; None: all are older."""
    start, stop = landmark_bounds(asked.key, end)
    stored = state.scan(_HISTORY, start, stop, reverse=asked.descending)
    for prefix, of_one_key in groupby(stored, key=lambda row: row[0][:-REVISION_BYTES]):
        first: bytes | None = None
        for stored_key, record in of_one_key:
            (until,) = unpack_revision(stored_key, len(prefix))
            if until > asked.revision and (first is None or asked.descending):
                first = record
        yield user_key(prefix), first


def _mod_revision(record: bytes) -> int:
    (mod,) = unpack_revision(record)
    return int(mod)


def _create_revision(record: bytes) -> int:
    (create,) = unpack_revision(record, REVISION_BYTES)
    return int(create)
