"""Finds a free port, and listens on it."""

import errno
import socket
from collections.abc import Sequence

from raycons.errors import TransportError
from raycons.runtime.transport.contract import Address

BACKLOG = 1024  # connections that wait to be accepted


def wildcard_host(advertised_host: str) -> str:
    """The host to listen on, so that `advertised_host` and all others of its family are covered.

    >>> wildcard_host("10.0.0.1"), wildcard_host("fd00::1")
    ('0.0.0.0', '::')
    """
    return "::" if ":" in advertised_host else "0.0.0.0"


def listen_on_first_free(host: str, ports: Sequence[int]) -> socket.socket:
    """A socket that listens on the first free port of `ports`.

    It listens at once: with address reuse two processes can bind the same port, and only the second
    call to listen fails. Raises TransportError if all are in use.
    """
    for port in ports:
        try:
            return _listen(host, port)
        except OSError as error:
            if error.errno in (errno.EADDRINUSE, errno.EACCES):
                continue
            raise TransportError(f"cannot listen on {Address(host, port)}: {error}") from error
    tried = f"{ports[0]} to {ports[-1]}" if ports else "of an empty range"
    raise TransportError(
        f"no free port on {host} among {tried}; "
        "widen port_range, or leave it out to let the system choose"
    )


def _listen(host: str, port: int) -> socket.socket:
    """A listening socket; on every interface of IPv6 it also accepts IPv4, if possible."""
    if ":" not in host:
        return socket.create_server((host, port), backlog=BACKLOG)
    both = host == "::" and socket.has_dualstack_ipv6()
    return socket.create_server(
        (host, port), family=socket.AF_INET6, backlog=BACKLOG, dualstack_ipv6=both
    )
