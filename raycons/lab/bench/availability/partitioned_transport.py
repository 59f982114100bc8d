"""A client's transport that can be cut off from some members, as by a partition of the network.

Connections stay open and silent, because neither side can tell a cut cable from a slow one. The
members have a `gate` for the same purpose.
"""

from collections.abc import Callable, Collection, Mapping
from typing import Any

from raycons.runtime.transport.contract import Address, ClientHandler, ClientTransport, PeerId


class PartitionedClientTransport:
    """Implements `ClientTransport` on top of another one, and is the handler of that one."""

    def __init__(
        self, make: Callable[[ClientHandler], ClientTransport], handler: ClientHandler
    ) -> None:
        self._handler = handler
        self._severed: Collection[PeerId] = ()
        self._inner = make(self)

    def partition(self, members: Collection[PeerId]) -> None:
        """Drop all messages to and from these members from now on, and only those."""
        self._severed = frozenset(members)

    # --- ClientTransport --------------------------------------------------------------------------

    def send(self, member: PeerId, message: Any) -> None:
        """See ClientTransport."""
        if member not in self._severed:
            self._inner.send(member, message)

    def why_unreachable(self, member: PeerId) -> str | None:
        """See ClientTransport."""
        return self._inner.why_unreachable(member)

    def flush(self) -> None:
        """See ClientTransport."""
        self._inner.flush()

    def update_addresses(self, addresses: Mapping[PeerId, Address]) -> None:
        """See ClientTransport."""
        self._inner.update_addresses(addresses)

    async def close(self) -> None:
        """See ClientTransport."""
        await self._inner.close()

    # --- ClientHandler ----------------------------------------------------------------------------

    def connected(self, member: PeerId) -> None:
        """See ClientHandler."""
        self._handler.connected(member)

    def lost(self, member: PeerId) -> None:
        """See ClientHandler."""
        self._handler.lost(member)

    def received(self, member: PeerId, message: Any) -> None:
        """See ClientHandler."""
        if member not in self._severed:
            self._handler.received(member, message)
