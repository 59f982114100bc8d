"""One port that serves gRPC on HTTP/2, and JSON and pages on HTTP/2 and HTTP/1.1."""

import asyncio
import contextlib
import dataclasses
import functools
import resource

from raycons.features.etcd.server.calls import CallContext
from raycons.features.etcd.server.connections import Connection, Connections
from raycons.features.etcd.server.contract import Routes
from raycons.features.etcd.server.limits import ServerLimits
from raycons.features.etcd.server.routing import route
from raycons.features.etcd.server.tls import TlsFiles, server_context

__all__ = ["Server", "ServerLimits", "TlsFiles", "listen"]

_TICK_S = 0.1  # one timer serves the deadlines of all calls
_CLOSING_S = 1.0  # for clients to read their last responses


class Server:
    """A port that `listen` has opened."""

    def __init__(
        self, listener: asyncio.Server, calls: CallContext, connections: Connections
    ) -> None:
        self.port: int = listener.sockets[0].getsockname()[1]
        self._listener = listener
        self._calls = calls
        self._connections = connections
        self._sweep_s = min(1.0, calls.limits.handshake_s / 4, calls.limits.request_s / 4)
        self._swept_at = connections.loop.time()
        self._timer = connections.loop.call_later(_TICK_S, self._tick)

    @property
    def connections(self) -> int:
        return len(self._connections.open)

    async def close(self) -> None:
        """Stop listening, cancel the open calls, and close every connection after a GOAWAY."""
        connections = self._connections
        connections.accepting = False
        self._timer.cancel()
        self._listener.close()
        try:
            for connection in list(connections.open):
                connection.close()
            if connections.open:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(connections.none_left.wait(), _CLOSING_S)
        finally:
            for connection in list(connections.open):
                connection.drop()

    def _tick(self) -> None:
        loop = self._connections.loop
        self._timer = loop.call_later(_TICK_S, self._tick)
        now = loop.time()
        self._calls.expire(now)
        if now - self._swept_at >= self._sweep_s:
            self._swept_at = now
            self._connections.check_timeouts(now)


async def listen(
    routes: Routes,
    host: str,
    port: int,
    *,
    tls: TlsFiles | None = None,
    limits: ServerLimits = ServerLimits(),  # noqa: B008 (frozen)
) -> Server:
    """Serve routes on the running event loop; port 0 chooses a free port.

    Raises `OSError` if the address is taken, and `BadArgument` if the files of `tls` are unusable.
    """
    context = server_context(tls) if tls is not None else None
    descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    if descriptors == resource.RLIM_INFINITY:
        descriptors = 1 << 20
    # The rest of the process needs descriptors too, and so does a backlog of connections that the
    # loop accepts in each of the few turns before it can close others.
    limits = dataclasses.replace(limits, connections=min(limits.connections, descriptors // 2))
    backlog = min(1024, descriptors // 12)
    loop = asyncio.get_running_loop()
    calls = CallContext(routes, limits, loop.call_soon)
    connections = Connections(functools.partial(route, calls), limits, context)
    listener = await loop.create_server(
        lambda: Connection(connections), host, port, backlog=backlog
    )
    return Server(listener, calls, connections)
