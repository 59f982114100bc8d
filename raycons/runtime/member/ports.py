"""The interface through which an engine sends messages, syncs and reports events.

The shell implements it in production, and the simulator in tests.
"""

from typing import Any, Protocol

from raycons.runtime.transport.contract import ClientId, PeerId


class EnginePorts(Protocol):
    """The engine's environment, apart from its store."""

    def send(self, to: PeerId, message: Any) -> None:
        """Send to a peer; the message may be lost."""

    def respond(self, client: ClientId, message: Any) -> None:
        """Send to a client; the message may be lost."""

    def buffered_bytes(self, client: ClientId) -> int:
        """The size of the messages that this member holds until `client` reads them."""

    def is_connected(self, client: ClientId) -> bool:
        """Whether a client is connected, and its host acknowledges what is sent to it."""

    def flush(self) -> None:
        """Transmit the messages of this turn now, because its next step takes time."""

    def flush_and_yield(self) -> None:
        """As `flush`, and let other processes run first, because the next step is not urgent."""

    def sync(self, number: int) -> None:
        """Make everything written so far durable, and then call `engine.durable(number)`.

        Returns at once. Numbers never decrease. A repeated call with the last number covers the
        writes since then. One call of `durable` also stands for all lower numbers.
        """

    def event(self, name: str, fields: dict[str, Any]) -> None:
        """Report an event for logs and metrics: role-changed, snapshot-started, retired, ..."""
