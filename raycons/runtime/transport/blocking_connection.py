"""A client's connection that a thread uses without an event loop, for one request at a time.

The loop dials and greets. From then on the socket belongs to whichever thread has the connection;
others may only `abort` it. It closes with the last reference, so that no thread can wait on a
descriptor that another file has taken since.
"""

import asyncio
import contextlib
import os
import socket
import traceback
import weakref
from collections import deque
from typing import Any, Protocol, runtime_checkable

from raycons.runtime.transport.connection import prepare_socket
from raycons.runtime.transport.contract import Address, Malformed, PeerId, UnknownKind
from raycons.runtime.transport.frame_receiver import TransportContext
from raycons.runtime.transport.handshake import Handshake, HandshakeRejected
from raycons.runtime.transport.local import connect_locally
from raycons.runtime.transport.versions import common_version
from raycons.runtime.transport.wire import HEADER, FrameParser

_READ_BYTES = 64 * 1024
_NO_SIGPIPE = getattr(socket, "MSG_NOSIGNAL", 0)  # a program may let that signal end it

_sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()


def _leave_sockets_to_parent() -> None:
    for sock in _sockets:
        sock.close()


os.register_at_fork(after_in_child=_leave_sockets_to_parent)


class BlockingConnection:
    """An open connection to a member; made by `dial`."""

    def __init__(
        self, sock: socket.socket, common: TransportContext, group: int, handshake: Handshake
    ) -> None:
        self._socket = sock
        assert handshake.peer is not None
        self._version = common_version(common.versions, handshake.peer.versions)
        self._incarnation = handshake.peer.incarnation
        self._group = group
        self._codec = common.codec
        self._gate = common.gate
        frames: deque[tuple[Any, ...]] = deque()
        self._frames = frames
        self._parser = FrameParser(
            lambda *frame: frames.append(frame), common.settings.max_frame_bytes
        )
        self._parser.feed(handshake.trailing_bytes)

    def __del__(self) -> None:
        self._socket.close()

    def request(self, message: Any, replies: tuple[type, ...]) -> Any:
        """Send `message`; returns the next message whose type is in `replies`.

        None: the connection ended, or was silent for its timeout. It is useless then, and after an
        exception.
        """
        if self._gate.closed:
            return None
        kind, body = self._codec.encode(message)
        header = HEADER.pack(len(body), self._version, kind, self._group, self._incarnation)
        try:
            self._socket.sendall(header + body, _NO_SIGPIPE)
            while data := self._receive():
                self._parser.feed(data)
                while self._frames:
                    _, kind, _, _, body = self._frames.popleft()
                    try:
                        reply = self._codec.decode(kind, body)
                    except UnknownKind:
                        continue
                    if type(reply) in replies:
                        return reply
        except Malformed:
            pass
        except OSError as error:
            if not _is_of_the_socket(error):
                raise
        return None

    def _receive(self) -> bytes:
        try:
            return self._socket.recv(_READ_BYTES)
        except TimeoutError as error:
            if not _is_of_the_socket(error):
                raise
        # The handler of a signal may have taken the time, and then CPython has not looked again.
        return os.read(self._socket.fileno(), _READ_BYTES)

    def abort(self) -> None:
        """End the connection, and a thread's wait for a reply."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)


def _is_of_the_socket(error: OSError) -> bool:
    """Whether it is not from the handler of a signal, which often raises a TimeoutError."""
    *_, (frame, _) = traceback.walk_tb(error.__traceback__)
    return frame.f_globals is globals()


@runtime_checkable
class BlockingDialer(Protocol):
    """A client's transport that may have connections for threads."""

    async def dial_blocking(self, member: PeerId, timeout_s: float) -> BlockingConnection | None:
        """One more connection to a connected member; None if there is none to be had.

        `timeout_s`: how long a thread waits for the member's next bytes.
        """


async def dial(
    address: Address, handshake: Handshake, common: TransportContext, group: int, timeout_s: float
) -> BlockingConnection | None:
    """Connect and greet; None if that fails."""
    if socket.socket.__module__ != "socket":  # a socket of gevent belongs to one thread
        return None
    loop, sock = common.loop, None
    try:
        async with asyncio.timeout(common.settings.connect_timeout_s):
            sock = connect_locally(address)
            if sock is None:
                sock = socket.socket(socket.AF_INET6 if ":" in address.host else socket.AF_INET)
                sock.setblocking(False)
            _sockets.add(sock)
            if sock.family != socket.AF_UNIX:
                await loop.sock_connect(sock, tuple(address))
            prepare_socket(sock, common.settings.dead_host_s)
            while handshake.peer is None:
                await loop.sock_sendall(sock, handshake.data_to_send())
                data = await loop.sock_recv(sock, _READ_BYTES)
                if not data:
                    return None
                handshake.feed(data)
            await loop.sock_sendall(sock, handshake.data_to_send())
        sock.settimeout(timeout_s)
        connection, sock = BlockingConnection(sock, common, group, handshake), None
    except OSError, HandshakeRejected, Malformed:
        return None
    finally:
        if sock is not None:
            sock.close()
    return connection
