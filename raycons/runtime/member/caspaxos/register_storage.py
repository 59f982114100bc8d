"""The records of a member of a CASPaxos cluster in its store.

    META     group + "identity"        the replica that owns the store; written once
             group + "configuration"   the newest one known to be chosen, with its epoch
             group + "proposer"        its age, and a round below all its future ballots
             group + "acceptor"        the ages of proposers, and the stamp of erased registers
    CURRENT  group + key               registers
    HISTORY  group + key               an index of the tombstones, which wait for collection

All changes of a turn are written in one batch at its end, so one sync covers all keys.
"""

from collections.abc import Iterator

import msgspec

from raycons.consensus.configuration import Configuration
from raycons.consensus.paxos.caspaxos.acceptor import AcceptorState, Register
from raycons.consensus.paxos.caspaxos.messages import Epoch, Key
from raycons.consensus.paxos.caspaxos.rounds import ProposerState
from raycons.consensus.quorum import ReplicaId
from raycons.errors import StoreCorrupt
from raycons.runtime.member.storage.layout import GroupKeys, ReplicaIdentity
from raycons.runtime.store.contract import Batch, Space, Store, StoreView, prefix_end

CACHED_REGISTERS = 4096
MAX_CACHED_BYTES = 64 * 1024  # of one value
CACHE_BYTES = 32 * 1024 * 1024  # of all values

_encode = msgspec.msgpack.Encoder().encode
_decode_register = msgspec.msgpack.Decoder(Register).decode


class KnownConfiguration(msgspec.Struct, frozen=True, array_like=True):
    """A chosen configuration; epoch 0: unknown."""

    epoch: Epoch
    configuration: Configuration
    order: int = 0  # the request that made it, because another one may have asked for the same


def bootstrap(
    store: Store, group: int, id: ReplicaId, nonce: int, configuration: Configuration
) -> None:
    """Write a new replica's first records, without a sync.

    `configuration` lists the founders of a new group; it is empty for a replica that joins.

    Raises StoreCorrupt if `store` already has records of the group.
    """
    keys = GroupKeys(group)
    if store.get(Space.META, keys.identity) is not None:
        raise StoreCorrupt(f"the store already holds a replica of group {group}")
    epoch = 1 if configuration.peers else 0
    batch = Batch()
    batch.put(Space.META, keys.identity, _encode(ReplicaIdentity(id, nonce, "caspaxos")))
    known = KnownConfiguration(epoch, configuration)
    batch.put(Space.META, _configuration_key(keys), _encode(known))
    store.write(batch)


class RegisterStorage:
    """The records of one member; implements `Registers`.

    Raises StoreCorrupt if required records are missing or cannot be decoded.
    """

    def __init__(self, store: Store, group: int) -> None:
        keys = GroupKeys(group)
        self._store = store
        self._prefix = keys.log
        self._configuration_key = _configuration_key(keys)
        self._proposer_key = keys.log + b"proposer"
        self._acceptor_key = keys.log + b"acceptor"
        self.identity = self._must_read(keys.identity, ReplicaIdentity)
        self.known = self._must_read(self._configuration_key, KnownConfiguration)
        self.proposer = self._read(self._proposer_key, ProposerState) or ProposerState()
        self.acceptor = self._read(self._acceptor_key, AcceptorState) or AcceptorState()
        self._changed: dict[Key, Register | None] = {}  # None: erased
        self._cached: dict[Key, Register] = {}
        self._cached_bytes = 0
        self._large: dict[Key, int] = {}  # the sizes of values that are too large for the cache
        self._batch = Batch()  # the changes of other records
        self._to_copy: StoreView | None = None  # open from the first listing to the epoch's end
        self.traffic_bytes = 0  # of all registers that were loaded or changed

    def _read[T](self, key: bytes, kind: type[T]) -> T | None:
        raw = self._store.get(Space.META, key)
        try:
            return None if raw is None else msgspec.msgpack.decode(raw, type=kind)
        except msgspec.MsgspecError as error:
            raise StoreCorrupt(f"record {key!r} cannot be read: {error}") from error

    def _must_read[T](self, key: bytes, kind: type[T]) -> T:
        record = self._read(key, kind)
        if record is None:
            raise StoreCorrupt(f"the store lacks its record {key!r}")
        return record

    # --- registers --------------------------------------------------------------------------------

    def get(self, key: Key) -> Register | None:
        if key in self._changed:
            return self._changed[key]
        cached = self._cached.get(key)
        if cached is not None:
            return cached
        raw = self._store.get(Space.CURRENT, self._prefix + key)
        if raw is None:
            return None
        self.traffic_bytes += len(raw)
        try:
            register = _decode_register(raw)
        except msgspec.MsgspecError as error:
            raise StoreCorrupt(f"the register of key {key!r} cannot be read: {error}") from error
        self._cache(key, register)
        return register

    def known_size(self, key: Key) -> int | None:
        """The size of a register's value as last written; None if only the store can tell."""
        return len(self._cached[key].value) if key in self._cached else self._large.get(key)

    def is_tombstone(self, key: Key) -> bool:
        """Whether the register is a tombstone; this loads no value."""
        if key in self._changed or key in self._cached:
            register = self.get(key)
            return register is not None and register.deleted
        return self._store.get(Space.HISTORY, self._prefix + key) is not None

    def put(self, key: Key, register: Register) -> None:
        self._changed[key] = register
        self.traffic_bytes += len(register.value)

    def erase(self, key: Key) -> None:
        self._changed[key] = None

    def keys(self, after: Key) -> Iterator[Key]:
        """The keys after `after`, in order; call it between turns, when all are in the store."""
        return self._scan(self._store, Space.CURRENT, after)

    def keys_to_copy(self, after: Key) -> Iterator[Key]:
        """See Registers; call it between turns."""
        if self._to_copy is None:
            self._to_copy = self._store.view()
        return self._scan(self._to_copy, Space.CURRENT, after)

    def tombstones(self, behind: Key) -> Iterator[Key]:
        """The keys of tombstones after key `behind`, in order; call it between turns."""
        return self._scan(self._store, Space.HISTORY, behind)

    def tombstones_downwards(self, first: Key, before: Key | None) -> Iterator[Key]:
        """As `tombstones`, from below `before` (None: from the last one) down to `first`."""
        assert not self._changed
        end = prefix_end(self._prefix) if before is None else self._prefix + before
        for key, _ in self._store.scan(Space.HISTORY, self._prefix + first, end, reverse=True):
            yield key[len(self._prefix) :]

    def _scan(self, source: Store | StoreView, space: Space, behind: Key) -> Iterator[Key]:
        assert not self._changed
        start = self._prefix + behind + b"\x00"
        for key, _ in source.scan(space, start, prefix_end(self._prefix)):
            yield key[len(self._prefix) :]

    # --- other records ----------------------------------------------------------------------------

    def save_proposer(self, state: ProposerState) -> None:
        self.proposer = state
        self._batch.put(Space.META, self._proposer_key, _encode(state))

    def save_acceptor(self, state: AcceptorState) -> None:
        self.acceptor = state
        self._batch.put(Space.META, self._acceptor_key, _encode(state))

    def save_configuration(self, known: KnownConfiguration) -> None:
        if self._to_copy is not None:
            self._to_copy.close()
            self._to_copy = None
        self.known = known
        self._batch.put(Space.META, self._configuration_key, _encode(known))

    def write(self) -> bool:
        """Write all changes since the last call in one batch; False if there are none."""
        batch, changed = self._batch, self._changed
        if not changed and not batch.operations:
            return False
        self._batch, self._changed = Batch(), {}
        current = Space.CURRENT  # looking up an enum's member is slow
        for key, register in changed.items():
            name = self._prefix + key
            if register is None:
                batch.delete(current, name)
                batch.delete(Space.HISTORY, name)
                self._evict(key)
                continue
            batch.put(current, name, _encode(register))
            before = self._cached.get(key)
            if register.deleted:
                batch.put(Space.HISTORY, name, b"")
            elif before is None or before.deleted:
                batch.delete(Space.HISTORY, name)
            self._cache(key, register)
        self._store.write(batch)
        return True

    def _cache(self, key: Key, register: Register) -> None:
        self._evict(key)
        size_bytes = len(register.value)
        if size_bytes <= MAX_CACHED_BYTES:
            self._cached[key] = register
            self._cached_bytes += size_bytes
            while len(self._cached) > CACHED_REGISTERS or self._cached_bytes > CACHE_BYTES:
                self._evict(next(iter(self._cached)))
        else:
            self._large[key] = size_bytes

    def _evict(self, key: Key) -> None:
        if key in self._cached:
            self._cached_bytes -= len(self._cached[key].value)
            del self._cached[key]
        elif key in self._large:
            del self._large[key]


def _configuration_key(keys: GroupKeys) -> bytes:
    return keys.log + b"configuration"
