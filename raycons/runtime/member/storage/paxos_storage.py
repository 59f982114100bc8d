"""MultiPaxos's records in the store: accepted proposals by slot, in any order, and the promise."""

import msgspec

from raycons.config import MemberSettings
from raycons.consensus.contract import ENTRY_OVERHEAD_BYTES, EntryId, PersistAccepted
from raycons.consensus.paxos.multipaxos.interpreter import without_void
from raycons.consensus.paxos.multipaxos.slots import Slots
from raycons.consensus.paxos.multipaxos.state import Start
from raycons.consensus.quorum import Index
from raycons.runtime.member.storage.layout import LogBase, put_proposals, restore_slots
from raycons.runtime.member.storage.replica_storage import ReplicaStorage
from raycons.runtime.store.contract import Batch, Space, Store

_encode = msgspec.msgpack.Encoder().encode


class MultiPaxosStorage(ReplicaStorage):
    """The records of a MultiPaxos replica in the store."""

    log: Slots

    def __init__(self, store: Store, group: int, settings: MemberSettings) -> None:
        """Read the replica's records; raises StoreCorrupt if they are inconsistent."""
        found = restore_slots(store, group)
        above_bytes = sum(len(one.entry.data) + ENTRY_OVERHEAD_BYTES for one in found.accepted)
        header = found.header
        upcoming = without_void(header.configuration_index, header.configuration, header.upcoming)
        header = msgspec.structs.replace(header, upcoming=upcoming)
        super().__init__(store, group, settings, found.identity, header, above_bytes)
        base = EntryId(found.base.index, found.base.term)
        if not found.identity.duty.logs:
            base = EntryId(header.index, header.term)
        self.log = Slots(found.reader, base, header.index, found.accepted)
        self.start = Start(
            found.hard_state,
            self.log,
            list(self._configurations),
            header.time_us,
            found.identity.duty,
            header.term,
        )

    def persist(self, effect: PersistAccepted) -> None:
        """Write an effect of the replica, without a sync."""
        batch = Batch()
        if effect.accepted:
            self._size.bytes += put_proposals(batch, self._keys, effect.accepted)
        if effect.hard_state is not None:
            batch.put(Space.META, self._keys.hard_state, _encode(effect.hard_state))
        self._write(batch, effect.number)

    def _begin_log_after(self, through: Index, batch: Batch) -> None:
        base = self.log.compact(through)
        record = LogBase(base.index, base.term, 0)  # the state's header has the time
        batch.put(Space.META, self._keys.log_base, _encode(record))

    def _replace_log(self, last: Index, batch: Batch) -> None:
        batch.delete_range(Space.LOG, self._keys.log, self._keys.entry(last + 1))
