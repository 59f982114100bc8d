"""Ranges and changes as clients of etcd see them: with leases, and in the order of steps."""

from bisect import bisect_left, bisect_right
from dataclasses import dataclass
from functools import cache
from itertools import chain

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.commands import Failed, KeyValue, RangeDone, RangePart
from raycons.runtime.state_machines.kv.coordination import Change, ChangesDone, ChangesPart
from raycons.runtime.state_machines.kv.etcd.messages import (
    EtcdEvent,
    EtcdKeyValue,
    EtcdRange,
    EtcdRangePart,
    EtcdRangeResult,
    EventsDone,
    EventsPart,
)
from raycons.runtime.state_machines.kv.keys import FLOOR, PAIR
from raycons.runtime.state_machines.kv.mvcc.history_details import Span
from raycons.runtime.state_machines.kv.mvcc.ranges import (
    read_range,
    validate_range,
    validate_readable,
)
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.state_machines.kv.records import (
    HEADER_BYTES,
    pack_revision,
    unpack_numbers,
    unpack_revision,
)
from raycons.runtime.state_machines.kv.settings import KeyValueSettings


@dataclass(eq=False)
class EtcdReads:
    """Reads for clients of etcd.

    A watch of theirs may begin at the revision of a compaction, and so needs the history of one
    revision more than their ranges may read. So `EtcdCompact` compacts one less, and sets a floor.
    """

    _versions: MvccStore
    _state: State
    _settings: KeyValueSettings
    _floor: int = 0

    def load(self) -> None:
        stored = self._state.get(Table.CURRENT, FLOOR)
        self._floor = 0 if stored is None else unpack_revision(stored)[0]

    @property
    def oldest_revision(self) -> int:
        return max(self._floor, self._versions.compacted)

    def raise_floor(self, revision: int) -> None:
        """Refuse ranges below this revision."""
        self._floor = revision
        self._state.put(Table.CURRENT, FLOOR, pack_revision(revision))

    def validate(self, asked: EtcdRange) -> Failed | None:
        refused = validate_readable(asked.revision, self.oldest_revision)
        return refused or validate_range(self._versions, asked)

    def read_range(self, asked: EtcdRange) -> EtcdRangeResult | EtcdRangePart | Failed:
        now = self._versions.revision
        if asked.end is None and asked.key and not (asked.revision or asked.keys_only):
            # A fast path for the most frequent query: the current value of one key.
            pair = self.get(asked.key)
            if pair is None:
                return EtcdRangeResult(now, (), 0, False)
            return EtcdRangeResult(now, () if asked.count_only else (pair,), 1, False)
        refused = self.validate(asked)
        if refused is not None:
            return refused
        found = read_range(self._versions, self._settings, asked, now)
        shown = self.with_leases(found, asked.revision)
        if isinstance(found, RangePart):
            return EtcdRangePart(now, shown.pairs, found.count, found.more, found.reached)
        return shown

    def get(self, key: bytes) -> EtcdKeyValue | None:
        record = self._versions.record(key)
        if record is None:
            return None
        mod, create, version = unpack_numbers(record)
        lease = self._versions.attachments.lease_name(key)
        return EtcdKeyValue(key, record[HEADER_BYTES:], create, mod, version, lease)

    def with_leases(self, found: RangeDone, revision: int) -> EtcdRangeResult:
        """What was found at `revision` (0: now), with the lease of each key."""
        pairs = tuple([self._with_lease(pair, revision) for pair in found.pairs])
        return EtcdRangeResult(found.revision, pairs, found.count, found.more)

    def _with_lease(self, pair: KeyValue, revision: int) -> EtcdKeyValue:
        key, mod = pair.key, pair.mod_revision
        lease = self._lease(key, mod) if revision else self._versions.attachments.lease_name(key)
        return EtcdKeyValue(key, pair.value, pair.create_revision, mod, pair.version, lease)

    def _lease(self, key: bytes, mod: int) -> int:
        """The name of the lease of the record that set `key` at `mod`."""
        name = self._versions.attachments.lease_name(key)
        record = self._state.get(Table.CURRENT, PAIR + key) if name else None
        if record is not None and unpack_revision(record)[0] == mod:
            return name
        return self._versions.details.lease(key, mod)

    def events(self, found: ChangesDone | ChangesPart) -> EventsDone | EventsPart:
        """The changes, each with its lease and its place."""
        details = self._versions.details
        leased = details.any or self._versions.attachments.any
        order = cache(lambda revision: _StepOrder(details.order(revision)))

        def event(it: Change) -> EtcdEvent:
            lease = self._lease(it.key, it.revision) if leased and it.version else 0
            place = order(it.revision).step_index(it.key) if details.any else 0
            numbers = it.revision, it.create_revision, it.version
            return EtcdEvent(it.key, it.value, *numbers, lease, place)

        events = tuple(map(event, found.changes))
        if isinstance(found, ChangesPart):
            return EventsPart(found.up_to, events, found.place)
        return EventsDone(found.revision, events, found.more)


class _StepOrder:
    """Which step of a transaction changed a key: the first one that includes it."""

    __slots__ = ("_bounds", "_places")

    def __init__(self, spans: list[Span]) -> None:
        ranges = [(key, key + b"\0" if end is None else end) for key, end in spans]
        self._bounds = sorted({b"", *chain.from_iterable(ranges)})
        self._places = [0] * len(self._bounds)  # from each bound to the next
        for place, (key, end) in reversed([*enumerate(ranges)]):
            first = bisect_left(self._bounds, key)
            last = bisect_left(self._bounds, end) if end else len(self._bounds)
            self._places[first:last] = [place] * (last - first)

    def step_index(self, key: bytes) -> int:
        return self._places[bisect_right(self._bounds, key) - 1]
