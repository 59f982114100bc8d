"""Reads the protocol and the members of a cluster from a store, without serving it.

It is needed only if the files with the cluster's settings, one beside each store, are all lost.
"""

import msgspec

from raycons.consensus.configuration import Configuration
from raycons.runtime.member.caspaxos.register_storage import RegisterStorage
from raycons.runtime.member.protocol import GROUP
from raycons.runtime.member.storage.layout import GroupKeys, read_identity, read_state_header
from raycons.runtime.member.storage.regions import state_prefix
from raycons.runtime.state_machines.journal import END_KEY, FIRST_KEY
from raycons.runtime.store.contract import Space, Store


class StoreOrigin(msgspec.Struct, frozen=True):
    """The protocol and the members of a cluster, according to one store."""

    protocol: str
    age: int  # increases with each configuration
    configuration: Configuration  # without peers if the replica has not learned it yet
    state_machine: bool = False  # whether the store has a user's object


def read_origin(store: Store) -> StoreOrigin | None:
    """The origin of a store; None if its replica never started. Raises StoreCorrupt."""
    if store.get(Space.META, GroupKeys(GROUP).identity) is None:
        return None
    protocol = read_identity(store, GROUP).protocol
    if protocol == "caspaxos":
        known = RegisterStorage(store, GROUP).known
        return StoreOrigin(protocol, known.epoch, known.configuration)
    header = read_state_header(store, GROUP)
    prefix = state_prefix(GROUP, header.generation)
    has_object = any(store.scan(Space.CURRENT, prefix + FIRST_KEY, prefix + END_KEY))
    return StoreOrigin(protocol, header.configuration_index, header.configuration, has_object)
