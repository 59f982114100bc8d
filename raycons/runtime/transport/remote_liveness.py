"""Lets members notice at once that a member on another host was killed.

The peer dials the member's usual port once more, and sets `is_watch` in its greeting. The member
hands that connection to a thread with its own file table, so the kernel closes it before it frees
the member's memory (see `liveness`). Nothing is sent after the greeting.
"""

import ssl
from collections.abc import Callable

import msgspec

from raycons.runtime.transport.connection import Connection
from raycons.runtime.transport.contract import Address, Greeting
from raycons.runtime.transport.dialer import Dialer
from raycons.runtime.transport.frame_receiver import TransportContext
from raycons.runtime.transport.handshake import Handshake, RejectionReason


class RemoteLivenessWatch:
    """The peer's end of such a connection. Failing to open it says nothing about the member."""

    def __init__(
        self,
        own: Greeting,
        member: Greeting,
        cut: Callable[[], None],
        secret: bytes,
        common: TransportContext,
        context: ssl.SSLContext | None,
    ) -> None:
        """`cut` is called when `member` ends, unless `release` came first."""
        assert member.address is not None
        greeting = msgspec.structs.replace(own, is_watch=True)
        self._member = member
        self._cut: Callable[[], None] | None = cut
        self._connection: Connection | None = None
        self._dialer = Dialer(
            Address(*member.address),
            lambda: Connection(self, common, Handshake.dialing(greeting, secret, self._verify)),
            common,
            context,
        )

    def release(self) -> None:
        """Stop watching: `cut` is not called any more, and the member's thread ends."""
        self._cut = None
        self._dialer.stop()
        if self._connection is not None:
            self._connection.abort()

    def _verify(self, greeting: Greeting) -> RejectionReason | None:
        if greeting.opening == self._member.opening:
            return None
        return RejectionReason("rejected_identity", "this is not the process to watch")

    # --- ConnectionOwner --------------------------------------------------------------------------

    def made(self, connection: Connection) -> bool:
        self._connection = connection
        if self._cut is None:
            connection.abort()
        return True

    def opened(self, connection: Connection, peer: Greeting) -> None:
        """No frames follow."""

    def ended(self, connection: Connection) -> None:
        self._connection = None
        if connection.peer is not None and self._cut is not None:
            self._cut()
