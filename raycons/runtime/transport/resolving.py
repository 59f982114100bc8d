"""Connects to a host that may be given by its name.

If uvloop's own `create_connection` is cancelled while it looks a name up, as by a timeout, the
lookup goes on. Its failure is then logged as "Future exception was never retrieved". So names are
looked up here first.
"""

import asyncio
import ipaddress
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress


async def connect[T](host: str, port: int, attempt: Callable[[str, int], Awaitable[T]]) -> T:
    """The result of the first `attempt` that reaches an IP address of `host`. Raises OSError."""
    *others, last = await _ip_addresses(host, port)
    for address in others:
        with suppress(OSError):
            return await attempt(address, port)
    return await attempt(last, port)


async def probe(host: str, port: int) -> None:
    """Open a connection, and close it. Raises OSError if nothing accepts it."""
    _, writer = await connect(host, port, asyncio.open_connection)
    writer.close()


async def _ip_addresses(host: str, port: int) -> list[str]:
    with suppress(ValueError):
        ipaddress.ip_address(host)
        return [host]
    found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    return [*dict.fromkeys(str(address[0]) for *_, address in found)]
