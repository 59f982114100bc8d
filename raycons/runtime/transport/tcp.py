"""Members over TCP: each dials every known peer, and accepts peers and clients.

                 dialed by 1, 1 sends here
    member 1  ------------------------------>  member 2
              <------------------------------
                 dialed by 2, 2 sends here

With two connections neither side has to wait until the other finds it. One of them is enough while
the other is being made. When a restarted peer dials in, this side dials as well, without waiting
for its pause to end.
"""

import asyncio
import ssl
from collections.abc import Iterable, Mapping
from functools import partial
from random import Random
from typing import Any

import msgspec

from raycons.runtime.system import LINUX
from raycons.runtime.transport import files
from raycons.runtime.transport.clients import next_client_id, too_many_clients_message
from raycons.runtime.transport.connection import Connection, close_all
from raycons.runtime.transport.contract import (
    Address,
    ClientId,
    ClientWatcher,
    Codec,
    Greeting,
    MemberHandler,
    PeerId,
)
from raycons.runtime.transport.dialer import Dialer
from raycons.runtime.transport.frame_receiver import Deliver, TransportContext
from raycons.runtime.transport.handshake import Handshake, HandshakeRejected, RejectionReason
from raycons.runtime.transport.links import PeerLink
from raycons.runtime.transport.liveness import LivenessSocket, LivenessWatch
from raycons.runtime.transport.local import listen_locally
from raycons.runtime.transport.network_filter import CLIENTS, NetworkFilter
from raycons.runtime.transport.ports import BACKLOG, listen_on_first_free, wildcard_host
from raycons.runtime.transport.remote_liveness import RemoteLivenessWatch
from raycons.runtime.transport.settings import TransportSettings


class TcpMemberTransport:
    """Implements `MemberTransport`; made by `create`, on the loop that will run it."""

    def __init__(
        self,
        greeting: Greeting,
        secret: bytes,
        handler: MemberHandler,
        common: TransportContext,
        client_context: ssl.SSLContext | None,
    ) -> None:
        self.address = Address("", 0)
        self.common = common  # public for `ActorClients`, which may run beside this transport
        self.gate, self.counters, self.flush = common.gate, common.counters, common.turn.flush
        self._greeting = greeting
        self._secret = secret
        self._handler = handler
        self._encode = common.codec.encode
        self._settings = common.settings
        self._client_context = client_context
        self._server: asyncio.Server | None = None
        self._local_server: asyncio.Server | None = None
        self._liveness_socket: LivenessSocket | None = None
        self._known: dict[PeerId, Address] = {}
        self._links: dict[PeerId, PeerLink] = {}
        self._dialers: dict[PeerId, Dialer] = {}
        self._connections: set[Connection] = set()  # all that have not ended
        self._strangers: set[Connection] = set()  # accepted, without a completed greeting
        self._clients: dict[ClientId, Connection] = {}
        self._client_ids: dict[Connection, ClientId] = {}
        self._closed = False

    @classmethod
    async def create(
        cls,
        greeting: Greeting,
        secret: bytes,
        handler: MemberHandler,
        codec: Codec,
        *,
        random: Random,
        advertised_host: str,
        host: str | None = None,
        ports: Iterable[int] = (0,),
        gate: NetworkFilter | None = None,
        settings: TransportSettings | None = None,
        server_context: ssl.SSLContext | None = None,
        client_context: ssl.SSLContext | None = None,
    ) -> TcpMemberTransport:
        """Listen on the first free port of `ports` (0: any), to be reached at `advertised_host`.

        `host` is the interface to listen on; None: all, in the family of `advertised_host`. The
        address in `greeting` is filled in. `random` provides the jitter between attempts to
        connect. Raises TransportError if no port is free.
        """
        common = TransportContext(greeting, codec, random, gate, settings, handler.turn_over)
        transport = cls(greeting, secret, handler, common, client_context)
        listened = host if host is not None else wildcard_host(advertised_host)
        await transport._listen(listened, advertised_host, tuple(ports), server_context)
        return transport

    # --- MemberTransport --------------------------------------------------------------------------

    def send(self, to: PeerId, group: int, message: Any) -> None:
        link = self._links.get(to)
        if link is None or link.pipe is None:
            self.counters["dropped_unreachable"] += 1
            return
        if self.gate.closed and self.gate.drops_to(to):
            self.counters["dropped_gate"] += 1
            return
        kind, body = self._encode(message)
        link.pipe.send(kind, group, body)

    def respond(self, client: ClientId, group: int, message: Any) -> None:
        connection = self._clients.get(client)
        if connection is None:
            self.counters["dropped_unreachable"] += 1
            return
        if self.gate.closed and self.gate.drops_to(CLIENTS):
            self.counters["dropped_gate"] += 1
            return
        kind, body = self._encode(message)
        connection.send(kind, group, body)

    def buffered_bytes(self, client: ClientId) -> int:
        connection = self._clients.get(client)
        return 0 if connection is None else connection.buffered_bytes

    def is_connected(self, client: ClientId) -> bool:
        """See `MemberTransport`: TCP closes the connection after `dead_host_s` of silence."""
        return client in self._clients and not (self.gate.closed and self.gate.separates(CLIENTS))

    def update_addresses(self, addresses: Mapping[PeerId, Address]) -> None:
        """Keep connections to these peers, at these addresses.

        Peers that are missing now are disconnected. A peer that dialed in and was never listed
        keeps its connection, because it may be joining. A new address of a connected peer is used
        when that connection ends: its greeting has proved that the old one was right.
        """
        known = {id: at for id, at in addresses.items() if id != self._greeting.id}
        for id in self._known.keys() - known.keys():
            self._dialers.pop(id).stop()
            link = self._links.pop(id, None)
            for connection in link.clear() if link is not None else ():
                connection.close()
        for id, address in known.items():
            if id not in self._dialers:
                self._dialers[id] = self._dialer(id, address)
            elif self._known[id] != address:
                self._dialers[id].address = address
                self._dialers[id].retry_now()
        self._known = known

    async def close(self) -> None:
        """Close all connections and stop listening; the handler is not called after this."""
        self._closed = True
        for server in (self._server, self._local_server):
            if server is not None:
                server.close()
        for dialer in self._dialers.values():
            dialer.stop()
        self._dialers.clear()
        self._known = {}
        for link in self._links.values():
            link.stop_watching()
        await close_all(self._connections, self._settings.connect_timeout_s)
        if self._liveness_socket is not None:
            self._liveness_socket.close()

    # --- connections ------------------------------------------------------------------------------

    async def _listen(
        self,
        host: str,
        advertised_host: str,
        ports: tuple[int, ...],
        context: ssl.SSLContext | None,
    ) -> None:
        loop = asyncio.get_running_loop()
        tls_deadline_s = self._settings.handshake_deadline_s if context is not None else None
        # The loop accepts all waiting connections before it greets, or refuses, the first of them.
        backlog = min(BACKLOG, files.free_descriptors() // 16)
        self._server = await loop.create_server(
            self._accept,
            sock=listen_on_first_free(host, ports),
            ssl=context,
            ssl_handshake_timeout=tls_deadline_s,
            backlog=backlog,
            start_serving=False,  # no greeting before it contains the port
        )
        self.address = Address(advertised_host, self._server.sockets[0].getsockname()[1])
        self._greeting = msgspec.structs.replace(
            self._greeting, address=tuple(self.address), accepts_watches=LINUX
        )
        # peers look for it right after the greeting
        self._liveness_socket = LivenessSocket(self._greeting.opening)
        await self._server.start_serving()
        local = listen_locally(self.address, backlog) if context is None else None
        if local is not None:
            self._local_server = await loop.create_unix_server(
                self._accept, sock=local, backlog=backlog
            )

    def _accept(self) -> Connection:
        handshake = Handshake.accepting(self._greeting, self._secret, self._verify_peer)
        return Connection(self, self.common, handshake)

    def _dialer(self, id: PeerId, address: Address) -> Dialer:
        return Dialer(
            address,
            partial(self._dial, id),
            self.common,
            self._client_context,
            may_dial=lambda: not (self.gate.closed and self.gate.separates(id)),
        )

    def _dial(self, id: PeerId) -> Connection:
        judge = partial(self._verify_dialed, id)
        handshake = Handshake.dialing(self._greeting, self._secret, judge)
        return Connection(self, self.common, handshake, dialed=id)

    def _verify_dialed(self, id: PeerId, greeting: Greeting) -> RejectionReason | None:
        if greeting.id != id:
            return RejectionReason("rejected_identity", f"dialed member {id}, found {greeting.id}")
        return self._verify_peer(greeting)

    def _verify_peer(self, greeting: Greeting) -> RejectionReason | None:
        """Why an authenticated greeting is refused; None: it is accepted."""
        if self.gate.closed and self.gate.separates(greeting.id):
            raise HandshakeRejected("dropped_gate", "cut off by fault injection")
        if greeting.cluster != self._greeting.cluster:
            reason = f"this is cluster {self._greeting.cluster}, not {greeting.cluster}"
            return RejectionReason("rejected_cluster", reason)
        if greeting.id == self._greeting.id:
            return RejectionReason("rejected_identity", f"this is member {greeting.id} itself")
        link = self._links.get(greeting.id)
        if link is not None and link.is_duplicate(greeting):
            reason = f"another process with identity {greeting.id} is connected, and is not older"
            return RejectionReason("rejected_identity", reason)
        if greeting.id == CLIENTS and files.free_descriptors() < files.reserved_descriptors():
            return RejectionReason("rejected_crowd", too_many_clients_message(len(self._clients)))
        reason_of_member = self._handler.admit(greeting)
        if reason_of_member is not None:
            return RejectionReason("rejected_admission", reason_of_member)
        return None

    # --- ConnectionOwner --------------------------------------------------------------------------

    def made(self, connection: Connection) -> bool:
        self._connections.add(connection)
        if self._closed:
            connection.abort()
        if connection.dialed:
            return True
        crowd = len(self._strangers) >= self._settings.max_strangers
        if crowd or files.free_descriptors() < files.reserved_descriptors() * 3 // 4:
            return False
        self._strangers.add(connection)
        return True

    def opened(self, connection: Connection, peer: Greeting) -> Deliver | None:
        self._strangers.discard(connection)
        if self._closed or (connection.dialed and connection.dialed not in self._dialers):
            connection.abort()
            return None
        if peer.id and peer.is_watch:
            connection.hand_to_thread()
            return None
        return self._open_peer(connection, peer) if peer.id else self._open_client(connection)

    def ended(self, connection: Connection) -> None:
        self._strangers.discard(connection)
        self._connections.discard(connection)
        client = self._client_ids.pop(connection, None)
        if client is not None:
            del self._clients[client]
            if not self._closed:
                self._handler.client_disconnected(client, connection.peer_died)
            return
        link = self._links.get(connection.peer_id)
        if link is None or not link.detach(connection) or link.pipe is not None:
            return
        if connection.peer_id not in self._known:
            del self._links[connection.peer_id]
        if not connection.ended_by_us and not self._closed:
            self._handler.lost(connection.peer_id)

    def _watch(self, peer: Greeting) -> LivenessWatch | RemoteLivenessWatch:
        died = partial(self._died, peer.id)
        local = LivenessWatch(peer.opening, died)
        if local.is_in_reach or not peer.accepts_watches:
            return local
        return RemoteLivenessWatch(
            self._greeting, peer, died, self._secret, self.common, self._client_context
        )

    def _died(self, peer: PeerId) -> None:
        """The process of `peer` has ended, though its connections are still open."""
        for connection in self._links[peer].clear():
            connection.abort()
        if peer not in self._known:
            del self._links[peer]
        if not self._closed:
            self._handler.lost(peer)

    def _open_client(self, connection: Connection) -> Deliver:
        client = next_client_id()
        self._clients[client] = connection
        self._client_ids[connection] = client
        if isinstance(self._handler, ClientWatcher):
            self._handler.client_connected(client)
        return partial(self._handler.client_received, client)

    def _open_peer(self, connection: Connection, peer: Greeting) -> Deliver | None:
        link = self._links.setdefault(peer.id, PeerLink())
        if link.is_duplicate(peer):  # the other holder connected during this one's greeting
            connection.reject("rejected_identity", "another process with this identity came first")
            return None
        if link.replaces(peer):
            # The new incarnation proves that the old one is over, before its sockets show it.
            for former in link.clear():
                former.abort()
            self._handler.lost(peer.id)
        was_connected = link.pipe is not None
        replaced = link.attach(connection)
        if replaced is not None:
            replaced.close()
        dialer = self._dialers.get(peer.id)
        if dialer is not None:
            if peer.address is not None:
                dialer.address = Address(*peer.address)
            if not connection.dialed:
                dialer.retry_now()
        if not was_connected:
            link.liveness_watch = self._watch(peer)
            self._handler.connected(peer.id, peer)
        return partial(self._handler.received, peer.id)
