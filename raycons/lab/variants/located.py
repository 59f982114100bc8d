"""Puts a client on Ray next to a member."""

from collections.abc import Mapping
from functools import partial
from typing import Any

from raycons.consensus.quorum import ReplicaId
from raycons.lab.variants.emulator import LinkEmulator
from raycons.lab.variants.links import Links
from raycons.runtime.client.driver import MakeTransport
from raycons.runtime.transport.contract import Address, ClientHandler


class LocatedTransport:
    """Stands between a client and its transport, and gives it the links of the member `home`."""

    def __init__(
        self, make: MakeTransport, handler: ClientHandler, home: ReplicaId, links: Links
    ) -> None:
        self._handler, self.home = handler, home
        self._emulator = LinkEmulator(links.for_clients(), self.flush)
        self._transport = make(self)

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

    def why_unreachable(self, member: ReplicaId) -> str | None:
        return self._transport.why_unreachable(member)

    def flush(self) -> None:
        self._transport.flush()

    def update_addresses(self, addresses: Mapping[ReplicaId, Address]) -> None:
        self._transport.update_addresses(addresses)

    async def close(self) -> None:
        self._emulator.close()
        await self._transport.close()
