"""The layout of a group's records in a member's store.

    META     group + "identity"   the replica that owns the store; written once
             group + "hard"       term and vote
             group + "base"       the entry after which the log begins
             group + "terms"      a short list of the first index of each term (Raft)
             group + "state"      header of the applied state: its generation and last entry
    LOG      group + index        entries; in MultiPaxos each with its accepted ballot
    CURRENT, HISTORY              group + generation + the state machine's keys (see `regions`)

An entry is written before the state that includes it, through the same write-ahead log. So after a
crash the state is never ahead of the log.
"""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.contract import Entry, EntryKind, HardState, Proposal, Term
from raycons.consensus.quorum import Index, ReplicaId
from raycons.errors import StoreCorrupt
from raycons.runtime.store.contract import PUT, Batch, Space, Store, prefix_end

_LOG = Space.LOG  # an attribute of an enum is slow to look up
_encode = msgspec.msgpack.Encoder().encode
_decode_entry = msgspec.msgpack.Decoder(Entry).decode
_decode_proposal = msgspec.msgpack.Decoder(Proposal).decode
FIRST_GENERATION = 1


class ReplicaIdentity(msgspec.Struct, frozen=True, array_like=True):
    """The replica that owns the store."""

    id: ReplicaId
    nonce: int
    protocol: str = "raft"  # which also determines the format of the log
    duty: Duty = Duty.ALL


class LogBase(msgspec.Struct, frozen=True, array_like=True):
    """The entry after which the log begins."""

    index: Index
    term: Term
    time_us: int


EMPTY = LogBase(0, 0, 0)


class StateHeader(msgspec.Struct, frozen=True, array_like=True):
    """The last entry of the applied state in the store; written with each batch of state."""

    generation: int
    index: Index
    term: Term
    configuration_index: Index
    configuration: Configuration
    log_bytes: int  # the approximate size of the log up to `index`, for compaction after a restart
    time_us: int = 0  # the replicated time at `index`; 0 in older stores
    upcoming: tuple[tuple[Index, Configuration], ...] = ()  # chosen, but not in force yet


class GroupKeys:
    """The keys of one group."""

    def __init__(self, group: int) -> None:
        prefix = group.to_bytes(4, "big")
        self.identity = prefix + b"identity"
        self.hard_state = prefix + b"hard"
        self.log_base = prefix + b"base"
        self.terms = prefix + b"terms"
        self.state = prefix + b"state"
        self.log = prefix
        self.log_end = prefix_end(prefix)

    def entry(self, index: Index) -> bytes:
        return self.log + index.to_bytes(8, "big")


class StoredLog:
    """Reads entries from the store; implements `consensus.contract.LogReader`."""

    def __init__(self, store: Store, keys: GroupKeys) -> None:
        self._store = store
        self._keys = keys

    def read(self, first: Index, last: Index, max_bytes: int) -> list[Entry]:
        """Entries from `first` to `last`: as many as fit into `max_bytes`, but at least one.

        Raises StoreCorrupt if one is missing.
        """
        entries: list[Entry] = []
        size = 0
        start, end = self._keys.entry(first), self._keys.entry(last + 1)
        for _, value in self._store.scan(Space.LOG, start, end):
            size += len(value)
            if entries and size > max_bytes:
                break
            entry = self._entry(value)
            if entry.index != first + len(entries):
                raise StoreCorrupt(f"the log lacks entry {first + len(entries)}")
            entries.append(entry)
        if not entries:
            raise StoreCorrupt(f"the log lacks entry {first}")
        return entries

    def _entry(self, record: bytes) -> Entry:
        return _decode_entry(record)

    def last_index(self) -> Index | None:
        """The index of the last entry; None if the log is empty."""
        for key, _ in self._store.scan(Space.LOG, self._keys.log, self._keys.log_end, reverse=True):
            return int.from_bytes(key[-8:], "big")
        return None


class StoredSlots(StoredLog):
    """Reads accepted proposals from the store; a `LogReader` for chosen slots."""

    def _entry(self, record: bytes) -> Entry:
        return _decode_proposal(record).entry

    def accepted_after(self, index: Index) -> list[Proposal]:
        """The accepted proposals in slots above `index`, in order, with gaps."""
        first = self._keys.entry(index + 1)
        return [
            _decode_proposal(record)
            for _, record in self._store.scan(Space.LOG, first, self._keys.log_end)
        ]

    def last_time_us(self, through: Index, term: Term) -> int:
        """The time of the last entry of `term` up to slot `through`; 0 if the log has none."""
        end = self._keys.entry(through + 1)
        records = self._store.scan(Space.LOG, self._keys.log, end, reverse=True)
        entries = (self._entry(record) for _, record in records)
        return next((entry.time_us for entry in entries if entry.term == term), 0)


def put_entries(batch: Batch, keys: GroupKeys, entries: Sequence[Entry]) -> int:
    """Add log entries to a batch; returns their size in bytes."""
    size = 0
    operations = batch.operations
    for entry in entries:
        data = _encode(entry)
        size += len(data)
        operations.append((PUT, _LOG, keys.entry(entry.index), data))
    return size


def put_proposals(batch: Batch, keys: GroupKeys, accepted: Sequence[Proposal]) -> int:
    """Add accepted proposals to a batch; returns their size in bytes."""
    size = 0
    operations = batch.operations
    for proposal in accepted:
        data = _encode(proposal)
        size += len(data)
        operations.append((PUT, _LOG, keys.entry(proposal.entry.index), data))
    return size


def term_starts_after(base: Index, starts: list[tuple[Index, Term]]) -> list[tuple[Index, Term]]:
    """The terms of the entries after `base`, each with its first index.

    >>> term_starts_after(5, [(1, 1), (4, 2), (9, 3)])
    [(6, 2), (9, 3)]
    """
    before = [start for start in starts if start[0] <= base + 1]
    return [(base + 1, term) for _, term in before[-1:]] + starts[len(before) :]


def bootstrap(
    store: Store,
    group: int,
    id: ReplicaId,
    nonce: int,
    configuration: Configuration,
    protocol: str = "raft",
    duty: Duty = Duty.ALL,
    base: LogBase = EMPTY,
) -> None:
    """Write a new replica's first records, without a sync.

    `configuration` is the group's first one, equal for all founders. For a replica that joins later
    it has no peers, and the replica learns the current one from the log. If the store already has
    the state of a backup, in the first generation, `base` is the last entry that it includes.

    Raises StoreCorrupt if `store` already has records of the group.
    """
    keys = GroupKeys(group)
    if store.get(Space.META, keys.identity) is not None:
        raise StoreCorrupt(f"the store already holds a replica of group {group}")
    batch = Batch()
    batch.put(Space.META, keys.identity, _encode(ReplicaIdentity(id, nonce, protocol, duty)))
    hard = HardState(base.term, decided=base.index)
    batch.put(Space.META, keys.hard_state, _encode(hard))
    batch.put(Space.META, keys.log_base, _encode(base))
    batch.put(Space.META, keys.terms, _encode([]))
    header = StateHeader(
        FIRST_GENERATION, base.index, base.term, base.index, configuration, 0, base.time_us
    )
    batch.put(Space.META, keys.state, _encode(header))
    store.write(batch)


class RestoredRaftState(NamedTuple):
    """A Raft replica's records."""

    identity: ReplicaIdentity
    hard_state: HardState
    base: LogBase
    terms: list[tuple[Index, Term]]
    header: StateHeader
    last: Index
    reader: StoredLog
    tail: list[Entry]  # the entries after the applied state
    configurations: list[tuple[Index, Configuration]]


def restore(store: Store, group: int) -> RestoredRaftState:
    """Read a Raft replica's records; raises StoreCorrupt if they are inconsistent."""
    keys = GroupKeys(group)
    base = _read_record(store, group, keys.log_base, LogBase)
    header = read_state_header(store, group)
    terms = _read_record(store, group, keys.terms, list[tuple[Index, Term]])
    reader = StoredLog(store, keys)
    last = reader.last_index()
    last = base.index if last is None else last
    if not base.index <= header.index <= last:
        raise StoreCorrupt(
            f"group {group}'s state is at entry {header.index}, "
            f"but its log spans {base.index} to {last}"
        )
    time_us = base.time_us  # the log has the time even if an older release left 0 in the header
    if header.index > base.index:
        time_us = reader.read(header.index, header.index, 1)[0].time_us
    tail: list[Entry] = []
    while header.index + len(tail) < last:
        tail += reader.read(header.index + len(tail) + 1, last, 1 << 20)
    configurations = [(header.configuration_index, header.configuration)]
    configurations += [
        (entry.index, msgspec.msgpack.decode(entry.data, type=Configuration))
        for entry in tail
        if entry.kind == EntryKind.CONFIGURATION
    ]
    return RestoredRaftState(
        read_identity(store, group),
        _read_record(store, group, keys.hard_state, HardState),
        base,
        [start for start in terms if start[0] <= last],
        msgspec.structs.replace(header, time_us=time_us),
        last,
        reader,
        tail,
        configurations,
    )


class RestoredPaxosState(NamedTuple):
    """A MultiPaxos replica's records."""

    identity: ReplicaIdentity
    hard_state: HardState
    base: LogBase
    header: StateHeader
    reader: StoredSlots
    accepted: list[Proposal]  # above the applied state


def restore_slots(store: Store, group: int) -> RestoredPaxosState:
    """Read a MultiPaxos replica's records; raises StoreCorrupt if they are inconsistent."""
    keys = GroupKeys(group)
    base = _read_record(store, group, keys.log_base, LogBase)
    header = read_state_header(store, group)
    reader = StoredSlots(store, keys)
    if base.index > header.index:
        raise StoreCorrupt(
            f"group {group}'s state is at entry {header.index}, but its log begins after entry "
            f"{base.index}"
        )
    if not header.time_us:
        # Releases up to 0.10.0 could lose it. An entry of another term may be void, and later.
        time_us = max(base.time_us, reader.last_time_us(header.index, header.term))
        header = msgspec.structs.replace(header, time_us=time_us)
    return RestoredPaxosState(
        read_identity(store, group),
        _read_record(store, group, keys.hard_state, HardState),
        base,
        header,
        reader,
        reader.accepted_after(header.index),
    )


def read_identity(store: Store, group: int) -> ReplicaIdentity:
    """The replica that owns the store; raises StoreCorrupt if the record is missing."""
    return _read_record(store, group, GroupKeys(group).identity, ReplicaIdentity)


def read_state_header(store: Store, group: int) -> StateHeader:
    """The header of the applied state; raises StoreCorrupt if it is missing."""
    return _read_record(store, group, GroupKeys(group).state, StateHeader)


def _read_record[T](store: Store, group: int, key: bytes, type: type[T]) -> T:
    """A record in META; raises StoreCorrupt unless it exists and is intact."""
    value = store.get(Space.META, key)
    if value is None:
        raise StoreCorrupt(f"the store lacks record {key!r} of group {group}")
    try:
        return msgspec.msgpack.decode(value, type=type)
    except msgspec.MsgspecError as error:
        raise StoreCorrupt(f"record {key!r} is damaged: {error}") from error
