"""Keepalive, and the process at the other end of a Unix socket."""

import contextlib
import socket
import struct

from raycons.runtime.system import LINUX

_CREDENTIALS = struct.Struct("iII")  # process, user, group

# macOS's numbers
_TCP_KEEPALIVE = 0x10
_SOL_LOCAL = 0
_LOCAL_PEERPID = 2


def keep_alive(
    sock: socket.socket, *, idle_s: int, interval_s: int, probes: int, unanswered_s: int = 0
) -> None:
    """Let the kernel end a TCP connection whose other host has vanished.

    `unanswered_s` limits how long sent data may stay unacknowledged, on Linux; 0 leaves it open.
    """
    idle = socket.TCP_KEEPIDLE if LINUX else _TCP_KEEPALIVE
    with contextlib.suppress(OSError):  # macOS refuses options once the other side has reset it
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        sock.setsockopt(socket.IPPROTO_TCP, idle, idle_s)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, interval_s)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, probes)
        if LINUX:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, unanswered_s * 1000)


def peer_process(sock: socket.socket) -> int:
    """The process at the other end; 0 if it is not visible from here. Raises OSError."""
    return _credentials(sock)[0] if LINUX else sock.getsockopt(_SOL_LOCAL, _LOCAL_PEERPID)


def peer_user(sock: socket.socket) -> int:
    """The user at the other end; only for Linux's abstract sockets, which have no permissions."""
    return _credentials(sock)[1]


def _credentials(sock: socket.socket) -> tuple[int, ...]:
    raw = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    return _CREDENTIALS.unpack(raw)
