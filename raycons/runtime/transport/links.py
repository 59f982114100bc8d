"""A member's connections with one peer, and the rule when that peer counts as lost.

Two members dial each other, so there are up to two live connections. Both belong to one incarnation
of the peer. A newer incarnation replaces everything before it. An older or equal one from another
opening of the store is a twin, and is rejected.
"""

from dataclasses import dataclass

from raycons.runtime.transport.connection import Connection
from raycons.runtime.transport.contract import Greeting
from raycons.runtime.transport.liveness import LivenessWatch
from raycons.runtime.transport.remote_liveness import RemoteLivenessWatch


def same_incarnation(one: Greeting, other: Greeting) -> bool:
    """Whether both greetings come from the same opening of the same member."""
    return (
        one.nonce == other.nonce
        and one.incarnation == other.incarnation
        and one.opening == other.opening
    )


@dataclass(slots=True)
class PeerLink:
    """The live connections with one incarnation of one peer."""

    greeting: Greeting | None = None  # of the incarnation that is connected, or was last
    dialed: Connection | None = None
    accepted: Connection | None = None
    pipe: Connection | None = None  # the connection to send on; None: not connected
    liveness_watch: LivenessWatch | RemoteLivenessWatch | None = None  # while it is connected

    def is_duplicate(self, greeting: Greeting) -> bool:
        """Whether `greeting` is from another holder of the connected identity."""
        current = self.greeting
        if self.pipe is None or current is None or same_incarnation(current, greeting):
            return False
        return greeting.incarnation <= current.incarnation

    def replaces(self, greeting: Greeting) -> bool:
        """Whether `greeting` is from a restarted peer whose old incarnation is still connected."""
        current = self.greeting
        if self.pipe is None or current is None:
            return False
        return not same_incarnation(current, greeting)

    def attach(self, connection: Connection) -> Connection | None:
        """Add a connection; return the one in the same direction that it replaces, if any."""
        if connection.dialed:
            former, self.dialed = self.dialed, connection
        else:
            former, self.accepted = self.accepted, connection
        self.greeting = connection.peer
        self.pipe = self.dialed or self.accepted
        return former

    def detach(self, connection: Connection) -> bool:
        """Remove a connection that ended; return whether it was a live one."""
        if connection is self.dialed:
            self.dialed = None
        elif connection is self.accepted:
            self.accepted = None
        else:
            return False
        self.pipe = self.dialed or self.accepted
        if self.pipe is None:
            self.stop_watching()
        return True

    def clear(self) -> list[Connection]:
        """Remove all connections; the caller closes them."""
        live = [connection for connection in (self.dialed, self.accepted) if connection is not None]
        self.dialed = self.accepted = self.pipe = None
        self.stop_watching()
        return live

    def stop_watching(self) -> None:
        if self.liveness_watch is not None:
            self.liveness_watch.release()
            self.liveness_watch = None
