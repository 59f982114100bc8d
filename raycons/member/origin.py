"""Reads the protocol and the members of a cluster from a store, without serving it.

It is needed only if the files with the cluster's settings, one beside each store, are all lost.
"""

from __future__ import annotations

import msgspec

from raycons.consensus.configuration import Configuration
from raycons.member.caspaxos.ledger import Ledger
from raycons.member.protocol import GROUP
from raycons.member.storage.layout import Keys, header_of, identity_of
from raycons.store.contract import Space, Store


class Origin(msgspec.Struct, frozen=True):
    """The protocol and the members of a cluster, according to one store."""

    protocol: str
    age: int  # increases with each configuration
    configuration: Configuration  # without peers if the replica has not learned it yet


def origin_of(store: Store) -> Origin | None:
    """The origin of a store; None if its replica never started. Raises StoreCorrupt."""
    if store.get(Space.META, Keys(GROUP).identity) is None:
        return None
    protocol = identity_of(store, GROUP).protocol
    if protocol == "caspaxos":
        known = Ledger(store, GROUP).known
        return Origin(protocol, known.epoch, known.configuration)
    header = header_of(store, GROUP)
    return Origin(protocol, header.configuration_index, header.configuration)
