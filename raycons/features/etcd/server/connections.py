"""The shell around sessions: sockets, and the limits that all connections share."""

import asyncio
import contextlib
import logging
import ssl
from collections import OrderedDict
from typing import cast

from raycons.features.etcd.server.contract import Peer
from raycons.features.etcd.server.exchange import ExchangeOpener, HttpSession
from raycons.features.etcd.server.frames import PREFACE
from raycons.features.etcd.server.http1 import Http1
from raycons.features.etcd.server.http2 import Http2
from raycons.features.etcd.server.limits import ServerLimits
from raycons.features.etcd.server.tls import TlsChannel
from raycons.runtime.system.sockets import keep_alive

log = logging.getLogger(__name__)

# A socket that is closed with unread input sends a reset, which can destroy the last response. So
# the server ends its half, and discards input for a while.
_LINGER_S = 2.0
_LINGER_BYTES = 16 << 20
# After a read of this size, the other connections have their turn: uvloop would read 32 times.
_LARGE_READ_BYTES = 128 << 10


class Connections:
    """The connections of one server."""

    def __init__(
        self, opener: ExchangeOpener, limits: ServerLimits, tls: ssl.SSLContext | None
    ) -> None:
        self.opener = opener
        self.limits = limits
        self.tls = tls
        self.loop = asyncio.get_running_loop()
        self.open: OrderedDict[Connection, None] = OrderedDict()  # the longest silent first
        self.strangers: OrderedDict[Connection, None] = OrderedDict()  # those yet to greet
        self.held_bytes = 0
        self.accepting = True
        self.none_left = asyncio.Event()
        self._spared_bytes = 0  # of a reply that alone takes much of the limit
        self._shedding = False

    def admit(self, connection: Connection) -> bool:
        """Add a connection, at the limit in place of an idle one. False if all are busy."""
        if not self.accepting:
            return False
        if len(self.open) >= self.limits.connections:
            idle = self._eviction_candidate()
            if idle is None:
                return False
            idle.drop()
        self.open[connection] = self.strangers[connection] = None
        self.none_left.clear()
        return True

    def remove(self, connection: Connection) -> None:
        self.open.pop(connection, None)
        self.strangers.pop(connection, None)
        if not self.open:
            self.none_left.set()

    def add_memory(self, size_bytes: int) -> None:
        """Add to the memory that clients occupy, and enforce its limit."""
        self.held_bytes += size_bytes
        if self.held_bytes > self.limits.buffered_bytes + self._spared_bytes and not self._shedding:
            self._shedding = True
            try:
                self._shed()
            finally:
                self._shedding = False

    def check_timeouts(self, now: float) -> None:
        for connection in list(self.open):
            connection.check_timeouts(now)
        self._spared_bytes = 0
        self.add_memory(0)

    def _eviction_candidate(self) -> Connection | None:
        # A few strangers are clients that have just arrived; many are a flood.
        if len(self.strangers) > self.limits.connections // 8:
            return next(iter(self.strangers))
        for _ in range(len(self.open)):
            connection = next(iter(self.open))
            if not connection.busy:
                return connection
            self.open.move_to_end(connection)
        return None

    def _shed(self) -> None:
        """Free a quarter of the limit, at the cost of the connections that hold most."""
        limit_bytes = self.limits.buffered_bytes
        replies = {connection: connection.largest_reply_bytes for connection in self.open}
        owner = max(replies, key=replies.__getitem__)
        spared = {owner: replies[owner]} if replies[owner] > limit_bytes // 2 else {}
        self._spared_bytes = sum(spared.values())
        if self.held_bytes - self._spared_bytes <= limit_bytes:
            return
        log.warning(
            "Clients of etcd hold more than %d bytes; ending the largest calls", limit_bytes
        )
        for connection in sorted(self.open, key=lambda each: spared.get(each, 0) - each.held_bytes):
            excess_bytes = self.held_bytes - self._spared_bytes - limit_bytes * 3 // 4
            if excess_bytes <= 0:
                break
            connection.shed(excess_bytes, spared.get(connection, 0))


class Connection(asyncio.Protocol):
    """One socket, which is written at most once in a turn of the event loop."""

    _transport: asyncio.Transport

    def __init__(self, connections: Connections) -> None:
        self.held_bytes = 0  # as last counted
        self._connections = connections
        self._loop = connections.loop
        self._session: HttpSession | None = None
        self._channel: TlsChannel | None = None
        self._first_bytes = b""
        self._since = self._loop.time()  # the start, and later the end of the server's half
        self._discarded_bytes = 0
        self._reading, self._yielding = True, False
        self._flush_due = self._ending = self._half_closed = self._gone = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if not self._connections.admit(self):
            self._abort()
            return
        # So that the calls of a host that has vanished end.
        keep_alive(transport.get_extra_info("socket"), idle_s=60, interval_s=10, probes=6)

    def data_received(self, data: bytes) -> None:
        if self._ending:
            self._discarded_bytes += len(data)
            if self._discarded_bytes > _LINGER_BYTES:
                self._abort()
            return
        connections = self._connections
        connections.open.move_to_end(self)
        if len(data) >= _LARGE_READ_BYTES:
            self._yielding = True
            self._wake()
        if connections.tls is not None:
            self._channel = self._channel or TlsChannel(connections.tls)
            data = self._channel.decrypt(data)
            self._wake()
        if self._session is not None:
            self._session.receive(data)
        elif data:
            self._choose_session(self._first_bytes + data)
        if self._session is not None:
            if self._session.greeted and connections.strangers:
                connections.strangers.pop(self, None)
            self._update_memory(self._session)

    def eof_received(self) -> None:
        """A client that ends its half has left, even if the socket still has bytes to send."""
        self.close()

    def connection_lost(self, exc: Exception | None) -> None:
        self._ending = self._gone = True
        self._connections.remove(self)
        self._connections.held_bytes -= self.held_bytes
        session, self._session, self._channel, self.held_bytes = self._session, None, None, 0
        if session is not None:
            session.close()

    def pause_writing(self) -> None:
        if self._session is not None:
            self._session.set_blocked(True)

    def resume_writing(self) -> None:
        if self._session is not None:
            self._session.set_blocked(False)

    @property
    def busy(self) -> bool:
        session = self._session
        return session is not None and (session.busy or self._transport.get_write_buffer_size() > 0)

    @property
    def largest_reply_bytes(self) -> int:
        return self._session.largest_reply_bytes if self._session is not None else 0

    def close(self) -> None:
        """Cancel the open calls, send what is left, and close the socket."""
        self._end()
        self._flush()
        self._transport.close()

    def drop(self) -> None:
        """Close the socket now, whether or not the client reads what is left."""
        self._end()
        self._flush()
        self._abort()

    def shed(self, size_bytes: int, spared_bytes: int) -> None:
        """Free memory: that of calls if they hold most of it, or else all."""
        size_bytes = min(size_bytes, self.held_bytes - spared_bytes)
        session = self._session
        if session is None:
            self._abort()
        elif session.shed(size_bytes, spared_bytes) >= size_bytes // 2 or spared_bytes:
            self._update_memory(session)
        else:
            self._abort()

    def check_timeouts(self, now: float) -> None:
        if self._half_closed:
            sending = self._transport.get_write_buffer_size()
            if now - self._since > (self._connections.limits.request_s if sending else _LINGER_S):
                self._abort()
        elif self in self._connections.strangers:
            if now - self._since > self._connections.limits.handshake_s:
                self.drop()
        elif self._session is not None:
            self._session.check_timeouts(now)
            self._update_memory(self._session)

    def _choose_session(self, data: bytes) -> None:
        connections = self._connections
        if len(data) < len(PREFACE) and PREFACE.startswith(data):
            self._first_bytes = data
            return
        peer = Peer(self._channel.client_common_name if self._channel else None)
        protocol = Http2 if data.startswith(PREFACE) else Http1
        self._session = protocol(connections.opener, connections.limits, peer, self._wake)
        self._session.receive(data.removeprefix(PREFACE))

    def _wake(self) -> None:
        if not self._flush_due:
            self._flush_due = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._flush_due = self._yielding = False
        if self._half_closed or self._gone or self._transport.is_closing():
            return
        session, channel = self._session, self._channel
        if channel is not None and channel.ended:
            self._end()
        data = b""
        if session is not None:
            data = session.data_to_send()
            self._ending |= session.closed
        if channel is not None:
            data = channel.encrypt(data, self._ending)
        if data:
            self._transport.write(data)
        if self._ending:
            self._half_close()
        elif session is not None:
            self._update_memory(session)

    def _end(self) -> None:
        self._ending = True
        if self._session is not None:
            self._session.close()

    def _half_close(self) -> None:
        self._half_closed, self._since, self._session = True, self._loop.time(), None
        with contextlib.suppress(OSError):
            if not self._transport.is_closing():
                self._transport.write_eof()
        self._update_memory(None)

    def _abort(self) -> None:
        self._transport.abort()
        self.connection_lost(None)  # now, because a limit waits for it; a second call does nothing

    def _update_memory(self, session: HttpSession | None) -> None:
        """Count this connection's memory, and read only if the session wants more."""
        if self._gone or self._transport.is_closing():
            return
        held_bytes, reading = self._transport.get_write_buffer_size(), True
        if session is not None:
            held_bytes += session.held_bytes
            reading = session.wants_input and not self._yielding
        if reading != self._reading:
            self._reading = reading
            (self._transport.resume_reading if reading else self._transport.pause_reading)()
        if held_bytes != self.held_bytes:
            change, self.held_bytes = held_bytes - self.held_bytes, held_bytes
            self._connections.add_memory(change)
