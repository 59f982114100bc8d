"""A client's transport that is chosen, or replaced, when more is known of the members."""

from collections.abc import Mapping
from typing import Any

from raycons.runtime.transport.blocking_connection import BlockingConnection, BlockingDialer
from raycons.runtime.transport.contract import (
    Address,
    ClientHandler,
    ClientTransport,
    MakeTransport,
    PeerId,
)


class DeferredClientTransport:
    """Implements `ClientTransport`: it drops all messages until `choose`, then passes them on."""

    def __init__(self, handler: ClientHandler, make: MakeTransport | None = None) -> None:
        self._handler = handler
        self.make = make  # of the chosen transport
        self._chosen: ClientTransport | None = None
        if make is not None:
            self._use(make(handler))

    async def choose(self, make: MakeTransport) -> None:
        """Use the transport that `make` returns from now on, and close the one before it."""
        before = self._chosen
        self._use(make(self._handler))
        self.make = make
        if before is not None:
            await before.close()

    def _use(self, chosen: ClientTransport) -> None:
        self._chosen = chosen
        # Without a detour, because messages are frequent.
        self.send, self.flush = chosen.send, chosen.flush  # type: ignore[method-assign]

    def send(self, member: PeerId, message: Any) -> None:
        """The chosen transport's method replaces this."""

    def why_unreachable(self, member: PeerId) -> str | None:
        return None if self._chosen is None else self._chosen.why_unreachable(member)

    def flush(self) -> None:
        """As `send`."""

    def update_addresses(self, addresses: Mapping[PeerId, Address]) -> None:
        if self._chosen is not None:
            self._chosen.update_addresses(addresses)

    async def dial_blocking(self, member: PeerId, timeout_s: float) -> BlockingConnection | None:
        chosen: object = self._chosen
        if isinstance(chosen, BlockingDialer):
            return await chosen.dial_blocking(member, timeout_s)
        return None

    async def close(self) -> None:
        if self._chosen is not None:
            await self._chosen.close()
