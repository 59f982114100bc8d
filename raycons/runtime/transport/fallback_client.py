"""A client over sockets, with actor calls for each member whose port stays unreachable.

A driver may reach the ports of some members only, or lose the route to them while they live (a
firewall). For each member separately:

    sockets only --(no connection for GRACE_S; it runs, but its port refuses)--> also actor calls
    also actor calls --(a socket is open again)--> sockets only

A port that accepts connections is never given up: actor calls would only hide the problem there
(another secret, a paused member). For each member the handler sees one transport at a time: `lost`
is called between the two.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any

from raycons.runtime.transport.blocking_connection import BlockingConnection, BlockingDialer
from raycons.runtime.transport.contract import (
    Address,
    ClientHandler,
    MakeTransport,
    PeerId,
)
from raycons.runtime.transport.tasks import start_task

GRACE_S = 3.0  # a killed member listens again within two seconds

AcceptsConnections = Callable[[Address], Awaitable[bool]]


class FallbackClientTransport:
    """Implements `ClientTransport`; create it on the loop that will run it."""

    def __init__(
        self,
        handler: ClientHandler,
        *,
        sockets: MakeTransport,
        calls: MakeTransport,
        takes_connections: AcceptsConnections,
        until_running: Callable[[PeerId], Awaitable[None]],
        patience_s: float | None = None,
    ) -> None:
        """`sockets` and `calls` create the two transports, each for the handler that it receives.

        `until_running` waits while a member is down, because actor calls would not reach it either.
        `patience_s`: how long a member may be without a socket; None: the default.
        """
        self._handler = handler
        self._takes_connections = takes_connections
        self._until_running = until_running
        self._patience_s = GRACE_S if patience_s is None else patience_s
        self._known: dict[PeerId, Address] = {}
        self._by_socket: set[PeerId] = set()  # members that a socket is open to
        self._by_call: set[PeerId] = set()  # members that get their messages over actor calls
        self._called: set[PeerId] = set()  # members that actor calls are tried for
        self._waits: dict[PeerId, asyncio.Task[None]] = {}  # for each member without a socket
        self._sockets = sockets(_Handler(self._socket_opened, handler.received, self._socket_lost))
        self._calls = calls(_Handler(self._call_opened, handler.received, self._call_lost))

    # --- ClientTransport --------------------------------------------------------------------------

    def send(self, member: PeerId, message: Any) -> None:
        way = self._calls if member in self._by_call else self._sockets
        way.send(member, message)

    def flush(self) -> None:
        self._sockets.flush()
        if self._by_call:
            self._calls.flush()

    def update_addresses(self, addresses: Mapping[PeerId, Address]) -> None:
        for id in self._known.keys() - addresses.keys():
            self._by_socket.discard(id)
            self._stop_actor_calls(id)
        self._known = dict(addresses)
        self._sockets.update_addresses(addresses)
        for id in addresses:
            self._begin_to_wait(id)

    async def close(self) -> None:
        """Close all connections; the handler is not called after this."""
        self._known = {}
        for wait in self._waits.values():
            wait.cancel()
        self._waits.clear()
        await self._calls.close()
        await self._sockets.close()

    def why_unreachable(self, member: PeerId) -> str | None:
        by_call = self._calls.why_unreachable(member) if member in self._called else None
        return by_call or self._sockets.why_unreachable(member)

    async def dial_blocking(self, member: PeerId, timeout_s: float) -> BlockingConnection | None:
        if isinstance(self._sockets, BlockingDialer):
            return await self._sockets.dial_blocking(member, timeout_s)
        return None

    # --- sockets ----------------------------------------------------------------------------------

    def _socket_opened(self, member: PeerId) -> None:
        by_call = member in self._by_call
        self._stop_actor_calls(member)
        self._by_socket.add(member)
        if by_call:
            self._handler.lost(member)  # requests over actor calls are sent again
        self._handler.connected(member)

    def _socket_lost(self, member: PeerId) -> None:
        self._by_socket.discard(member)
        if member not in self._by_call:
            self._handler.lost(member)
        self._begin_to_wait(member)

    # --- calls ------------------------------------------------------------------------------------

    def _begin_to_wait(self, member: PeerId) -> None:
        ways = (self._by_socket, self._called, self._waits)
        if member in self._known and not any(member in way for way in ways):
            self._waits[member] = start_task(self._wait(member), f"wait for member {member}")

    async def _wait(self, member: PeerId) -> None:
        """Start actor calls if a running member still refuses connections after `patience_s`."""
        while True:
            await asyncio.sleep(self._patience_s)
            await self._until_running(member)
            if not await self._takes_connections(self._known[member]):
                break
        del self._waits[member]
        self._called.add(member)
        self._update_actor_transport()

    def _stop_actor_calls(self, member: PeerId) -> None:
        wait = self._waits.pop(member, None)
        if wait is not None:
            wait.cancel()
        self._by_call.discard(member)
        if member in self._called:
            self._called.discard(member)
            self._update_actor_transport()

    def _update_actor_transport(self) -> None:
        self._calls.update_addresses(
            {id: at for id, at in self._known.items() if id in self._called}
        )

    def _call_opened(self, member: PeerId) -> None:
        self._waits[member] = start_task(self._admit(member), f"probe member {member}")

    async def _admit(self, member: PeerId) -> None:
        """Use actor calls, unless the port is reachable now, as after a restart of the member."""
        reachable = await self._takes_connections(self._known[member])
        del self._waits[member]
        if reachable:
            self._stop_actor_calls(member)
            self._begin_to_wait(member)
        else:
            self._by_call.add(member)
            self._handler.connected(member)

    def _call_lost(self, member: PeerId) -> None:
        admitting = self._waits.pop(member, None)
        if admitting is not None:
            admitting.cancel()
        if member in self._by_call:
            self._by_call.discard(member)
            self._handler.lost(member)


@dataclass(frozen=True)
class _Handler:
    """The handler of one of the two transports."""

    connected: Callable[[PeerId], None]
    received: Callable[[PeerId, Any], None]  # the client's own, because messages are frequent
    lost: Callable[[PeerId], None]
