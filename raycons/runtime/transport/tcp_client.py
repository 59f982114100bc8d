"""A client over TCP: one connection to every known member."""

import os
import ssl
import weakref
from collections.abc import Mapping
from functools import partial
from random import Random
from typing import Any

from raycons.runtime.transport.blocking_connection import BlockingConnection, dial
from raycons.runtime.transport.connection import Connection, close_all
from raycons.runtime.transport.contract import Address, ClientHandler, Codec, Greeting, PeerId
from raycons.runtime.transport.dialer import Dialer
from raycons.runtime.transport.frame_receiver import Deliver, TransportContext
from raycons.runtime.transport.handshake import Handshake, RejectionReason
from raycons.runtime.transport.network_filter import NetworkFilter
from raycons.runtime.transport.reconnect_queue import reconnect_queue
from raycons.runtime.transport.settings import TransportSettings

_transports: weakref.WeakSet[TcpClientTransport] = weakref.WeakSet()


def _leave_connections_to_parent() -> None:
    """Release the inherited sockets: a dead parent would seem alive while a child has them."""
    for transport in _transports:
        transport.detach_after_fork()


os.register_at_fork(after_in_child=_leave_connections_to_parent)


class TcpClientTransport:
    """Implements `ClientTransport`; create it on the loop that will run it."""

    def __init__(
        self,
        greeting: Greeting,
        secret: bytes,
        handler: ClientHandler,
        codec: Codec,
        *,
        random: Random,
        group: int = 0,
        gate: NetworkFilter | None = None,
        settings: TransportSettings | None = None,
        client_context: ssl.SSLContext | None = None,
    ) -> None:
        """`greeting` names the cluster, with id 0; `group` is the group that messages are for."""
        self._common = common = TransportContext(greeting, codec, random, gate, settings)
        self.gate, self.counters, self.flush = common.gate, common.counters, common.turn.flush
        self._greeting = greeting
        self._secret = secret
        self._handler = handler
        self._encode = codec.encode
        self._group = group
        self._context = client_context
        self._dialers: dict[PeerId, Dialer] = {}
        self._pipes: dict[PeerId, Connection] = {}
        self._connections: set[Connection] = set()  # all that have not ended
        self._reasons: dict[PeerId, str] = {}  # of the members that were reported as lost
        self._closed = False
        _transports.add(self)

    # --- ClientTransport --------------------------------------------------------------------------

    def send(self, member: PeerId, message: Any) -> None:
        connection = self._pipes.get(member)
        if connection is None:
            self.counters["dropped_unreachable"] += 1
            return
        if self.gate.closed and self.gate.drops_to(member):
            self.counters["dropped_gate"] += 1
            return
        kind, body = self._encode(message)
        connection.send(kind, self._group, body)

    def update_addresses(self, addresses: Mapping[PeerId, Address]) -> None:
        for id in self._dialers.keys() - addresses.keys():
            self._dialers.pop(id).stop()
            connection = self._pipes.pop(id, None)
            if connection is not None:
                connection.close()
            self._reasons.pop(id, None)
        for id, address in addresses.items():
            if id not in self._dialers:
                self._dialers[id] = self._dialer(id, address)
            elif self._dialers[id].address != address:
                self._dialers[id].address = address
                self._dialers[id].retry_now()

    async def close(self) -> None:
        """Close all connections; the handler is not called after this."""
        self._closed = True
        for dialer in self._dialers.values():
            dialer.stop()
        self._dialers.clear()
        self._pipes.clear()
        await close_all(self._connections, self._common.settings.connect_timeout_s)

    def why_unreachable(self, member: PeerId) -> str | None:
        return self._reasons.get(member)

    async def dial_blocking(self, member: PeerId, timeout_s: float) -> BlockingConnection | None:
        """See `BlockingDialer`; TLS needs the loop."""
        if member not in self._pipes or self._context is not None or self.gate.closed:
            return None
        address = self._dialers[member].address
        return await dial(address, self._handshake(member), self._common, self._group, timeout_s)

    def detach_after_fork(self) -> None:
        """In a forked child: leave the connections to the parent."""
        for connection in self._connections:
            connection.detach_after_fork()

    # --- connections ------------------------------------------------------------------------------

    def _dialer(self, id: PeerId, address: Address) -> Dialer:
        settings = self._common.settings
        return Dialer(
            address,
            partial(self._dial, id),
            self._common,
            self._context,
            failed=partial(self._unreachable, id),
            may_dial=lambda: not (self.gate.closed and self.gate.separates(id)),
            refused_backoff_s=settings.refused_backoff_s,
            queue_for=partial(reconnect_queue, settings=settings, random=self._common.random),
        )

    def _dial(self, id: PeerId) -> Connection:
        return Connection(self, self._common, self._handshake(id), dialed=id)

    def _handshake(self, id: PeerId) -> Handshake:
        return Handshake.dialing(self._greeting, self._secret, partial(self._verify_peer, id))

    def _verify_peer(self, id: PeerId, greeting: Greeting) -> RejectionReason | None:
        if greeting.id != id:
            return RejectionReason("rejected_identity", f"dialed member {id}, found {greeting.id}")
        if greeting.cluster != self._greeting.cluster:
            reason = f"this is a client of cluster {self._greeting.cluster}"
            return RejectionReason("rejected_cluster", reason)
        return None

    def _unreachable(self, id: PeerId, reason: str) -> None:
        """Inform the handler, once until the member is connected again."""
        if self._closed or id not in self._dialers:
            return
        first = id not in self._reasons
        self._reasons[id] = reason
        if first:
            self._handler.lost(id)

    # --- ConnectionOwner --------------------------------------------------------------------------

    def made(self, connection: Connection) -> bool:
        self._connections.add(connection)
        if self._closed:
            connection.abort()
        return True

    def opened(self, connection: Connection, peer: Greeting) -> Deliver | None:
        id = peer.id
        if self._closed or id not in self._dialers:
            connection.abort()
            return None
        self._pipes[id] = connection
        self._reasons.pop(id, None)
        self._handler.connected(id)
        received = self._handler.received

        def deliver(group: int, message: Any) -> None:
            received(id, message)

        return deliver

    def ended(self, connection: Connection) -> None:
        self._connections.discard(connection)
        id = connection.dialed
        if self._pipes.get(id) is connection:
            del self._pipes[id]
        elif connection.peer is not None:  # closed by this side
            return
        self._unreachable(id, connection.reason or "the connection ended")
