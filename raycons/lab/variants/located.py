"""Puts a client on Ray next to a member."""

from functools import partial
from typing import Any

from raycons.consensus.quorum import ReplicaId
from raycons.lab.variants.emulator import LinkEmulator
from raycons.lab.variants.links import Links
from raycons.runtime.transport.contract import ClientHandler, MakeTransport


class LocatedTransport:
    """Stands between a client and its transport, and gives it the links of the member `home`."""

    def __init__(
        self, make: MakeTransport, handler: ClientHandler, home: ReplicaId, links: Links
    ) -> None:
        self._handler, self.home = handler, home
        self._emulator = LinkEmulator(links.for_clients(), self.flush)
        self._transport = transport = make(self)
        self.update_addresses = transport.update_addresses
        self.why_unreachable = transport.why_unreachable

    def set_links(self, links: Links) -> None:
        """Replace all delays and cuts."""
        self._emulator.set_links(links.for_clients())

    def connected(self, member: ReplicaId) -> None:
        event = partial(self._handler.connected, member)
        self._emulator.connection_event((member, self.home), event)

    def lost(self, member: ReplicaId) -> None:
        self._emulator.connection_event((member, self.home), partial(self._handler.lost, member))

    def received(self, member: ReplicaId, message: Any) -> None:
        event = partial(self._handler.received, member, message)
        self._emulator.message((member, self.home), event)

    def send(self, member: ReplicaId, message: Any) -> None:
        self._emulator.message((self.home, member), partial(self._transport.send, member, message))

    def flush(self) -> None:
        self._transport.flush()

    async def close(self) -> None:
        self._emulator.close()
        await self._transport.close()
