"""One TCP connection: first the greeting, then frames.

Rules of this file:

- One write for each turn of the loop, however many frames it has; no task and no timer for a frame.
- Never wait for a slow receiver. Messages to a peer are dropped beyond the limit (the protocol
  repeats them); a slow client is disconnected.
- `ended_by_us` is set before this side closes a connection, which is then not reported as `lost`.
"""

import asyncio
import contextlib
import os
import socket
from collections.abc import Iterable
from typing import Protocol, cast

from raycons.runtime.system.processes import has_ended
from raycons.runtime.system.sockets import keep_alive, peer_process
from raycons.runtime.transport.contract import Greeting, Malformed, PeerId
from raycons.runtime.transport.frame_receiver import Deliver, FrameReceiver, TransportContext
from raycons.runtime.transport.handshake import Handshake, HandshakeRejected
from raycons.runtime.transport.liveness import hold_in_thread
from raycons.runtime.transport.versions import common_version
from raycons.runtime.transport.wire import HEADER, HEADER_BYTES, FrameTooLarge


class ConnectionOwner(Protocol):
    """Creates connections, and learns about their state."""

    def made(self, connection: Connection) -> bool:
        """The socket is open; return False if too many connections are still unauthenticated."""

    def opened(self, connection: Connection, peer: Greeting) -> Deliver | None:
        """The greeting is complete; return the handler of the messages, if any will follow."""

    def ended(self, connection: Connection) -> None:
        """The connection has ended; called once after each `made`."""


class Connection(asyncio.Protocol):
    """A dialed or accepted connection; the handshake decides which."""

    def __init__(
        self,
        owner: ConnectionOwner,
        common: TransportContext,
        handshake: Handshake,
        dialed: PeerId = 0,
    ) -> None:
        """`dialed` is the member that this side dialed; 0: the connection was accepted."""
        self.dialed = dialed
        self.reason: str | None = None  # why this side closed it, if it had a reason
        self.refused = False  # the other side refused this one
        self.peer: Greeting | None = None  # set once the greeting is complete
        self.peer_id: PeerId = 0
        self.version = 0  # of the protocol on this connection; set with `peer`
        self._process = 0  # the peer's process id, if it runs on this host
        self.ended_by_us = False
        self.ended: asyncio.Future[None] = common.loop.create_future()
        self._owner = owner
        self._common = common
        self._counters = common.counters
        self._receiver = FrameReceiver(common)
        self._their_incarnation = 0
        self._handshake: Handshake | None = handshake
        self._deadline: asyncio.TimerHandle | None = None
        self._transport: asyncio.Transport | None = None
        self._who = "an unknown address"
        self._gathered: list[bytes] = []  # header, body, header, body, ...
        self._gathered_bytes = 0
        self._full = False  # the transport's own buffer is above its limit
        self._bound_bytes = 0

    # --- sending ----------------------------------------------------------------------------------

    def send(self, kind: int, group: int, body: bytes) -> None:
        """Gather one frame for this turn's write, or drop and count it."""
        size = len(body)
        if self._full or self._gathered_bytes > self._bound_bytes:
            self._counters["dropped_full"] += 1
            if self.peer_id == 0:
                self.reject("rejected_slow", "it does not read its answers")
            return
        if size > self._common.settings.max_frame_bytes:
            self._counters["dropped_oversize"] += 1
            return
        gathered = self._gathered
        if not gathered:
            self._common.turn.flush_later(self)
        gathered.append(HEADER.pack(size, self.version, kind, group, self._their_incarnation))
        gathered.append(body)
        self._gathered_bytes += size + HEADER_BYTES

    def flush(self) -> None:
        """Write the gathered frames."""
        gathered, self._gathered = self._gathered, []
        size, self._gathered_bytes = self._gathered_bytes, 0
        if self.ended_by_us or self._transport is None or self._transport.is_closing():
            self._counters["dropped_unreachable"] += len(gathered) // 2
            return
        self._counters["frames_sent"] += len(gathered) // 2
        self._counters["bytes_sent"] += size
        self._transport.write(b"".join(gathered))

    @property
    def buffered_bytes(self) -> int:
        """The size of the frames that the socket has not taken yet."""
        if self._transport is None or self._transport.is_closing():
            return 0
        return self._gathered_bytes + self._transport.get_write_buffer_size()

    def pause_writing(self) -> None:
        """The transport's buffer exceeds its limit."""
        self._full = True
        if self.peer is not None and self.peer_id == 0:
            self.reject("rejected_slow", "it does not read its answers")

    def resume_writing(self) -> None:
        """The transport's buffer has room again."""
        self._full = False

    # --- receiving --------------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        if self.ended_by_us:
            return
        try:
            if self._handshake is not None:
                self._greet(self._handshake, data)
            else:
                self._receiver.feed(data)
        except HandshakeRejected as rejection:
            self._send_rejection(rejection)
        except FrameTooLarge as error:
            self.reject("rejected_oversize", str(error))
        except Malformed as error:
            self.reject("rejected_malformed", str(error))

    # --- coming and going -------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """The socket (with TLS: the channel) is open; greet."""
        self._transport = cast(asyncio.Transport, transport)
        sock = transport.get_extra_info("socket")
        address = transport.get_extra_info("peername")
        if sock is not None and sock.family == socket.AF_UNIX:
            self._who = "this host"
            self._process = peer_process(sock)
        elif address:
            self._who = f"{address[0]}:{address[1]}"
        if not self._owner.made(self):
            self.reject("rejected_crowd", "too many unauthenticated connections")
            return
        if self.ended_by_us:
            return
        settings = self._common.settings
        prepare_socket(sock, settings.dead_host_s)
        self._deadline = self._common.loop.call_later(
            settings.handshake_deadline_s, self._greeting_overdue
        )
        assert self._handshake is not None
        self._transport.write(self._handshake.data_to_send())

    def _greet(self, handshake: Handshake, data: bytes) -> None:
        assert self._transport is not None
        handshake.feed(data)
        answer = handshake.data_to_send()
        if answer:
            self._transport.write(answer)
        peer = handshake.peer
        if peer is None:
            return
        self._handshake = None
        self._cancel_deadline()
        version = common_version(self._common.versions, peer.versions)
        assert version is not None  # the handshake has checked it
        self.peer, self.peer_id, self.version = peer, peer.id, version
        self._their_incarnation = peer.incarnation if peer.id else 0
        settings = self._common.settings
        is_peer = peer.id != 0
        self._bound_bytes = settings.peer_buffer_bytes if is_peer else settings.client_buffer_bytes
        self._transport.set_write_buffer_limits(high=self._bound_bytes)
        deliver = self._owner.opened(self, peer)
        if deliver is None or self.ended_by_us:
            return
        self._receiver.open(peer.id, version, deliver)
        self._counters["connections_opened"] += 1
        rest = handshake.trailing_bytes
        if rest:
            self._receiver.feed(rest)

    def _greeting_overdue(self) -> None:
        self.reject("rejected_deadline", "it did not authenticate in time")

    def _cancel_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    def connection_lost(self, error: Exception | None) -> None:
        """The socket is closed, by either side."""
        self._cancel_deadline()
        self._gathered.clear()
        self._gathered_bytes = 0
        if not self.ended.done():
            self.ended.set_result(None)
        self._owner.ended(self)
        self._end()

    def reject(self, counter: str, reason: str) -> None:
        """Close at once, and count the reason."""
        if not self.ended_by_us:
            self._counters.reject(counter, reason, self._describe())
            self.reason = reason
            self.abort()

    def _send_rejection(self, rejection: HandshakeRejected) -> None:
        """Send the reason, then close. The message is small enough for the socket's buffer."""
        assert self._transport is not None
        self._counters.reject(rejection.counter, rejection.reason, self._describe())
        self.reason = rejection.reason
        self.refused = rejection.counter == "refused_by_other"
        self._end()
        if rejection.farewell:
            self._transport.write(rejection.farewell)
        self._transport.close()

    def abort(self) -> None:
        """Close at once, and discard what was not written."""
        self._end()
        if self._transport is not None:
            self._transport.abort()

    def close(self) -> None:
        """Write the gathered frames, then close."""
        if self._gathered:
            self.flush()
        self._end()
        if self._transport is not None:
            self._transport.close()

    @property
    def peer_died(self) -> bool:
        """Whether the process at the other end has ended, as far as this host can see."""
        return bool(self._process) and has_ended(self._process)

    def hand_to_thread(self) -> None:
        """Leave the socket to a thread, as in `remote_liveness`; if that fails, it stays here."""
        assert self._transport is not None
        sock = self._transport.get_extra_info("socket")
        if sock is not None and sock.fileno() >= 0 and hold_in_thread(sock.fileno()):
            self.abort()

    def detach_after_fork(self) -> None:
        """In a forked child: release the socket, without informing the other side.

        The descriptor stays in use, because objects that the child inherited may still close it.
        """
        sock = self._transport.get_extra_info("socket") if self._transport is not None else None
        if sock is not None and sock.fileno() >= 0:
            nothing = os.open(os.devnull, os.O_RDWR)
            os.dup2(nothing, sock.fileno(), inheritable=False)
            os.close(nothing)

    def _end(self) -> None:
        """Neither send nor receive any more."""
        self.ended_by_us = True
        self._receiver.stop()

    def _describe(self) -> str:
        if self.peer is None:
            return self._who
        name = f"member {self.peer_id}" if self.peer_id else "a client"
        return f"{name} at {self._who}"


async def close_all(connections: Iterable[Connection], timeout_s: float) -> None:
    """Close these connections. A peer that does not read could delay the last write for ever."""
    if closing := [*connections]:
        for connection in closing:
            connection.close()
        await asyncio.wait([connection.ended for connection in closing], timeout=timeout_s)
        for connection in closing:
            connection.abort()


def prepare_socket(sock: socket.socket | None, dead_host_s: int) -> None:
    """Send small writes at once, and notice a vanished host within `dead_host_s`."""
    if sock is None or sock.family == socket.AF_UNIX:
        return
    with contextlib.suppress(OSError):  # macOS refuses options once the other side has reset it
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    idle_s, interval_s = max(1, dead_host_s // 2), max(1, dead_host_s // 6)
    keep_alive(sock, idle_s=idle_s, interval_s=interval_s, probes=3, unanswered_s=dead_host_s)
