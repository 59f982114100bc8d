"""A member's records of its peers: the incarnations of their stores, and their addresses.

Each opening of a store increments its incarnation and gets a random `opening` number. A peer has a
copy of a known store, such as a restored disk image, if its incarnation is lower than the highest
seen, or equal with a different `opening`. The same holds for a higher incarnation whose history
lacks the `opening` that was seen. The member refuses copies, because they could vote twice or
forget acknowledged entries.

The member writes the record before it handles any message of the peer, through the same write-ahead
log as votes and acknowledgements. A leader can count the peer's acknowledgements before its own
next sync, so the caller must sync the record at once.

Known limits: a copy is not detected if it was opened more often between two connections than a
greeting can list, or if the member has not seen the store since it was copied.
"""

from collections.abc import Mapping

import msgspec

from raycons.runtime.store.contract import Batch, Space, Store, prefix_end
from raycons.runtime.transport.contract import Address, Greeting, PeerId

# The keys of groups begin with their number; no group has this one.
PREFIX = b"\xfe\xff\xff\xffpeer/"


class PeerRecord(msgspec.Struct, frozen=True, array_like=True):
    """The record of one peer."""

    nonce: int
    incarnation: int
    opening: int
    address: tuple[str, int] | None


class PeerTable:
    """The known peers of this member, in its store."""

    def __init__(self, store: Store) -> None:
        """Read the records in `store`."""
        self._store = store
        self._records: dict[PeerId, PeerRecord] = {}
        for key, value in store.scan(Space.META, PREFIX, prefix_end(PREFIX)):
            id = int.from_bytes(key[len(PREFIX) :], "big")
            self._records[id] = msgspec.msgpack.decode(value, type=PeerRecord)

    def rejection_reason(self, greeting: Greeting) -> str | None:
        """The reason to refuse a peer with a copy of a known store; None if it is no copy."""
        known = self._records.get(greeting.id)
        if known is None or known.nonce != greeting.nonce:
            return None
        if greeting.incarnation < known.incarnation:
            return (
                f"replica {greeting.id} shows incarnation {greeting.incarnation} of its store, "
                f"but incarnation {known.incarnation} was seen before: an old copy of the store "
                "(a restored disk image?) must not serve"
            )
        if greeting.incarnation == known.incarnation and greeting.opening != known.opening:
            return (
                f"two processes hold incarnation {greeting.incarnation} of replica "
                f"{greeting.id}'s store: the first one seen is kept, this one is a copy"
            )
        openings_between = greeting.incarnation - known.incarnation - 1
        if 0 <= openings_between < len(greeting.earlier):
            if greeting.earlier[openings_between] != known.opening:
                return (
                    f"replica {greeting.id} was seen at incarnation {known.incarnation} of its "
                    "store, but not by this copy of it (a restored disk image?), which must not "
                    "serve"
                )
        return None

    def record_peer(self, greeting: Greeting) -> bool:
        """Record an accepted peer's incarnation and address; returns whether anything is new.

        The caller should then request a sync, but need not wait for it.
        """
        known = self._records.get(greeting.id)
        address = None if known is None else known.address
        if greeting.address is not None:
            address = greeting.address[0], greeting.address[1]
        record = PeerRecord(greeting.nonce, greeting.incarnation, greeting.opening, address)
        if record == known:
            return False
        self._save(greeting.id, record)
        return True

    def record_addresses(self, addresses: Mapping[PeerId, Address]) -> bool:
        """Record addresses from another source; returns whether anything is new."""
        news = False
        for id, address in addresses.items():
            known = self._records.get(id) or PeerRecord(0, 0, 0, None)
            if known.address != (address.host, address.port):
                news = True
                self._save(id, msgspec.structs.replace(known, address=(address.host, address.port)))
        return news

    @property
    def addresses(self) -> dict[PeerId, Address]:
        """The last known address of each peer."""
        return {
            id: Address(*record.address)
            for id, record in self._records.items()
            if record.address is not None
        }

    def _save(self, id: PeerId, record: PeerRecord) -> None:
        self._records[id] = record
        batch = Batch()
        batch.put(Space.META, PREFIX + id.to_bytes(8, "big"), msgspec.msgpack.encode(record))
        self._store.write(batch)
