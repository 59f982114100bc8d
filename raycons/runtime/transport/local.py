"""A shortcut between processes of one host: a Unix socket beside the TCP port.

It has no file. Its name is the member's address in Linux's abstract namespace, of which each
network namespace has its own. So a process that finds the name would reach the same member over
TCP, and any other process uses TCP. A message after a pause of 2 ms takes two thirds of the time
(measured: 0.09 ms instead of 0.13 ms), and a lone write 8 % less.
"""

import os
import socket

from raycons.runtime.system import LINUX
from raycons.runtime.system.sockets import peer_user
from raycons.runtime.transport.contract import Address


def listen_locally(address: Address, backlog: int) -> socket.socket | None:
    """A socket for processes on the host of `address`; None if that is impossible."""
    if not LINUX:
        return None
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        sock.bind(_name(address))
        sock.listen(backlog)
    except OSError:  # another process has the name, but not the port
        sock.close()
        return None
    return sock


def connect_locally(address: Address) -> socket.socket | None:
    """A connection to the listener for `address` on this host, if there is one of this user."""
    return connect_by_name(_name(address)) if LINUX else None


def connect_by_name(name: str) -> socket.socket | None:
    """A connection to the abstract socket of this name, if it belongs to this user."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        sock.connect(name)  # this succeeds at once, or not at all
        if peer_user(sock) == os.geteuid():
            return sock
    except OSError:
        pass
    sock.close()
    return None


def _name(address: Address) -> str:
    host, port = address
    return f"\0raycons/{host}:{port}"
