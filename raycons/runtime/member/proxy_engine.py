"""The engine of a proxy leader, which stores nothing but its identity and configuration.

It has the interface of the other engines, so the same shell and the same simulator run it.
"""

from collections.abc import Collection
from typing import Any

import msgspec

from raycons.consensus.configuration import Configuration
from raycons.consensus.paxos.multipaxos.ballots import owner_of
from raycons.consensus.paxos.multipaxos.messages import Accepted, Heartbeat, Relay
from raycons.consensus.paxos.multipaxos.proxy import ProxyLeader
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.contract import Addresses, WithoutLog
from raycons.runtime.member.monitoring.report import ballot_field
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import GetStatus, LeaderHint, StatusReply
from raycons.runtime.member.serving.separate_roles import Redirector
from raycons.runtime.member.storage.layout import GroupKeys, read_identity, restore_slots
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.store.contract import Batch, Space, Store
from raycons.runtime.transport.contract import ClientId

_encode = msgspec.msgpack.Encoder().encode
_HEARD = frozenset({Relay, Accepted, Heartbeat})


class ProxyEngine(WithoutLog):
    """The engine of a proxy leader; implements `member.contract.GroupEngine`."""

    def __init__(
        self, *, group: int, store: Store, ports: EnginePorts, version: int = VERSION
    ) -> None:
        """Open the proxy in `store`, which `bootstrap` created.

        Raises StoreCorrupt if the records are inconsistent.
        """
        self.identity = read_identity(store, group)
        self.messages_ignored = 0
        self._store = store
        self._ports = ports
        self._redirector = Redirector(ports)
        self._state_key = GroupKeys(group).state
        self._header = restore_slots(store, group).header
        self._writes = 0
        self._clients: set[ClientId] = set()
        self.proxy = ProxyLeader(self._header.configuration, version)

    # --- events -----------------------------------------------------------------------------------

    def receive(self, sender: ReplicaId, message: Any, now: float) -> bool:
        """See GroupEngine: most answers of acceptors do not complete a quorum."""
        if type(message) in _HEARD:
            self.proxy.receive(sender, message, now)
        else:
            self.messages_ignored += 1
        return self.proxy.pending

    def client_connected(self, client: ClientId) -> None:
        """See GroupEngine: clients learn from other members which ones to use."""
        self._clients.add(client)
        self._ports.respond(client, LeaderHint(0, 0, ()))

    def client_disconnected(self, client: ClientId, died: bool = False) -> None:
        self._clients.discard(client)

    def handle_client(self, client: ClientId, message: Any, now: float) -> bool:
        """See GroupEngine: it only answers requests for its status."""
        if type(message) is GetStatus:
            self._ports.respond(client, StatusReply(message.request, _encode(self.status(now))))
        elif hasattr(message, "request"):
            self._redirector.refuse(client, message.request, self.configuration)
        else:
            self.messages_ignored += 1
        return True

    def update_addresses(self, addresses: Addresses) -> None:
        pass

    def connection_lost(self, peer: ReplicaId, now: float) -> None:
        """See GroupEngine: the leader repeats lost messages."""

    def durable(self, number: int, now: float) -> bool:
        """See GroupEngine: nothing waits for the disk."""
        return self.proxy.pending

    def tick(self, now: float) -> None:
        pass

    def next_deadline(self) -> float:
        return self.proxy.next_deadline()

    @property
    def is_leader(self) -> bool:
        return False

    @property
    def configuration(self) -> Configuration:
        """See GroupEngine: the newest one received from a leader."""
        return self.proxy.era.configuration

    @property
    def needed_peers(self) -> Collection[ReplicaId]:
        """See GroupEngine: a replaced leader still proposes the first slot without it."""
        return (owner_of(self.proxy.ballot),)

    def end_of_turn(self, now: float) -> None:
        for send in self.proxy.drain(now):
            self._ports.send(send.to, send.message)
        if self.configuration is not self._header.configuration:
            self._save_configuration()

    def _save_configuration(self) -> None:
        """Store the configuration, which the proxy needs after a restart to accept its peers."""
        era = self.proxy.era
        self._header = msgspec.structs.replace(
            self._header, configuration_index=era.slot, configuration=era.configuration
        )
        batch = Batch()
        batch.put(Space.META, self._state_key, _encode(self._header))
        self._store.write(batch)
        self._writes += 1
        self._ports.sync(self._writes)

    def status(self, now: float) -> dict[str, Any]:
        proxy = self.proxy
        return {
            "id": self.identity.id,
            "role": "proxy",
            "term": proxy.ballot,
            "ballot": ballot_field(proxy.ballot),
            "leader": owner_of(proxy.ballot),
            "unsettled": len(proxy.proposed),
            "configuration_index": proxy.era.slot,
            "configuration": msgspec.to_builtins(self.configuration),
            "clients": len(self._clients),
            "messages_ignored": self.messages_ignored,
        }
